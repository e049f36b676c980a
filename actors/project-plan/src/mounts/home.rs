//! Chooses the node on which a service must run because of its bind mounts or the addresses of its ports.

use std::collections::BTreeSet;

use protocol::{
    fitness::Fitness,
    swarm::{MountPlace, mount_source::Kind},
    wire::{Mount, Node, ServiceSpec, service_spec::Mode},
};

use super::{MountPlanner, RESET_ADVICE, node_needs::NeedsVerdict};
use rollout::{group::group_of, object::node};

/// Whether a project has a port on one address and a service on the network of its node, which may call that port.
pub(super) fn shares_loopback(specs: &[&ServiceSpec]) -> bool {
    specs.iter().any(|spec| has_port_address(spec)) && specs.iter().any(|spec| is_on_host(spec))
}

fn has_port_address(spec: &ServiceSpec) -> bool {
    spec.task.as_ref().is_some_and(|task| task.instructions().port_addresses().next().is_some())
}

/// Returns the addresses to which the ports of a service are limited. Every node has the loopback addresses.
pub(super) fn port_addresses(spec: &ServiceSpec) -> Vec<&str> {
    let Some(container) = spec.container() else { return Vec::new() };
    let addresses = container.instructions().port_addresses().map(|port| port.address);

    addresses.filter(|address| !address.starts_with("127.") && *address != "::1").collect()
}

pub(super) fn has_address(node: &Node, address: &str) -> bool {
    node.status.as_ref().is_some_and(|status| status.addr == address)
}

fn is_on_host(spec: &ServiceSpec) -> bool {
    spec.task.iter().flat_map(|task| &task.networks).any(|network| network.target == "host")
}

pub(super) fn is_global(spec: &ServiceSpec) -> bool {
    matches!(spec.mode, Some(Mode::Global(_) | Mode::GlobalJob(_)))
}

/// Whether the user has asked for tasks on several nodes.
pub(super) fn is_spread(spec: &ServiceSpec) -> bool {
    let has_placed_replicas = !spec.constraints().is_empty() && spec.replicas() > Some(1);
    is_global(spec) || has_placed_replicas
}

impl MountPlanner<'_> {
    /// Whether a service has anything that could tie it to a node.
    pub(super) fn may_need_home(&self, spec: &ServiceSpec) -> bool {
        has_port_address(spec)
            || spec.bind_mounts().next().is_some()
            || self.follows_folder_volume(spec)
            || self.uses_loopback(spec)
            || self.namespace_group(spec).is_some()
            || self.joins_engine_network(spec)
            || self.runs_beside_traefik(spec)
    }

    /// Says why a service has a home, as the end of a sentence.
    pub(super) fn reason_for_home(&self, spec: &ServiceSpec) -> &'static str {
        if self.namespace_group(spec).is_some() {
            "with the services that share its network or another namespace"
        } else if self.joins_engine_network(spec) {
            "because the Docker engine of that node has its external network"
        } else if self.runs_beside_traefik(spec) {
            "because Traefik sees only the containers of its own node"
        } else if self.follows_folder_volume(spec) {
            "because that node has the volume that holds a mounted folder"
        } else {
            "because of its bind mounts or port addresses"
        }
    }

    /// Returns the ID of the node that a service must run on, its *home*, or `None` if any node will do. The first rule that
    /// applies decides. Fails if the service needs one node and none fits, or if its recorded paths are on two nodes.
    pub(super) fn home(&self, spec: &ServiceSpec) -> Result<Option<String>, String> {
        // Services that share one network stack run on one node.
        if let Some(group) = self.namespace_group(spec) {
            return self.home_of_group(group).map(Some);
        }
        // The choice of an earlier deployment stands, because the data is there.
        if let Some(recorded) = self.recorded_home(spec)? {
            return Ok(Some(recorded));
        }
        // The user has asked for tasks on several nodes.
        if is_spread(spec) {
            return Ok(None);
        }
        // This project folder lacks files that the service reads, so it stays on the node that has them.
        if let Some(node_id) = self.node_of_kept_files(spec) {
            return Ok(Some(node_id));
        }
        if self.joins_engine_network(spec) {
            return self.home_for_engine_networks(spec).map(Some);
        }
        self.choose_new_home(spec)
    }

    /// Chooses the node for a service that neither an earlier decision nor a network ties to one. Returns `None` if any node
    /// will do. Fails if the service must stay on one node, and none fits.
    fn choose_new_home(&self, spec: &ServiceSpec) -> Result<Option<String>, String> {
        let needs_node = self.has_new_data_on_node(spec)
            || self.follows_folder_volume(spec)
            || self.uses_loopback(spec)
            || self.runs_beside_traefik(spec);

        let is_deployed_without_home =
            self.has_records(spec) && !needs_node && !has_port_address(spec);
        match self.judge_needs(spec) {
            // The service already runs on the right node, and a new constraint would only replace its tasks.
            NeedsVerdict::Stays(_) if is_deployed_without_home => Ok(None),
            NeedsVerdict::Stays(node) | NeedsVerdict::GoesTo(node) => Ok(Some(node.id.clone())),
            // What the service needs from a machine, such as an address, does not single out a node.
            NeedsVerdict::NoChoice if needs_node => self.required_home(spec).map(Some),
            NeedsVerdict::NoChoice => Ok(self.optional_home(spec)),
        }
    }

    /// Chooses the node for a service that must stay on one node. Its data decides first.
    fn required_home(&self, spec: &ServiceSpec) -> Result<String, String> {
        let preferred = self
            .node_of_volumes(spec)
            .or_else(|| self.allowed_local_node(spec))
            .or_else(|| self.owner_of_port_address(spec));

        preferred.map_or_else(|| self.oldest_node_for(spec), |node_id| Ok(node_id.to_owned()))
    }

    /// Chooses the node for a service that could do without one. A new service runs beside the project's folder, so that
    /// its files need not be sent, unless its volumes are elsewhere or it is a member of a group.
    fn optional_home(&self, spec: &ServiceSpec) -> Option<String> {
        if let Some(local) = self.allowed_local_node(spec)
            && !self.has_records(spec)
            && self.node_of_volumes(spec).is_none_or(|node_id| node_id == local)
            && !self.can_keep_replicas_apart(spec)
            && group_of(spec).is_none()
        {
            return Some(local.to_owned());
        }
        self.owner_of_port_address(spec).map(str::to_owned)
    }

    /// Whether the replicas of a service have volumes of their image on several nodes, and can stay there because they only
    /// read their mounts. A writable folder would draw them to one node even if it were sent.
    fn can_keep_replicas_apart(&self, spec: &ServiceSpec) -> bool {
        self.nodes_of_replicas(spec).len() > 1
            && spec.bind_mounts().all(|mount| !self.sources.is_writable(mount))
    }

    /// Returns the node that has the project's folder, if the service may run there.
    fn allowed_local_node(&self, spec: &ServiceSpec) -> Option<&str> {
        self.cluster.local_node.filter(|local| self.is_allowed_on(spec, local))
    }

    /// Returns the node that earlier deployments have recorded for a service or its mounts. Fails if there are two.
    pub(super) fn recorded_home(&self, spec: &ServiceSpec) -> Result<Option<String>, String> {
        let places = spec.bind_mounts().filter_map(|mount| self.recorded_place(mount));
        let of_service = self.plan.record.homes.get(spec.name());

        let mut homes = BTreeSet::from_iter(places.map(|place| &place.node_id));
        homes.extend(of_service.filter(|node_id| self.keeps_home(spec, node_id)));
        // An empty ID records that any node will do.
        homes.retain(|node_id| !node_id.is_empty());

        let mut homes = homes.into_iter();
        match (homes.next(), homes.next()) {
            (Some(one), Some(other)) => Err(format!(
                "its bind mounts are on {} and on {}: {RESET_ADVICE}",
                self.node_name(one),
                self.node_name(other)
            )),
            (home, _) => Ok(home.cloned()),
        }
    }

    /// Whether a service stays on the node that was recorded for it, if no writable path keeps it there.
    fn keeps_home(&self, spec: &ServiceSpec, node_id: &str) -> bool {
        let lacks_address =
            self.node(node_id).is_some_and(|node| self.lacks_port_address(spec, node));
        let lacks_network = self.network_missing_on(spec, node_id).is_some();
        let has_volumes_there = self.node_of_volumes(spec) == Some(node_id);
        let must_leave = (lacks_address || lacks_network) && !has_volumes_there;
        let follows_volumes_away = self.only_known_node(spec).is_some_and(|other| other != node_id);

        self.is_allowed_on(spec, node_id)
            && !must_leave
            && !follows_volumes_away
            && !self.can_leave_other_members(spec, node_id)
    }

    /// Whether a member of a group shares its home with another member only because of read-only files. The files are
    /// then sent instead, so that each member can move alone.
    fn can_leave_other_members(&self, spec: &ServiceSpec, home: &str) -> bool {
        if !self.members_sharing_home.contains(spec.name()) {
            return false;
        }

        let has_mounts = spec.bind_mounts().next().is_some();
        let has_only_files =
            has_mounts && spec.bind_mounts().all(|mount| self.is_sendable_file(mount));
        let has_other_reason = has_port_address(spec)
            || self.follows_folder_volume(spec)
            || self.uses_loopback(spec)
            || self.joins_engine_network(spec)
            || self.runs_beside_traefik(spec);
        let has_other_node = self
            .cluster
            .nodes
            .iter()
            .any(|node| node.id != home && node.fitness_for(spec) > Fitness::Unsuited);

        has_only_files && !has_other_reason && has_other_node
    }

    /// Whether the source of a mount is a read-only file of the project that fits into a secret.
    fn is_sendable_file(&self, mount: &Mount) -> bool {
        let is_small_file = self.kind_of(mount) == Some(Kind::File);

        is_small_file && !self.sources.is_of_node(mount) && !self.sources.is_writable(mount)
    }

    /// Fails if a service could never run on its home. A node that is down may still return.
    pub(super) fn check_home(&self, spec: &ServiceSpec, home: &str) -> Result<(), String> {
        if self
            .node(home)
            .is_some_and(|node| node.fitness_for(spec) > Fitness::Unsuited || node::is_down(node))
        {
            return Ok(());
        }

        if self.node(home).is_none() {
            return Err(format!(
                "its bind mounts or port addresses tie it to node {home}, which was removed: copy \
                 the mounted files to this machine; {RESET_ADVICE}"
            ));
        }
        Err(format!(
            "its bind mounts or port addresses tie it to node {}, which lacks a Docker engine or \
             a required device, or does not match the service's constraints: for a new service, \
             use --send-files; {RESET_ADVICE}",
            self.node_name(home)
        ))
    }

    pub(super) fn recorded_place(&self, mount: &Mount) -> Option<&MountPlace> {
        self.plan.record.places.get(self.sources.key(mount))
    }

    /// Whether an earlier deployment has decided on a service or on one of its mounts.
    fn has_records(&self, spec: &ServiceSpec) -> bool {
        self.plan.record.homes.contains_key(spec.name())
            || spec.bind_mounts().any(|mount| self.recorded_place(mount).is_some())
            || spec.bind_mounts().any(|mount| self.sent_folder_around(mount).is_some())
    }

    /// Whether a service mounts a writable path of a node that has no place yet.
    fn has_new_data_on_node(&self, spec: &ServiceSpec) -> bool {
        spec.bind_mounts().any(|mount| {
            let holds_data = self.sources.is_writable(mount) && self.sources.is_of_node(mount);
            holds_data && self.recorded_place(mount).is_none()
        })
    }

    /// Whether a service is placed as for a bind mount, because it has a volume that stands for a folder of a node. A
    /// volume that began without such a record has its node already, and binds the service there.
    fn follows_folder_volume(&self, spec: &ServiceSpec) -> bool {
        let recorded = self.cluster.record.homes.get(spec.name());
        let has_home = recorded.is_some_and(|node_id| !node_id.is_empty());
        let mut mounts = spec.container().into_iter().flat_map(|container| &container.mounts);

        mounts.any(|mount| {
            let is_new = self.cluster.answers.absent_volumes.contains(&mount.source);
            mount.is_folder_volume() && (is_new || has_home)
        })
    }

    fn uses_loopback(&self, spec: &ServiceSpec) -> bool {
        self.shares_loopback && (has_port_address(spec) || is_on_host(spec))
    }

    /// Whether the constraints of a service, if it has any, let it run on a node.
    pub(super) fn is_allowed_on(&self, spec: &ServiceSpec, node_id: &str) -> bool {
        spec.constraints().is_empty()
            || self.node(node_id).is_some_and(|node| node.fitness_for(spec) > Fitness::Unsuited)
    }

    /// Returns the node that has the address of one of a service's ports.
    fn owner_of_port_address(&self, spec: &ServiceSpec) -> Option<&str> {
        let owner_of = |address| self.cluster.nodes.iter().find(|node| has_address(node, address));
        port_addresses(spec).into_iter().find_map(owner_of).map(|node| node.id.as_str())
    }

    /// Returns the oldest node that can start a service, if possible one with the paths that the service mounts.
    fn oldest_node_for(&self, spec: &ServiceSpec) -> Result<String, String> {
        let can_start = |node: &&Node| node.fitness_for(spec) == Fitness::StartsNow;
        let nodes = self.cluster.nodes.iter().filter(can_start);

        match nodes.min_by_key(|node| !self.meets_needs(spec, node)) {
            Some(node) => Ok(node.id.clone()),
            None => {
                Err("no active node has a Docker engine and the required devices, and matches the \
                     service's constraints: add such a node"
                    .into())
            }
        }
    }

    pub(super) fn node(&self, id: &str) -> Option<&Node> {
        self.cluster.nodes.iter().find(|node| node.id == id)
    }

    /// Returns the name of a node, or its ID if it was removed.
    pub(super) fn node_name(&self, id: &str) -> String {
        self.node(id).map_or(id, node::name).to_owned()
    }
}
