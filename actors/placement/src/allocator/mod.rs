//! The allocator: assigns resources that must be unique in the cluster to networks, nodes, services and
//! tasks. It decides on the committed view and its in-flight allocations. A transaction writes an object
//! only if the versions that the decision read are unchanged in the speculative state.

mod logic;
#[cfg(test)]
mod tests;

use std::time::Duration;

use actix::{Actor, AsyncContext, Context, Handler};
use actors_runtime::{
    environment::Environment,
    supervised,
    supervision::{Address, Incarnation, Recipient},
};
use actors_state::{
    reconciler::{
        TransactionCapacity, fill_transactions,
        pipeline::{Pipeline, PipelinedLoop, back_off, schedule_pass, transact, wait_for_barrier},
    },
    store::{CHANGES_PER_TRANSACTION, Store, StoreEvent, TransactError, Transaction},
};
use prost::Message as _;
use protocol::{objects::Object, wire};

use self::logic::{
    decide::AllocationPass,
    decision::{AllocationDecision, write},
    state::AllocatorState,
};
pub use self::logic::{
    network::vxlan_ids,
    networks::of_service as networks_of_service,
    task::{needs_no_allocation, pending_status},
};

/// How many keys one pass decides on: as many as fit into one transaction. A pass takes a few milliseconds
/// if all of them need addresses. Other messages are handled between two passes.
const KEYS_PER_PASS_MAX: usize = CHANGES_PER_TRANSACTION;

/// How many transactions may be in flight: enough that the store never has to wait for the next one.
const WRITES_MAX: usize = 4;

/// The interval at which blocked objects are retried and all others are checked for missed allocations.
const RETRY_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// The number of store events between two checks of the state, in debug builds.
const VERIFY_INTERVAL: u64 = 32;

/// The allocator. It runs only on the leader.
pub struct Allocator {
    store: Store,
    environment: Environment,
    changes: Recipient<StoreEvent>,
    state: AllocatorState,
    pipeline: Pipeline,
    /// The number of store events handled.
    followed: u64,
}

impl Allocator {
    /// Creates the allocator; for `Tree::child_with_address`.
    pub fn new(
        store: Store,
        environment: Environment,
        _: Incarnation,
        own: &Address<Self>,
    ) -> Self {
        Self {
            store,
            environment,
            changes: own.recipient(),
            state: AllocatorState::default(),
            pipeline: Pipeline::default(),
            followed: 0,
        }
    }

    fn write(&mut self, ctx: &mut Context<Self>, decisions: Vec<AllocationDecision>) {
        let mut dues: Vec<_> = decisions.iter().map(AllocationDecision::decided).collect();
        let decide = move |tx: &mut Transaction| write(tx, decisions);
        transact(self, ctx, decide, move |allocator, ctx, result| match result {
            Ok(failed) => allocator.state.requeue(failed),
            Err(error @ TransactError::TooLarge { .. }) => {
                // Only the first object of a transaction can exceed its capacity.
                let first = dues.remove(0);
                tracing::error!(
                    key = ?first,
                    %error,
                    "allocation exceeds transaction size limit, object skipped"
                );
                allocator.state.abandon(first);
                allocator.state.requeue(dues);
            }
            Err(error) => {
                back_off(allocator, ctx, &error);
                // If the outcome is unknown, the transaction may still be committed. Its resources
                // stay in use until the barrier has passed.
                if error != TransactError::OutcomeUnknown {
                    allocator.state.requeue(dues);
                }
            }
        });
    }
}

impl PipelinedLoop for Allocator {
    fn pipeline(&mut self) -> &mut Pipeline {
        &mut self.pipeline
    }

    fn store(&self) -> &Store {
        &self.store
    }

    fn reload(&mut self) {
        let view = self.store.view();
        self.pipeline.reloaded_at(view.index());
        self.state.load(view);
    }

    fn can_decide(&self) -> bool {
        self.pipeline.writes < WRITES_MAX && !self.state.is_idle()
    }

    fn run_pass(&mut self, ctx: &mut Context<Self>) {
        let (view, now) = (self.store.view(), self.environment.clock.now());
        let AllocationPass { decisions, failures, missed } =
            self.state.decide(&view, now, KEYS_PER_PASS_MAX);
        if !missed.is_empty() {
            tracing::warn!(?missed, "resync found work that no store event had reported");
        }
        for (key, error) in failures {
            tracing::warn!(?key, %error, "allocation failed");
        }
        for (decisions, _) in fill_transactions(decisions, take_room) {
            self.write(ctx, decisions);
        }
    }
}

/// Reserves capacity for a decision in a transaction. Returns false if there is not enough.
fn take_room(capacity: &mut TransactionCapacity, decision: &AllocationDecision) -> bool {
    let object = &decision.object;
    match object {
        Object::Task(task) => capacity.reserve([&**task]),
        Object::Network(one) => capacity.reserve_bytes(wire::Network::from(&**one).encoded_len()),
        Object::Node(one) => capacity.reserve_bytes(wire::Node::from(&**one).encoded_len()),
        Object::Service(one) => capacity.reserve_bytes(wire::Service::from(&**one).encoded_len()),
        Object::Cluster(_)
        | Object::Config(_)
        | Object::Extension(_)
        | Object::Resource(_)
        | Object::Secret(_)
        | Object::Volume(_) => unreachable!("the allocator writes no {:?}", object.kind()),
    }
}

impl Actor for Allocator {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.store.subscribe("allocator", self.changes.clone());
        ctx.run_interval(RETRY_INTERVAL, |allocator, ctx| {
            allocator.state.retry();
            schedule_pass(allocator, ctx);
        });
        wait_for_barrier(self, ctx);
    }
}

// The store sends one event at a time.
supervised!(Allocator, mailbox = 4);

impl Handler<StoreEvent> for Allocator {
    type Result = ();

    fn handle(&mut self, change: StoreEvent, ctx: &mut Self::Context) {
        match change {
            StoreEvent::Committed { view, changes } => self.state.apply_changes(view, &changes),
            StoreEvent::Resync { view } => self.state.resync(view),
        }
        self.followed += 1;
        if cfg!(debug_assertions) && self.followed.is_multiple_of(VERIFY_INTERVAL) {
            self.state.verify();
        }
        schedule_pass(self, ctx);
    }
}
