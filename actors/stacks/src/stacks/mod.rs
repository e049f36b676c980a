//! The control loop that rolls out the newest revision of each stack. It also deletes stored specs that no revision
//! needs, and stacks whose services were all removed. The design is in `docs/internals/design/stacks.md`.

pub mod logic;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use actors_runtime::environment::{Clock, Environment, PlanTime};
use actors_state::{
    reconciler::{
        KeyPage, ReconcileContext, ReconcileFn, ReconcilePlan, Reconciler, WorkQueue, state_keys,
    },
    store::{Changes, View, state_key},
};
use protocol::{id::Id, objects::TaskState, swarm::Stack};
use rollout::NAMESPACE_LABEL;
use tokio::time::Instant;

use self::logic::{decide::Rollouts, write::StackWrite};

/// Writes the services of stacks in order, waits for them, and deletes what no revision needs.
pub struct StackController {
    rollouts: Rollouts,
    /// The decisions of the current pass.
    writes: BTreeMap<String, StackWrite>,
    clock: Arc<dyn Clock>,
}

impl StackController {
    /// Returns a controller that follows no rollout yet. Its first scan finds those in progress.
    pub fn new(environment: &Environment) -> Self {
        Self {
            rollouts: Rollouts::default(),
            writes: BTreeMap::new(),
            clock: environment.clock.clone(),
        }
    }
}

/// Returns the name of a stack from a store key: `shop` for the stack `shop`, and for `shop/CONTENT_ID/0`, which is a
/// part of its stored specs.
fn stack_name(key: &str) -> String {
    key.split('/').next().unwrap_or_default().to_owned()
}

/// Returns the stacks with a task that has changed and has at least begun to start. No rollout waits for an earlier state.
fn stacks_with_changed_tasks<'v>(view: &'v View, changes: &Changes) -> BTreeSet<&'v str> {
    let tasks = changes.tasks.values().filter_map(|change| change.latest());
    let started = tasks.filter(|task| task.status.state >= TaskState::STARTING);

    let services = started.filter_map(|task| view.service(&task.service_id));
    services.filter_map(|service| service.spec.label(NAMESPACE_LABEL)).collect()
}

impl Reconciler for StackController {
    type Key = String;

    const NAME: &'static str = "stacks";

    /// Queues the stacks whose revisions or stored specs have changed, or that have lost a service. Changes of
    /// tasks only move the timer with which a rollout polls them.
    fn on_changes(&mut self, view: &View, changes: &Changes, queue: &mut WorkQueue<String>) {
        queue.enqueue(changes.resources.keys().filter_map(state_key::<Stack>).map(stack_name));

        // The removal of a service can end a rollout, or leave its stack empty.
        let removals = changes.services.values().filter(|change| change.after.is_none());
        let stacks = removals.filter_map(|change| change.latest()?.spec.label(NAMESPACE_LABEL));
        queue.enqueue(stacks.map(str::to_owned));

        if self.rollouts.follows_any() {
            for stack in stacks_with_changed_tasks(view, changes) {
                self.rollouts.poll_early(stack);
            }
        }
    }

    /// Returns one page of the stored stacks, so that a new leader continues their rollouts and deletes unused
    /// specs.
    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<String> {
        state_keys::<Stack, _>(view, after, count, stack_name)
    }

    /// Decides the next write for a stack, and keeps the write for [`Self::reconcile`].
    ///
    /// In one *pass*, the control loop plans stacks until its budget `reads_left` is used up, and then runs one
    /// transaction for the returned `keys`. `remaining` would name a stack that is only partly planned, which never
    /// happens here.
    fn plan(&mut self, view: &View, name: String, reads_left: &mut usize) -> ReconcilePlan<String> {
        let now = PlanTime { wall: self.clock.now(), instant: Instant::now().into_std() };
        let Some(write) = self.rollouts.decide(view, &name, now) else {
            // The stack needs no write. It costs one read, and the pass goes on to the next stack.
            *reads_left = reads_left.saturating_sub(1);
            return ReconcilePlan { keys: Vec::new(), remaining: None };
        };

        // One stack can fill a transaction, so no other stack may join this pass. Using up the budget ends the pass.
        *reads_left = 0;
        self.writes.insert(name.clone(), write);
        ReconcilePlan { keys: vec![name], remaining: None }
    }

    /// Applies the planned write for the first stack, and leaves any others for the next pass.
    fn reconcile(
        &mut self,
        mut names: BTreeSet<String>,
        context: ReconcileContext<'_, String>,
    ) -> ReconcileFn<String> {
        let ReconcileContext { view, now, mut random, .. } = context;
        let name = names.pop_first().unwrap_or_default();
        let write = mem::take(&mut self.writes).remove(&name);
        let planned_version = view.state_version::<Stack>(&name);

        Box::new(move |tx| {
            // The write is dropped if the stack has changed since it was planned. That change queues the stack again.
            let is_current = tx.state_version::<Stack>(&name) == planned_version;
            if is_current && let Some(write) = write {
                write.apply(tx, &name, now, &mut random)?;
            }
            // The control loop queues the returned stacks again.
            Ok(names)
        })
    }

    /// The earliest time at which a rollout polls its tasks, or an unfinished upload of specs expires.
    fn wake_at(&self) -> Option<Instant> {
        self.rollouts.timers.values().min().copied().map(Instant::from_std)
    }

    /// Queues the stacks whose time has come to poll tasks or to delete an expired upload. Planning a stack sets
    /// its next timer.
    fn on_timer(&mut self, _: &View, queue: &mut WorkQueue<String>) {
        let now = Instant::now().into_std();
        let expired = self.rollouts.timers.extract_if(.., |_, deadline| *deadline <= now);
        queue.enqueue(expired.map(|(name, _)| name));
    }
}
