//! The control loop that executes the stored commands of projects, such as `stop` and `down`, and deletes them some time
//! after their end. The design is in `docs/internals/design/project-commands.md`.

mod cluster;
pub mod logic;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use actors_runtime::environment::Environment;
use actors_sessions::exec::ExecBrokerHandle;
use actors_state::{
    reconciler::{
        ExternalCall, FinishCall, KeyPage, ReconcileContext, ReconcileFn, ReconcilePlan,
        Reconciler, WorkQueue, state_keys,
    },
    store::{Changes, Store, View, state_key},
};
use futures_util::future::{AbortHandle, abortable};
use protocol::{
    id::Id,
    swarm::{CommandStage, ProjectCommand, project_command::State},
};
use tokio::time::{Instant, sleep};

use self::{cluster::LeaderCluster, logic::progress};

/// The pause before an interrupted command is continued.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The execution of one command.
struct CommandRun {
    /// The stages when the run began. A later request can take steps out of them.
    stages: Vec<CommandStage>,
    handle: AbortHandle,
}

/// Executes the commands of all projects side by side. Its keys are those of the stored commands.
pub(crate) struct CommandRunner {
    store: Store,
    broker: ExecBrokerHandle,
    environment: Environment,
    runs: BTreeMap<String, CommandRun>,
    /// The runs that the actor has yet to start.
    new_runs: Vec<ExternalCall<Self>>,
    /// When each ended command is due for deletion.
    deletion_times: BTreeMap<String, Instant>,
}

impl CommandRunner {
    /// Returns an idle loop that reaches the nodes through `broker`.
    pub(crate) fn new(store: Store, broker: ExecBrokerHandle, environment: Environment) -> Self {
        Self {
            store,
            broker,
            environment,
            runs: BTreeMap::new(),
            new_runs: Vec::new(),
            deletion_times: BTreeMap::new(),
        }
    }

    /// Executes a command, unless a run with the same stages is doing so.
    fn keep_running(&mut self, key: String, command: ProjectCommand) {
        if self.runs.get(&key).is_some_and(|run| run.stages == command.stages) {
            return;
        }
        self.abort(&key);

        let stages = command.stages.clone();
        let cluster = LeaderCluster::new(&self.store, &self.broker, &self.environment, command);
        let (run, handle) = abortable(async move {
            let outcome = cluster.run().await;
            if let Err(interruption) = &outcome {
                tracing::debug!(%interruption, "command of a project interrupted, retrying");
                sleep(RETRY_DELAY).await;
            }
            outcome
        });

        self.runs.insert(key.clone(), CommandRun { stages, handle });
        self.new_runs.push(Box::pin(async move {
            let is_interrupted = matches!(run.await, Ok(Err(_)));
            let finish: FinishCall<Self> = Box::new(move |runner, queue| {
                if is_interrupted {
                    runner.abort(&key);
                    queue.enqueue([key]);
                }
            });
            finish
        }));
    }

    fn abort(&mut self, key: &str) {
        if let Some(run) = self.runs.remove(key) {
            run.handle.abort();
        }
    }
}

impl Reconciler for CommandRunner {
    type Key = String;

    const NAME: &'static str = "project-commands";

    fn on_changes(&mut self, _: &View, changes: &Changes, queue: &mut WorkQueue<String>) {
        let changed = changes.resources.keys().filter_map(state_key::<ProjectCommand>);
        queue.enqueue(changed.map(str::to_owned));
    }

    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<String> {
        state_keys::<ProjectCommand, _>(view, after, count, str::to_owned)
    }

    /// Starts or stops the run of a command. Returns the key only if the command is due for deletion.
    fn plan(&mut self, view: &View, key: String, reads_left: &mut usize) -> ReconcilePlan<String> {
        *reads_left = reads_left.saturating_sub(1);
        self.deletion_times.remove(&key);
        let mut expired = Vec::new();

        match view.state::<ProjectCommand>(&key) {
            None => self.abort(&key),
            Some(command) if command.state() == State::Running => self.keep_running(key, command),
            Some(ended) => {
                self.abort(&key);

                match progress::time_to_keep(&ended, self.environment.clock.now()) {
                    Duration::ZERO => expired.push(key),
                    time => drop(self.deletion_times.insert(key, Instant::now() + time)),
                }
            }
        }
        ReconcilePlan { keys: expired, remaining: None }
    }

    /// Deletes one expired command. Each run has its own transactions.
    fn reconcile(
        &mut self,
        mut expired: BTreeSet<String>,
        _: ReconcileContext<'_, String>,
    ) -> ReconcileFn<String> {
        Box::new(move |tx| {
            if let Some(key) = expired.pop_first() {
                tx.remove_state::<ProjectCommand>(&key)?;
            }
            Ok(expired)
        })
    }

    fn wake_at(&self) -> Option<Instant> {
        self.deletion_times.values().min().copied()
    }

    fn on_timer(&mut self, _: &View, queue: &mut WorkQueue<String>) {
        let now = Instant::now();
        let due = self.deletion_times.extract_if(.., |_, time| *time <= now);
        queue.enqueue(due.map(|(key, _)| key));
    }

    fn start_calls(&mut self, _: &View) -> Vec<ExternalCall<Self>> {
        mem::take(&mut self.new_runs)
    }
}
