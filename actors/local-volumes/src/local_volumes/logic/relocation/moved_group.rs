//! Gives the pinned services of a moved group their new node, and turns the paths of their projects into volumes.

use std::collections::{BTreeMap, BTreeSet};

use actors_placement::bindings::{
    MAIN, key, of_volume, pinned::pinned_service, project_paths, record,
};
use actors_state::store::{Transaction, View};
use project_plan::facts::{follow_move, record_move};
use prost_types::Timestamp;
use protocol::{
    id::Id,
    objects::Node,
    project_path::INNER_FOLDERS_SINCE,
    swarm::{LocalVolume, ProjectPath, Relocation, Stack, VolumeBinding, VolumeRecord},
};
use rand::Rng;

use super::services::rewrite;
use crate::{
    control::Error,
    local_volumes::logic::{folder_users, group::VolumeGroup, originals, refused},
    stacks::logic::revisions,
};

/// A group on its way to another node.
pub(crate) struct GroupMove {
    pub(crate) group: VolumeGroup,
    /// The paths of the group as their node has found them.
    pub(crate) found_paths: Vec<ProjectPath>,
}

/// Returns the paths that no service holds on their node, with the services that see them.
pub(crate) fn movable_paths(view: &View, only_node: Option<&str>) -> Vec<LocalVolume> {
    let mut paths = BTreeMap::new();
    for path in project_paths::all(view) {
        let listed = LocalVolume {
            name: path.name(),
            node_id: path.node_id.clone(),
            project_path: Some(path.into()),
            ..Default::default()
        };
        if only_node.is_none_or(|only| only == listed.node_id) {
            paths.insert((listed.name.clone(), listed.node_id.clone()), listed);
        }
    }

    for pinned in view.services().filter_map(|service| pinned_service(view, service)) {
        let is_held = pinned.obstacle_to_move(view).is_some();
        for key in pinned.paths.iter().map(|path| (path.name(), path.node_id.clone())) {
            if is_held {
                paths.remove(&key);
            } else if let Some(listed) = paths.get_mut(&key) {
                listed.users.push(pinned.service.name().to_owned());
            }
        }
    }
    paths.into_values().collect()
}

/// Fails if a pinned service needs something on its node that the group does not take along.
pub(crate) fn check_services_can_leave(view: &View, group: &VolumeGroup) -> Result<(), Error> {
    let mut present_pinned =
        group.pinned_ids().filter_map(|id| pinned_service(view, view.service(id)?));

    match present_pinned.find_map(|pinned| pinned.obstacle_to_move(view)) {
        Some(obstacle) => Err(refused(format!("{obstacle}: change that with `swarmctl up` first"))),
        None => Ok(()),
    }
}

/// Fails if a pinned service cannot leave its node, another project uses a path, or a rollout could bring a service back.
pub(crate) fn check_movable(view: &View, group: &VolumeGroup) -> Result<(), Error> {
    check_services_can_leave(view, group)?;

    for path in group.paths.iter().filter(|path| path.is_written) {
        folder_users::check_all_follow(view, path)?;
    }

    for project in projects(group) {
        check_no_rollout(view, project)?;
    }
    Ok(())
}

/// Fails while a project is being deployed, because its rollout could write specs that lack the changes of a move.
pub(super) fn check_no_rollout(view: &View, project: &str) -> Result<(), Error> {
    if view.state::<Stack>(project).is_some_and(|stack| revisions::in_progress(&stack).is_some()) {
        return Err(refused(format!(
            "project {project} is being deployed: wait for that, and try again"
        )));
    }
    Ok(())
}

fn projects(group: &VolumeGroup) -> BTreeSet<&String> {
    let of_paths = group.paths.iter().map(|path| &path.project);
    of_paths.chain(group.pinned.iter().map(|pinned| &pinned.project)).collect()
}

impl GroupMove {
    /// Changes the services and the records for a target. Fails if the services could not run there.
    /// The paths become volumes that are bound to the source, so that the caller can treat all alike.
    pub(crate) fn relocate(
        &self,
        tx: &mut Transaction,
        target: &str,
        now: Timestamp,
        random: &mut impl Rng,
    ) -> Result<(), Error> {
        let Some(node) = tx.node(&target.into()).cloned() else {
            return Err(refused("the target was removed from the cluster"));
        };

        for project in projects(&self.group) {
            self.relocate_project(tx, project, target, now, random)?;
        }
        for path in &self.found_paths {
            originals::record_departure(tx, path, || Id::random(random).to_string())?;
        }
        for name in self.found_paths.iter().map(ProjectPath::name) {
            // After a restore of the managers, the record from an earlier hold would wait for reports.
            let hold_id = record(tx, &name).hold_id;
            let filled_at_index = tx.index() + 1;
            tx.put_state(&name, &VolumeRecord { hold_id, filled_at_index, ..Default::default() })?;

            // An earlier move may have left a volume with this name, which no service mounts.
            let users = of_volume(tx, &name).map(|(user, _)| user).chain([MAIN]);
            for key in Vec::from_iter(users.map(|user| key(&name, user))) {
                tx.put_state(
                    &key,
                    &VolumeBinding { node_id: self.group.node.clone(), ..Default::default() },
                )?;
            }
        }

        match self.group.as_in(tx).obstacle(tx, &node).or_else(|| self.describe_old_engine(&node)) {
            Some(reason) => Err(refused(format!("node {}: {reason}", tx.node_name(target)))),
            None => Ok(()),
        }
    }

    fn relocate_project(
        &self,
        tx: &mut Transaction,
        project: &str,
        target: &str,
        now: Timestamp,
        random: &mut impl Rng,
    ) -> Result<(), Error> {
        let pinned = self.group.pinned.iter().filter(|pinned| pinned.project == project);
        let services =
            Vec::from_iter(pinned.filter_map(|pinned| tx.service(&pinned.service.id).cloned()));
        let moved = Relocation {
            from_node_id: self.group.node.clone(),
            to_node_id: target.to_owned(),
            services: services.iter().map(|service| service.name().to_owned()).collect(),
            paths: self
                .found_paths
                .iter()
                .filter(|path| path.project == project)
                .cloned()
                .collect(),
        };

        let mut record = tx.project(project).unwrap_or_default();
        record_move(&mut record, &moved, || Id::random(random).to_string());
        for service in &services {
            rewrite(tx, service, |spec| follow_move(spec, &moved, &record), now, random)?;
        }

        // A removed service gets its next home from the places of its mounts.
        for (name, home) in &mut record.homes {
            if *home == self.group.node && tx.service_named(name).is_none() {
                home.clear();
            }
        }

        Ok(tx.put_project(project, &record)?)
    }

    fn describe_old_engine(&self, node: &Node) -> Option<String> {
        let outer = self.found_paths.iter().find(|path| path.has_inner_folders)?;
        let is_recent = node.description.as_ref().is_some_and(|node| node.mounts_inner_folders());

        (!is_recent).then(|| {
            format!(
                "it needs Docker Engine {INNER_FOLDERS_SINCE} to mount folders within {}",
                outer.key
            )
        })
    }
}
