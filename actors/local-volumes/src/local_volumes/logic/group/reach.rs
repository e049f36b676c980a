//! Extends a group by all that its users need on the node, by the users of that, and so on.

use std::collections::BTreeMap;

use actors_placement::bindings::{
    VolumeUser,
    pinned::{PinnedService, services_pinned_to},
};
use actors_state::store::View;
use protocol::swarm::ProjectPath;

use super::{Error, MountIndex, VolumeGroup, refused, uses_copy_on};

/// The most volumes, and the most users, of a group. One transaction changes all of them.
const GROUP_MAX: usize = 100;

/// What a group takes in. Each case includes those before it.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(crate) enum Reach {
    Volumes,
    /// The written paths of projects, for a backup.
    Data,
    /// The read-only paths, and the services that share a network, for a move.
    Needs,
    /// All pinned services of the project that can move, for a drain. They may call each other on loopback.
    Project,
}

impl VolumeGroup {
    /// Returns the volumes that change their node together with this one, because a task needs all its volumes.
    pub(crate) fn around(view: &View, volume: &str, node: &str) -> Result<Self, Error> {
        Self::reaching(view, volume, node, Reach::Volumes)
    }

    /// Returns the group of the volume or path with this name.
    pub(crate) fn reaching(
        view: &View,
        name: &str,
        node: &str,
        reach: Reach,
    ) -> Result<Self, Error> {
        Self::reaching_in(&MountIndex::of(view), name, node, reach)
    }

    /// The same for a caller that searches many groups.
    pub(crate) fn reaching_in(
        index: &MountIndex<'_>,
        name: &str,
        node: &str,
        reach: Reach,
    ) -> Result<Self, Error> {
        let view = index.view;
        let mut group = Self::empty(node, reach);
        let mut other_pinned = Vec::new();
        let mut path = None;
        if reach > Reach::Volumes {
            other_pinned.extend(index.pinned_to(node));
            path = index.path(name, node);
        }

        match path {
            Some(path) if group.takes(path) => group.add_path(path.clone()),
            Some(_) | None => group.add_volume(index, name),
        }

        while group.volumes.len().max(group.users.len()).max(group.pinned.len()) <= GROUP_MAX {
            if let Some(missing) = group.missing_volume(view).map(str::to_owned) {
                group.add_volume(index, &missing);
            } else if let Some(position) =
                other_pinned.iter().position(|pinned| group.needs(view, pinned))
            {
                group.add_pinned(view, other_pinned.remove(position).clone());
            } else {
                return Ok(group);
            }
        }
        Err(refused(format!(
            "more than {GROUP_MAX} volumes or slots depend on volume {name}: remove some of its \
             services first"
        )))
    }

    /// Returns a group with just this path, and the services that see it.
    pub(crate) fn of_path(view: &View, path: ProjectPath) -> Self {
        let mut group = Self::empty(&path.node_id, Reach::Data);
        group.pinned = services_pinned_to(view, &path.node_id);
        group.pinned.retain(|pinned| pinned.sees(&path.name()));

        group.add_path(path);
        group
    }

    /// Returns the same group with the specs and the users that another view has.
    pub(crate) fn as_in(&self, view: &View) -> Self {
        let mut group = Self::empty(&self.node, self.reach);
        let index = MountIndex::of(view);
        for name in &self.volumes {
            group.add_volume(&index, name);
        }

        for pinned in &self.pinned {
            if let Some(service) = view.service(&pinned.service.id) {
                group.pinned.push(PinnedService { service: service.clone(), ..pinned.clone() });
            }
        }
        group
    }

    pub(super) fn empty(node: &str, reach: Reach) -> Self {
        Self {
            node: node.to_owned(),
            volumes: Vec::new(),
            paths: Vec::new(),
            pinned: Vec::new(),
            users: BTreeMap::new(),
            reach,
            spares_stopped_containers: false,
        }
    }

    fn takes(&self, path: &ProjectPath) -> bool {
        path.is_written || self.reach >= Reach::Needs
    }

    /// Whether a pinned service belongs to the group.
    fn needs(&self, view: &View, pinned: &PinnedService) -> bool {
        let uses_volume = self.users.values().any(|user| user.service.id == pinned.service.id);
        let sees_path = pinned.paths.iter().any(|path| self.paths.contains(path));
        let is_beside =
            self.reach >= Reach::Needs && self.pinned.iter().any(|own| own.is_beside(pinned));
        if uses_volume || sees_path || is_beside {
            return true;
        }

        let is_of_project = self.pinned.iter().any(|own| own.project == pinned.project);
        self.reach == Reach::Project && is_of_project && pinned.obstacle_to_move(view).is_none()
    }

    pub(super) fn add_volume(&mut self, index: &MountIndex<'_>, name: &str) {
        self.volumes.push(name.to_owned());
        self.users.append(&mut index.users(name, &self.node));
    }

    fn add_path(&mut self, path: ProjectPath) {
        self.volumes.push(path.name());
        self.paths.push(path);
    }

    fn add_pinned(&mut self, view: &View, pinned: PinnedService) {
        for path in &pinned.paths {
            if self.takes(path) && !self.paths.contains(path) {
                self.add_path(path.clone());
            }
        }

        // A backup stops replicas one by one, unless they share a path.
        let sees_path = pinned.paths.iter().any(|path| self.takes(path));
        if sees_path || self.reach >= Reach::Needs {
            let slots = view.tasks_of_service(&pinned.service.id).map(|task| task.slot).chain([1]);
            let users = slots.filter_map(|slot| VolumeUser::in_slot(view, &pinned.service, slot));
            self.users.extend(users.map(|user| (user.name.clone(), user)));
        }
        self.pinned.push(pinned);
    }

    /// Returns a volume that a user of the group mounts on its node, and that the group lacks.
    fn missing_volume(&self, view: &View) -> Option<&str> {
        for user in self.users.values() {
            for name in user.volumes.iter().map(|volume| &volume.name) {
                if !self.volumes.contains(name) && uses_copy_on(view, name, user, &self.node) {
                    return Some(name);
                }
            }
        }
        None
    }
}
