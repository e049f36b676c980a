//! Finds the node that has the volumes of a service, so that the plan does not tie the service to another one.
//!
//! The node of a volume is *known* if the leader has bound the volume to it or has found it there, or if the volume is new
//! and a service mounts it together with a bound one.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    project_path::volume_of,
    swarm::Sticky,
    wire::{Mount, Node, ServiceSpec},
};

use super::MountPlanner;

impl MountPlanner<'_> {
    /// Returns the node that has the volumes of a service. The bindings of the leader decide. They do not cover the volumes
    /// that an image declares, so running tasks, or the last nodes of the replicas, stand in for those.
    pub(super) fn node_of_volumes(&self, spec: &ServiceSpec) -> Option<&str> {
        let of_replicas = self.nodes_of_replicas(spec);
        let of_all_replicas = of_replicas.first().copied().filter(|_| of_replicas.len() == 1);

        self.only_known_node(spec).or_else(|| self.node_of_running_users(spec)).or(of_all_replicas)
    }

    /// Returns the available nodes on which the replicas of a service have volumes of their image, and may go on running.
    pub(super) fn nodes_of_replicas(&self, spec: &ServiceSpec) -> BTreeSet<&str> {
        if !self.keeps_volumes_of_image(spec) {
            return BTreeSet::new();
        }

        let last_slot = spec.replicas_max().unwrap_or_default();
        let slots = self.cluster.project.slot_nodes.get(spec.name()).into_iter().flatten();
        let filled = slots.filter(|(slot, _)| **slot <= last_slot);

        let mut node_ids = BTreeSet::from_iter(filled.map(|(_, node_id)| node_id.as_str()));
        node_ids.retain(|id| self.node(id).is_some_and(Node::gets_tasks_now));
        node_ids.retain(|id| self.is_allowed_on(spec, id));
        node_ids
    }

    /// Whether the replicas of a service go on using any volume that an image has given them. An unknown image is taken to
    /// declare the same as the last one.
    fn keeps_volumes_of_image(&self, spec: &ServiceSpec) -> bool {
        let Some(image) = self.project.images.get(spec.name()) else { return true };
        let Some(task) = &spec.task else { return false };

        image.paths.iter().any(|path| !task.has_mount_at(path))
            || task.binding_mounts().any(|mount| spec.has_inherited(mount))
    }

    /// Returns the known node of the volumes of a service, if there is exactly one.
    pub(super) fn only_known_node(&self, spec: &ServiceSpec) -> Option<&str> {
        let node_ids = self.known_nodes(spec);

        node_ids.first().copied().filter(|_| node_ids.len() == 1)
    }

    /// Whether any volume of a service lies on another node than the given one.
    pub(super) fn has_volumes_apart_from(&self, spec: &ServiceSpec, node_id: &str) -> bool {
        let mut node_ids = self.known_nodes(spec);
        node_ids.extend(self.node_of_volumes(spec));

        node_ids.into_iter().any(|other| other != node_id)
    }

    /// Returns the known nodes of the volumes of a service, except those on which it may not run, or for which it would not wait.
    fn known_nodes(&self, spec: &ServiceSpec) -> BTreeSet<&str> {
        let mut node_ids = self.holders_of(&self.volumes_of(spec));

        node_ids.retain(|id| self.is_allowed_on(spec, id));
        if spec.task.as_ref().is_some_and(|task| task.sticky() == Sticky::Prefer) {
            node_ids.retain(|id| self.node(id).is_some_and(Node::gets_tasks_now));
        }
        node_ids
    }

    /// Returns the known nodes of some volumes. A removed node does not count.
    pub(super) fn holders_of(&self, volumes: &[String]) -> BTreeSet<&str> {
        let bound =
            volumes.iter().filter_map(|volume| self.cluster.project.bound_nodes.get(volume));
        let mut node_ids = BTreeSet::from_iter(bound.flatten().map(String::as_str));
        node_ids.extend(volumes.iter().filter_map(|volume| self.node_of_found_volume(volume)));
        node_ids.extend(volumes.iter().filter_map(|volume| self.node_of_only_copy(volume)));
        if node_ids.is_empty() {
            let expected = volumes.iter().filter_map(|volume| self.expected_nodes.get(volume));
            node_ids.extend(expected.map(String::as_str));
        }

        node_ids.retain(|id| self.node(id).is_some());
        node_ids
    }

    /// For a volume that no task has used, such as an external one, returns the node to which the leader will bind it.
    fn node_of_only_copy(&self, volume: &str) -> Option<&str> {
        let [node_id] = self.cluster.answers.volume_copies.get(volume)?.ids.as_slice() else {
            return None;
        };
        let bound = self.cluster.project.bound_nodes.get(volume);

        bound.is_none_or(BTreeSet::is_empty).then_some(node_id.as_str())
    }

    /// Records that the new volumes of a service will lie beside its bound ones, so that their other users go there too.
    pub(super) fn expect_volumes_beside_bound_ones(&mut self, specs: &[&ServiceSpec]) {
        let mut expected_nodes = BTreeMap::new();

        for spec in specs {
            let Some(node_id) = self.only_known_node(spec) else { continue };

            for volume in self.volumes_of(spec) {
                expected_nodes.entry(volume).or_insert_with(|| node_id.to_owned());
            }
        }
        self.expected_nodes = expected_nodes;
    }

    /// Returns the names of the volumes that a service will mount.
    fn volumes_of(&self, spec: &ServiceSpec) -> Vec<String> {
        let named = spec.task.iter().flat_map(|task| task.binding_mounts());

        let recorded_home = self.plan.record.homes.get(spec.name());
        let runs_elsewhere = recorded_home.is_some_and(|home| !self.is_local(Some(home)));
        let gets_files_sent = self.cluster.local_node.is_none() || runs_elsewhere;
        let of_sources =
            spec.bind_mounts().filter_map(|mount| self.volume_of_source(mount, gets_files_sent));

        let of_image = self.found_image_volumes(spec);
        named.map(|mount| mount.source.clone()).chain(of_sources).chain(of_image).collect()
    }

    /// Returns the name of the volume that stands for the source of a bind mount, or will do so after this deployment.
    fn volume_of_source(&self, mount: &Mount, gets_files_sent: bool) -> Option<String> {
        // A mount that is already rewritten to another path of a node has no key.
        let own_key = self.sources.keys.get(&mount.source)?;
        let gets_sent = gets_files_sent && !self.sources.is_of_node(mount);

        let key = match self.recorded_place(mount) {
            Some(place) if !place.part_of.is_empty() => &place.part_of,
            Some(place) if place.is_volume() => own_key,
            None if gets_sent && self.sources.is_writable(mount) => {
                let outer = self.sent_folder_around(mount);
                self.sources.key(outer.as_ref().unwrap_or(mount))
            }
            Some(_) | None => return None,
        };
        Some(volume_of(self.project.stack, key))
    }

    /// Returns the node on which a service runs with its volumes. A new service, such as one that makes backups, follows the
    /// deployed services whose volumes it shares.
    fn node_of_running_users(&self, spec: &ServiceSpec) -> Option<&str> {
        if let Some(deployed) = self.cluster.deployed.get(spec.name()) {
            return deployed.node_id.as_deref().filter(|_| deployed.is_bound);
        }

        let is_shared = |other: &Mount| {
            let mut own = spec.task.iter().flat_map(|task| task.binding_mounts());
            own.any(|mount| mount.source == other.source)
        };
        let users = self.cluster.deployed.values().filter(|user| user.mounts.iter().any(is_shared));
        users.filter_map(|user| user.node_id.as_deref()).find(|node| self.is_allowed_on(spec, node))
    }
}
