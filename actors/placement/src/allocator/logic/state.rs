//! The allocator's state: resources in use, in-flight allocations, pending and blocked keys.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use actors_state::store::{Changes, View};
use protocol::{
    id::{NetworkId, NodeId, ServiceId, TaskId},
    objects::{Kind, Network, Task},
};

use super::{
    blocked::BlockedKeys,
    decision::AllocationRef,
    error::{AllocationError, WakeCondition},
    network,
    networks::{Networks, ingress_of},
    node,
    pools::Pools,
    resources::{AllocatedResource, AllocatedResources, of_network, of_node, of_service, of_task},
    scan::ScanCursor,
    service,
    task::is_new,
};
use crate::lasting_address;

/// The key of an object that may need an allocation. Keys are processed in this order. The ingress network
/// comes first, so that no other network takes its subnet.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AllocationKey {
    Ingress(NetworkId),
    Network(NetworkId),
    Node(NodeId),
    Service(ServiceId),
    Task(TaskId),
}

impl AllocationKey {
    pub(super) fn network(network: &Network) -> Self {
        let id = network.id.clone();
        if network.body.is_ingress() { Self::Ingress(id) } else { Self::Network(id) }
    }
}

/// The resources of an object whose write is in flight.
#[derive(Debug)]
pub(super) struct InFlightAllocation {
    /// The version of the object that the decision read.
    pub(super) version: u64,
    pub(super) taken: AllocatedResources,
}

/// The state on which the allocator decides.
#[derive(Debug, Default)]
pub(crate) struct AllocatorState {
    /// False until the first load. Events are ignored before that.
    has_begun: bool,
    /// The committed view that the pools reflect, apart from in-flight allocations.
    pub(super) view: View,
    /// The ingress network of that view.
    pub(super) ingress: Option<NetworkId>,
    pub(super) pools: Pools,
    pub(super) in_flight: BTreeMap<AllocationKey, InFlightAllocation>,
    pub(super) pending: BTreeSet<AllocationKey>,
    pub(super) blocked: BlockedKeys,
    /// Errors that have been logged and still exist: of a network, or (`None`) of any node.
    pub(super) reported: BTreeSet<(Option<NetworkId>, AllocationError)>,
    /// How much of the view the pools contain.
    pub(super) load_cursor: ScanCursor,
    /// The pools before the current load. The new ones continue the search for free resources at their
    /// positions.
    pub(super) previous_pools: Pools,
    /// The scan of nodes and services after a change of networks.
    pub(crate) dependents_scan: Option<DependentsScan>,
    /// The scan that retries blocked keys and finds missed ones.
    pub(super) resync_cursor: Option<ScanCursor>,
}

/// A scan of the objects that a change of networks may affect.
#[derive(Debug)]
pub(crate) struct DependentsScan {
    pub(super) cursor: ScanCursor,
    pub(super) has_services: bool,
    /// Networks have changed during the scan, so another one follows.
    pub(super) again: bool,
}

impl AllocatorState {
    /// Starts with a view that contains all earlier writes. No allocation is in flight.
    pub(crate) fn load(&mut self, view: View) {
        self.has_begun = true;
        self.in_flight.clear();
        self.resync(view);
    }

    /// Starts a new load and keeps the in-flight allocations that may still be committed.
    /// [`AllocatorState::decide`] reads the view before it decides anything.
    pub(crate) fn resync(&mut self, view: View) {
        if !self.has_begun || view.index() < self.view.index() {
            return;
        }
        self.in_flight.retain(|due, allocation| {
            version(&view, due).is_some_and(|version| version <= allocation.version)
        });
        let pools = std::mem::take(&mut self.pools);
        if self.is_loaded() {
            self.previous_pools = pools;
        }
        self.in_flight.values().for_each(|allocation| self.pools.take_all(&allocation.taken));
        self.load_cursor = ScanCursor::from(Kind::Network);
        (self.dependents_scan, self.resync_cursor) = (None, None);
        self.blocked = BlockedKeys::default();
        self.pending.clear();
        self.ingress = ingress_of(&view);
        self.view = view;
    }

    /// Applies committed changes.
    pub(crate) fn apply_changes(&mut self, view: View, changes: &Changes) {
        // The state already contains the changes of an older view. Later changes arrive with their own
        // events.
        if !self.has_begun || view.index() < self.view.index() {
            return;
        }
        let before = std::mem::replace(&mut self.view, view);
        self.follow_networks(&before, changes);
        self.follow_upgrades(&before, changes);
        for (id, touched) in &changes.services {
            if self.load_cursor.has_visited(Kind::Service, id.as_id()) {
                let held = |service: Option<&Arc<_>>| service.map(|one| of_service(one));
                self.replace_resources(held(before.service(id)), held(touched.after.as_ref()));
            }
            let version = touched.after.as_ref().map(|service| service.meta.version);
            self.touched(AllocationKey::Service(id.clone()), version, version.is_some());
            self.wake(&WakeCondition::Service(id.clone()));
        }
        for (id, touched) in &changes.nodes {
            if self.load_cursor.has_visited(Kind::Node, id.as_id()) {
                let held = |node: Option<&Arc<_>>| node.map(|one| of_node(one));
                self.replace_resources(held(before.node(id)), held(touched.after.as_ref()));
            }
            let version = touched.after.as_ref().map(|node| node.meta.version);
            self.touched(AllocationKey::Node(id.clone()), version, version.is_some());
        }
        for (id, touched) in &changes.tasks {
            let after = touched.after.as_deref();
            if self.load_cursor.has_visited(Kind::Task, id.as_id()) {
                self.follow_task(before.task(id).map(AsRef::as_ref), after);
            }
            let version = after.map(|task| task.meta.version);
            self.touched(AllocationKey::Task(id.clone()), version, after.is_some_and(is_new));
        }
        self.forget_reported();
    }

    fn follow_networks(&mut self, before: &View, changes: &Changes) {
        if changes.networks.is_empty() {
            return;
        }
        let view = self.view.clone();
        self.ingress = ingress_of(&view);
        for (id, touched) in &changes.networks {
            let (old, new) = (before.network(id), touched.after.as_ref());
            if self.load_cursor.has_visited(Kind::Network, id.as_id()) {
                let held = |network: Option<&Arc<_>>| network.map(|one| of_network(one));
                self.replace_resources(held(old), held(new));
            }
            if let Some(network) = new.or(old) {
                let version = new.map(|network| network.meta.version);
                self.touched(AllocationKey::network(network), version, version.is_some());
            }
            self.wake(&WakeCondition::Network(id.clone()));
            self.wake(&WakeCondition::Address(id.clone()));
            self.wake(&WakeCondition::OneAddress(id.clone()));
        }
        self.wake(&WakeCondition::Networks);
        let is_one_gone = changes.networks.values().any(|touched| touched.after.is_none());
        self.start_dependents_scan(is_one_gone);
    }

    /// Examines all services when lasting addresses become possible, or impossible.
    fn follow_upgrades(&mut self, before: &View, changes: &Changes) {
        let is_obstacle_in = |view: &View, id: &NodeId| {
            view.node(id).is_some_and(|node| lasting_address::is_obstacle(node))
        };
        let has_other_obstacles = changes
            .nodes
            .keys()
            .any(|id| is_obstacle_in(before, id) != is_obstacle_in(&self.view, id));
        if !has_other_obstacles
            || lasting_address::is_supported(before) == lasting_address::is_supported(&self.view)
        {
            return;
        }

        let view = self.view.clone();
        for service in view.services().filter(|service| lasting_address::qualifies(service)) {
            self.pending.insert(AllocationKey::Service(service.id.clone()));
            self.wake(&WakeCondition::Service(service.id.clone()));
        }
    }

    fn follow_task(&mut self, before: Option<&Task>, after: Option<&Task>) {
        let is_attached = |task: Option<&Task>| task.is_some_and(|task| !task.networks.is_empty());
        if !is_attached(before) && !is_attached(after) {
            return;
        }
        let before = before.map(of_task).unwrap_or_default();
        let after = after.map(of_task).unwrap_or_default();
        let uses = before.symmetric_difference(&after);
        let nodes = uses.filter_map(|holding| match holding {
            AllocatedResource::NodeNetwork(node, _) => Some(AllocationKey::Node(node.clone())),
            AllocatedResource::Port(..)
            | AllocatedResource::Vxlan(_)
            | AllocatedResource::Subnet(_)
            | AllocatedResource::Address(..) => None,
        });
        self.pending.extend(nodes);
        self.replace_resources(Some(before), Some(after));
    }

    /// Handles a change of an object to `version`, `None` if it was deleted. An in-flight allocation of an
    /// older version is settled, and the object may need a new one.
    fn touched(&mut self, due: AllocationKey, version: Option<u64>, may_lack: bool) {
        // The event may be older than the version that the decision read.
        let is_newer = |allocation: &InFlightAllocation| {
            version.is_none_or(|version| version > allocation.version)
        };
        if self.in_flight.get(&due).is_some_and(is_newer) {
            self.release(&due);
        }
        self.blocked.remove(&due);
        if may_lack {
            self.pending.insert(due);
        }
    }

    /// Updates the pools after an object has changed.
    fn replace_resources(
        &mut self,
        before: Option<AllocatedResources>,
        after: Option<AllocatedResources>,
    ) {
        let (before, after) = (before.unwrap_or_default(), after.unwrap_or_default());
        after.difference(&before).for_each(|holding| self.pools.take(holding));
        self.release_all(before.difference(&after));
    }

    /// Ends an in-flight allocation and releases its resources.
    fn release(&mut self, due: &AllocationKey) {
        if let Some(allocation) = self.in_flight.remove(due) {
            self.release_all(&allocation.taken);
        }
    }

    /// Releases resources and wakes the keys that can use them.
    fn release_all<'h>(&mut self, holdings: impl IntoIterator<Item = &'h AllocatedResource>) {
        for holding in holdings {
            if !self.pools.release(holding) {
                continue;
            }
            match holding {
                AllocatedResource::Port(..) => self.wake(&WakeCondition::Port),
                AllocatedResource::Vxlan(_) | AllocatedResource::Subnet(_) => {
                    self.wake(&WakeCondition::Networks)
                }
                AllocatedResource::Address(network, _) => {
                    self.wake(&WakeCondition::OneAddress(network.clone()));
                    self.wake_one(&WakeCondition::Address(network.clone()));
                }
                AllocatedResource::NodeNetwork(..) => {}
            }
        }
    }

    /// Wakes one key. For a released resource that any waiting key can use, that is enough.
    pub(super) fn wake_one(&mut self, cause: &WakeCondition) {
        let woken = self.blocked.wake(cause, 1);
        self.pending.extend(woken);
    }

    fn wake(&mut self, cause: &WakeCondition) {
        let woken = self.blocked.wake(cause, usize::MAX);
        self.pending.extend(woken);
    }

    /// Retries decisions that were not written.
    ///
    /// The object may have changed meanwhile, and a later decision may be in flight. That one keeps its
    /// resources.
    pub(crate) fn requeue(&mut self, decided: impl IntoIterator<Item = AllocationRef>) {
        for decided in decided {
            if self.take_back_of(&decided) {
                self.pending.insert(decided.0);
            }
        }
    }

    /// Blocks a key whose decision cannot be written until the periodic retry.
    pub(crate) fn abandon(&mut self, decided: AllocationRef) {
        if self.take_back_of(&decided) {
            self.blocked.insert(decided.0, vec![WakeCondition::Nothing]);
        }
    }

    /// Ends the in-flight allocation of one decision. Returns false if a later decision is in flight.
    fn take_back_of(&mut self, (due, version): &AllocationRef) -> bool {
        let in_flight = self.in_flight.get(due);
        let is_later = in_flight.is_some_and(|allocation| allocation.version != *version);
        if !is_later {
            self.release(due);
        }
        !is_later
    }

    /// Whether no key is pending and no scan is running.
    pub(crate) fn is_idle(&self) -> bool {
        let is_walking = self.dependents_scan.is_some() || self.resync_cursor.is_some();
        self.pending.is_empty() && self.is_loaded() && !is_walking
    }

    /// Whether an object needs an allocation although no store event has reported it. This should never
    /// happen.
    pub(super) fn is_missed(&self, due: &AllocationKey) -> bool {
        let is_known = self.pending.contains(due)
            || self.blocked.contains(due)
            || self.in_flight.contains_key(due);
        !is_known && self.lacks(due)
    }

    fn lacks(&self, due: &AllocationKey) -> bool {
        let view = &self.view;
        let networks = Networks::new(view, self.ingress.as_ref());
        match due {
            AllocationKey::Ingress(id) | AllocationKey::Network(id) => {
                view.network(id).is_some_and(|one| !network::is_allocated(&one.body))
            }
            AllocationKey::Node(id) => view
                .node(id)
                .is_some_and(|one| !node::is_allocated(one, self.pools.used_by(id), networks)),
            AllocationKey::Service(id) => view.service(id).is_some_and(|one| {
                !service::is_allocated(one, networks) || !one.allocation_error.is_empty()
            }),
            AllocationKey::Task(id) => view.task(id).is_some_and(|one| is_new(one)),
        }
    }

    /// Panics unless the pools match a complete scan of the view (ALLOC-3).
    pub(crate) fn verify(&self) {
        if !self.is_loaded() {
            return;
        }
        let mut fresh = Pools::of(&self.view);
        self.in_flight.values().for_each(|allocation| fresh.take_all(&allocation.taken));
        assert_eq!(self.pools, fresh, "in use is what the store says");
        assert_eq!(self.ingress, ingress_of(&self.view));
    }
}

/// The version of an object; `None` if it does not exist.
fn version(view: &View, due: &AllocationKey) -> Option<u64> {
    match due {
        AllocationKey::Ingress(id) | AllocationKey::Network(id) => {
            view.network(id).map(|one| one.meta.version)
        }
        AllocationKey::Node(id) => view.node(id).map(|one| one.meta.version),
        AllocationKey::Service(id) => view.service(id).map(|one| one.meta.version),
        AllocationKey::Task(id) => view.task(id).map(|one| one.meta.version),
    }
}
