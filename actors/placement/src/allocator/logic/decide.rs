//! Decides on pending keys, one object after the other.

use std::sync::Arc;

use actors_state::{
    reconciler::{encoded_bytes, weight},
    store::View,
};
use prost_types::Timestamp;
use protocol::{
    id::{Id, NetworkId},
    objects::{Kind, Network, Object, Service, Task, TaskStatus},
};

use super::{
    decision::AllocationDecision,
    error::{AllocationError, WakeCondition},
    network,
    networks::{self, Networks},
    node,
    pools::{Pools, Reservation},
    service,
    state::{AllocationKey, AllocatorState, InFlightAllocation},
    subnets,
    task::{self, is_new},
};

/// The result of one pass.
#[derive(Debug, Default)]
pub(crate) struct AllocationPass {
    /// The objects to write.
    pub(crate) decisions: Vec<AllocationDecision>,
    /// New allocation errors of networks and nodes, which have no field for them. Each error appears once
    /// for a network, and once for all nodes together.
    pub(crate) failures: Vec<(AllocationKey, AllocationError)>,
    /// Keys that needed an allocation although no store event had reported them.
    pub(crate) missed: Vec<AllocationKey>,
}

/// How many objects a scan reads for each key that a pass may decide on. Reading one is much cheaper.
const STEPS_FOR_ONE: usize = 10;

/// The decision on one object.
#[derive(Default)]
struct AllocationResult {
    object: Option<Object>,
    preconditions: Vec<(Kind, Id, u64)>,
    errors: Vec<AllocationError>,
}

impl AllocatorState {
    /// Runs one pass: decides on at most `at_most` pending keys, fewer if tasks are large, and scans at
    /// most ten times as many objects. `view` is the newest committed view. If it is newer than the view
    /// that the state follows, the pools contain more than is in use, never less.
    pub(crate) fn decide(&mut self, view: &View, now: Timestamp, at_most: usize) -> AllocationPass {
        let mut pass = AllocationPass::default();
        let mut steps = STEPS_FOR_ONE.saturating_mul(at_most);
        if !self.load_next(&mut steps) {
            return pass;
        }
        self.scan_dependents(&mut steps);
        pass.missed = self.retry_next(&mut steps);
        let mut room = at_most;
        while room > 0
            && let Some(due) = self.pending.pop_first()
        {
            room -= 1;
            // An object has at most one write in flight. The resulting store event enqueues it again.
            if self.in_flight.contains_key(&due) {
                continue;
            }
            let networks = Networks::new(view, self.ingress.as_ref());
            let mut draft = Reservation::new(&mut self.pools);
            let verdict = verdict(view, networks, &due, &mut draft, now);
            let taken = draft.commit();
            if !verdict.errors.is_empty() {
                self.block(view, &due, &verdict.errors);
                pass.failures.extend(self.unreported(&due, verdict.errors));
            }
            if let Some(object) = verdict.object {
                if let Object::Task(task) = &object {
                    // A few large tasks also fill a transaction.
                    room = room.saturating_sub(weight(encoded_bytes(task)) - 1);
                }
                let version = object.meta().version;
                self.in_flight.insert(due.clone(), InFlightAllocation { version, taken });
                pass.decisions.push(AllocationDecision {
                    due,
                    object,
                    preconditions: verdict.preconditions,
                });
            }
        }
        self.forget_reported();
        pass
    }

    /// Returns the errors that have not been logged yet. Without this filter, a full network would be
    /// logged for every node, each time that the node changes.
    fn unreported(
        &mut self,
        due: &AllocationKey,
        lacks: Vec<AllocationError>,
    ) -> Vec<(AllocationKey, AllocationError)> {
        let of = match due {
            AllocationKey::Ingress(id) | AllocationKey::Network(id) => Some(id.clone()),
            AllocationKey::Node(_) => None,
            AllocationKey::Service(_) | AllocationKey::Task(_) => return Vec::new(),
        };
        let new = lacks.into_iter().filter(|lack| self.reported.insert((of.clone(), lack.clone())));
        new.map(|lack| (due.clone(), lack)).collect()
    }

    /// Removes reported errors that no blocked key has any more.
    pub(super) fn forget_reported(&mut self) {
        // Pending keys may still fail with the same error.
        if self.pending.is_empty() {
            self.reported.retain(|(_, lack)| self.blocked.is_awaited(&lack.wake_condition()));
        }
    }

    /// Blocks a key until one of its errors may be resolved. The key may have been woken for a released
    /// address that it cannot use yet. For each requested network that still has free addresses, this wakes
    /// the next key that waits for one.
    fn block(&mut self, view: &View, due: &AllocationKey, lacks: &[AllocationError]) {
        let causes: Vec<_> = lacks.iter().map(AllocationError::wake_condition).collect();
        self.blocked.insert(due.clone(), causes.clone());
        let ingress = self.ingress.clone();
        let networks = Networks::new(view, ingress.as_ref());
        for id in requested_networks(view, networks, due, &self.pools) {
            let cause = WakeCondition::Address(id.clone());
            let is_for_others = !causes.contains(&cause) && self.blocked.is_awaited(&cause);
            let has_room = |network: &Arc<Network>| network::has_room(network, &self.pools);
            if is_for_others && networks.ready(&id).is_ok_and(has_room) {
                self.wake_one(&cause);
            }
        }
    }
}

/// The networks in which a key may request an address.
fn requested_networks(
    view: &View,
    networks: Networks<'_>,
    due: &AllocationKey,
    pools: &Pools,
) -> Vec<NetworkId> {
    match due {
        AllocationKey::Ingress(_) | AllocationKey::Network(_) => Vec::new(),
        AllocationKey::Node(id) => view.node(id).map_or_else(Vec::new, |node| {
            node::required_networks(node, pools.used_by(id), networks)
        }),
        AllocationKey::Service(id) => {
            let service = view.service(id);
            service
                .and_then(|one| service::requested_networks(one, networks).ok())
                .unwrap_or_default()
        }
        AllocationKey::Task(id) => view.task(id).map_or_else(Vec::new, |task| {
            let service = view.service(&task.service_id).map(AsRef::as_ref);
            let ingress =
                networks.ingress().ok().filter(|_| service.is_some_and(service::needs_ingress));
            let named =
                networks::of_task(task, service).iter().map(|network| (&*network.target).into());
            ingress.cloned().into_iter().chain(named).collect()
        }),
    }
}

fn verdict(
    view: &View,
    networks: Networks<'_>,
    due: &AllocationKey,
    draft: &mut Reservation<'_>,
    now: Timestamp,
) -> AllocationResult {
    match due {
        AllocationKey::Ingress(id) | AllocationKey::Network(id) => {
            network(view, networks, id, draft)
        }
        AllocationKey::Node(id) => {
            let Some(node) = view.node(id) else { return AllocationResult::default() };
            let (node, lacks) = node::allocated(node, networks, draft);
            let premises = node.iter().flat_map(node::referenced_networks);
            let premises = premises_on(networks, premises);
            AllocationResult {
                object: node.map(Object::from),
                preconditions: premises,
                errors: lacks,
            }
        }
        AllocationKey::Service(id) => match view.service(id) {
            Some(service) => of_service(networks, service, draft),
            None => AllocationResult::default(),
        },
        AllocationKey::Task(id) => match view.task(id) {
            Some(task) if is_new(task) => of_task(view, networks, task, draft, now),
            Some(_) | None => AllocationResult::default(),
        },
    }
}

fn network(
    view: &View,
    networks: Networks<'_>,
    id: &NetworkId,
    draft: &mut Reservation<'_>,
) -> AllocationResult {
    let network = view.network(id).filter(|network| !network::is_allocated(&network.body));
    let Some(network) = network else { return AllocationResult::default() };
    let first = networks.ingress().ok().filter(|first| *first != id);
    let result = match first.filter(|_| network.body.is_ingress()) {
        Some(first) => Err(AllocationError::SecondIngress(first.clone())),
        None => network::allocated(network, &subnets::SubnetSources::of(view), draft),
    };
    match result {
        Ok(network) => {
            AllocationResult { object: Some(network.into()), ..AllocationResult::default() }
        }
        Err(lack) => {
            draft.rollback();
            AllocationResult { errors: vec![lack], ..AllocationResult::default() }
        }
    }
}

fn of_service(
    networks: Networks<'_>,
    service: &Service,
    draft: &mut Reservation<'_>,
) -> AllocationResult {
    if service::is_allocated(service, networks) && service.allocation_error.is_empty() {
        return AllocationResult::default();
    }
    match service::allocated(service, networks, draft) {
        Ok(service) => {
            let premises = premises_on(networks, service::referenced_networks(&service));
            AllocationResult {
                object: Some(service.into()),
                preconditions: premises,
                ..AllocationResult::default()
            }
        }
        Err(lack) => {
            draft.rollback();
            let text = lack.to_string();
            let with_error = (text != *service.allocation_error)
                .then(|| Service { allocation_error: text.into(), ..service.clone() });
            AllocationResult {
                object: with_error.map(Object::from),
                errors: vec![lack],
                ..AllocationResult::default()
            }
        }
    }
}

fn of_task(
    view: &View,
    networks: Networks<'_>,
    task: &Task,
    draft: &mut Reservation<'_>,
    now: Timestamp,
) -> AllocationResult {
    let service = view.service(&task.service_id);
    let result = match service {
        None if !task.service_id.is_empty() => {
            Err(AllocationError::Service(task.service_id.clone()))
        }
        Some(_) | None => task::allocated(task, service.map(AsRef::as_ref), networks, draft, now),
    };
    match result {
        Ok(task) => {
            let mut premises = premises_on(networks, task::referenced_networks(&task));
            premises.extend(
                service.map(|one| (Kind::Service, one.id.as_id().clone(), one.meta.version)),
            );
            AllocationResult {
                object: Some(task.into()),
                preconditions: premises,
                ..AllocationResult::default()
            }
        }
        Err(lack) => {
            draft.rollback();
            let err =
                lack.is_reported().then(|| lack.sentence()).filter(|err| *err != task.status.err);
            let with_error = err.map(|err| {
                let status = TaskStatus { err, ..task.status.clone() };
                Task { status, ..task.clone() }
            });
            AllocationResult {
                object: with_error.map(Object::from),
                errors: vec![lack],
                ..AllocationResult::default()
            }
        }
    }
}

/// The versions of the networks that a decision depends on.
fn premises_on(
    networks: Networks<'_>,
    ids: impl Iterator<Item = NetworkId>,
) -> Vec<(Kind, Id, u64)> {
    let known = ids.filter_map(|id| networks.get(&id));
    known.map(|network| (Kind::Network, network.id.as_id().clone(), network.meta.version)).collect()
}
