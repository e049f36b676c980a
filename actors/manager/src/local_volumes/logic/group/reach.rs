//! Extends a group by all that its users need on the node, by the users of that, and so on.

use std::collections::BTreeMap;

use actors_placement::bindings::{
    VolumeUser, project_paths,
    ties::{Tie, ties_to},
};
use actors_state::store::View;
use protocol::swarm::ProjectPath;

use super::{Error, VolumeGroup, refused, uses_copy_on};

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
    /// All tied services of the project that can move, for a drain. They may call each other on loopback.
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
        let mut group = Self::empty(node, reach);
        let mut other_ties = Vec::new();
        let mut paths = Vec::new();
        if reach > Reach::Volumes {
            other_ties = ties_to(view, node);
            paths = project_paths::all(view);
        }

        match paths.into_iter().find(|path| path.node_id == node && path.name() == name) {
            Some(path) if group.takes(&path) => group.add_path(path),
            Some(_) | None => group.add_volume(view, name),
        }

        while group.volumes.len().max(group.users.len()).max(group.ties.len()) <= GROUP_MAX {
            if let Some(missing) = group.missing_volume(view).map(str::to_owned) {
                group.add_volume(view, &missing);
            } else if let Some(position) = other_ties.iter().position(|tie| group.needs(view, tie))
            {
                group.add_tie(view, other_ties.remove(position));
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
        group.ties = ties_to(view, &path.node_id);
        group.ties.retain(|tie| tie.sees(&path.name()));

        group.add_path(path);
        group
    }

    /// Returns the same group with the specs and the users that another view has.
    pub(crate) fn as_in(&self, view: &View) -> Self {
        let mut group = Self::empty(&self.node, self.reach);
        for name in &self.volumes {
            group.add_volume(view, name);
        }

        for tie in &self.ties {
            if let Some(service) = view.service(&tie.service.id) {
                group.ties.push(Tie { service: service.clone(), ..tie.clone() });
            }
        }
        group
    }

    fn empty(node: &str, reach: Reach) -> Self {
        Self {
            node: node.to_owned(),
            volumes: Vec::new(),
            paths: Vec::new(),
            ties: Vec::new(),
            users: BTreeMap::new(),
            reach,
        }
    }

    fn takes(&self, path: &ProjectPath) -> bool {
        path.is_written || self.reach >= Reach::Needs
    }

    /// Whether a tied service belongs to the group.
    fn needs(&self, view: &View, tie: &Tie) -> bool {
        let uses_volume = self.users.values().any(|user| user.service.id == tie.service.id);
        let sees_path = tie.paths.iter().any(|path| self.paths.contains(path));
        let is_beside =
            self.reach >= Reach::Needs && self.ties.iter().any(|own| own.is_beside(tie));
        if uses_volume || sees_path || is_beside {
            return true;
        }

        let is_of_project = self.ties.iter().any(|own| own.project == tie.project);
        self.reach == Reach::Project && is_of_project && tie.anchor(view).is_none()
    }

    fn add_volume(&mut self, view: &View, name: &str) {
        self.volumes.push(name.to_owned());
        self.users.append(&mut Self::single(view, name, &self.node).users);
    }

    fn add_path(&mut self, path: ProjectPath) {
        self.volumes.push(path.name());
        self.paths.push(path);
    }

    fn add_tie(&mut self, view: &View, tie: Tie) {
        for path in &tie.paths {
            if self.takes(path) && !self.paths.contains(path) {
                self.add_path(path.clone());
            }
        }

        // A backup stops replicas one by one, unless they share a path.
        let sees_path = tie.paths.iter().any(|path| self.takes(path));
        if sees_path || self.reach >= Reach::Needs {
            let slots = view.tasks_of_service(&tie.service.id).map(|task| task.slot).chain([1]);
            let users = slots.filter_map(|slot| VolumeUser::in_slot(view, &tie.service, slot));
            self.users.extend(users.map(|user| (user.name.clone(), user)));
        }
        self.ties.push(tie);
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
