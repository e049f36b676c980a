//! The control loop that rolls out the newest revision of each stack. See `docs/internals/design/stacks.md`.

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
use protocol::{id::Id, swarm::Stack};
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
    pub fn new(environment: &Environment) -> Self {
        Self {
            rollouts: Rollouts::default(),
            writes: BTreeMap::new(),
            clock: environment.clock.clone(),
        }
    }
}

/// The keys of a stack and of its parts begin with its name.
fn stack_name(key: &str) -> String {
    key.split('/').next().unwrap_or_default().to_owned()
}

impl Reconciler for StackController {
    type Key = String;

    const NAME: &'static str = "stacks";

    fn on_changes(&mut self, _: &View, changes: &Changes, queue: &mut WorkQueue<String>) {
        queue.enqueue(changes.resources.keys().filter_map(state_key::<Stack>).map(stack_name));
        let removed = changes.services.values().filter(|it| it.after.is_none());
        queue.enqueue(
            removed.filter_map(|it| Some(it.latest()?.spec.label(NAMESPACE_LABEL)?.to_owned())),
        );
    }

    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<String> {
        state_keys::<Stack, _>(view, after, count, stack_name)
    }

    fn plan(&mut self, view: &View, name: String, reads_left: &mut usize) -> ReconcilePlan<String> {
        let now = PlanTime { wall: self.clock.now(), instant: Instant::now().into_std() };
        let write = self.rollouts.decide(view, &name, now);
        // One stack fills a transaction.
        *reads_left = if write.is_some() { 0 } else { reads_left.saturating_sub(1) };
        let keys = Vec::from_iter(write.is_some().then(|| name.clone()));
        self.writes.extend(write.map(|write| (name, write)));
        ReconcilePlan { keys, remaining: None }
    }

    fn reconcile(
        &mut self,
        mut names: BTreeSet<String>,
        context: ReconcileContext<'_, String>,
    ) -> ReconcileFn<String> {
        let ReconcileContext { view, now, mut random, .. } = context;
        let name = names.pop_first().unwrap_or_default();
        let (write, version) =
            (mem::take(&mut self.writes).remove(&name), view.state_version::<Stack>(&name));
        Box::new(move |tx| {
            // The change that has outdated the decision queues the stack again.
            if let Some(write) = write.filter(|_| tx.state_version::<Stack>(&name) == version) {
                write.apply(tx, &name, now, &mut random)?;
            }
            Ok(names)
        })
    }

    fn wake_at(&self) -> Option<Instant> {
        self.rollouts.timers.values().min().copied().map(Instant::from_std)
    }

    fn on_timer(&mut self, _: &View, queue: &mut WorkQueue<String>) {
        let now = Instant::now().into_std();
        queue
            .enqueue(self.rollouts.timers.extract_if(.., |_, at| *at <= now).map(|(name, _)| name));
    }
}
