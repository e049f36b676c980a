//! The control loop that makes the calls to nodes which the plan of a deployment needs. Each run does one chore and
//! records that in the stack, which starts the next run. So a new leader repeats at most one call.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use actors_placement::{bindings::record, lost::is_lost, singleton::is_live};
use actors_runtime::environment::Environment;
use actors_sessions::exec::ExecBrokerHandle;
use actors_state::{
    reconciler::{
        ExternalCall, FinishCall, KeyPage, ReconcileContext, ReconcileFn, ReconcilePlan,
        Reconciler, WorkQueue, state_keys,
    },
    store::{Changes, Store, Transaction, View, state_key},
};
use futures_util::future::{AbortHandle, abortable};
use protocol::{
    finding::{Finding, FindingCode},
    id::Id,
    stop,
    swarm::{CompareFolderRequest, LocalVolume, Stack},
    wire::node_status::State,
};
use tokio::time::{Instant, sleep};

use crate::{
    control::Error,
    local_volumes::VolumeCalls,
    stacks::logic::{
        chores::{self, DueChores},
        ending::{RolloutEnd, finish},
    },
};

/// How long a node may take to report to this leader, beyond the time in which it stops a task.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The pause before chores are tried again whose outcome could not be stored.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Runs the due chores of each stack. Its keys are the names of stacks.
pub struct ChoreRunner {
    leader: LeaderAccess,
    runs: BTreeMap<String, (DueChores, AbortHandle)>,
    /// The runs that the actor has yet to start.
    new_runs: Vec<ExternalCall<Self>>,
}

impl ChoreRunner {
    /// Returns an idle loop that reaches the nodes through `broker`.
    pub fn new(store: Store, broker: ExecBrokerHandle, environment: Environment) -> Self {
        Self {
            leader: LeaderAccess { store, broker, environment },
            runs: BTreeMap::new(),
            new_runs: Vec::new(),
        }
    }

    fn begin(&mut self, due: DueChores) {
        let name = due.stack.clone();
        let (run, handle) = abortable(self.leader.clone().run(due.clone()));
        self.runs.insert(name.clone(), (due, handle));

        self.new_runs.push(Box::pin(async move {
            let needs_retry = matches!(run.await, Ok(Err(_)));
            let finish: FinishCall<Self> = Box::new(move |runner, queue| {
                if needs_retry {
                    runner.abort(&name);
                    queue.enqueue([name]);
                }
            });
            finish
        }));
    }

    fn abort(&mut self, stack: &str) {
        if let Some((_, run)) = self.runs.remove(stack) {
            run.abort();
        }
    }
}

impl Reconciler for ChoreRunner {
    type Key = String;
    const NAME: &'static str = "stack-chores";

    fn on_changes(&mut self, _: &View, changes: &Changes, queue: &mut WorkQueue<String>) {
        queue.enqueue(changes.resources.keys().filter_map(state_key::<Stack>).map(str::to_owned));
    }

    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<String> {
        state_keys::<Stack, _>(view, after, count, str::to_owned)
    }

    /// Starts the chores that have become due, and stops those that no longer are.
    fn plan(&mut self, view: &View, name: String, reads_left: &mut usize) -> ReconcilePlan<String> {
        *reads_left = reads_left.saturating_sub(1);

        let due = DueChores::of(view, &name);
        if due.as_ref() != self.runs.get(&name).map(|(running, _)| running) {
            self.abort(&name);
            if let Some(due) = due {
                self.begin(due);
            }
        }

        ReconcilePlan { keys: Vec::new(), remaining: None }
    }

    /// Writes nothing, because each run has its own transactions.
    fn reconcile(
        &mut self,
        _: BTreeSet<String>,
        _: ReconcileContext<'_, String>,
    ) -> ReconcileFn<String> {
        Box::new(|_| Ok(BTreeSet::new()))
    }

    fn start_calls(&mut self, _: &View) -> Vec<ExternalCall<Self>> {
        mem::take(&mut self.new_runs)
    }
}

/// What one run has done.
enum ChoreOutcome {
    /// The finding names the volume that has the earlier files of the copy.
    Emptied(Box<LocalVolume>, Finding),
    AllDone,
}

/// What a run needs of the leader.
#[derive(Clone)]
struct LeaderAccess {
    store: Store,
    broker: ExecBrokerHandle,
    environment: Environment,
}

impl LeaderAccess {
    /// Does the next chore, and stores its outcome. Fails only if that cannot be stored.
    async fn run(self, due: DueChores) -> Result<(), Error> {
        let outcome = self.call_nodes(&due).await;
        let now = self.environment.clock.now();

        let stored = self.write(&due, move |tx, stack| {
            match outcome {
                Ok(ChoreOutcome::Emptied(copy, finding)) => {
                    chores::mark_emptied(stack, &copy, finding)
                }
                Ok(ChoreOutcome::AllDone) => chores::mark_done(stack),
                Err(error) => {
                    let advice = "services that -V has stopped stay so until the next `up`";
                    finish(tx, stack, RolloutEnd::Failed(format!("{error}; {advice}")), now);
                }
            }
            Ok(())
        });

        let stored = stored.await;
        if stored.is_err() {
            sleep(RETRY_DELAY).await;
        }
        stored
    }

    async fn call_nodes(&self, due: &DueChores) -> Result<ChoreOutcome, Error> {
        // After an election, a node cannot be called until it has called this leader.
        let have_reported =
            |view: &View| view.nodes().all(|node| node.status.state() != State::Unknown);
        self.wait_until(REPORT_TIMEOUT, have_reported).await;

        for renewal in due.chores.renewals.iter().filter(|renewal| !renewal.keeps_running) {
            let service = renewal.service.clone();
            let now = self.environment.clock.now();
            self.write(due, move |tx, stack| chores::stop_service(tx, stack, &service, now))
                .await?;
        }
        for renewal in &due.chores.renewals {
            if let Some(copy) = renewal.volumes.first() {
                return self.renew(due, &renewal.service, copy).await;
            }
        }

        for folder in &due.chores.overwrites {
            let announcement =
                CompareFolderRequest { overwrites: due.chores.is_preparing, ..folder.clone() };
            // A folder that has not arrived shows in the status of its task, and a permission expires by itself.
            self.volume_calls(due).compare_folder(announcement).await.ok();
        }
        Ok(ChoreOutcome::AllDone)
    }

    /// Empties a volume of the service `name`, once all the services that are stopped for it have ended.
    async fn renew(
        &self,
        due: &DueChores,
        name: &str,
        copy: &LocalVolume,
    ) -> Result<ChoreOutcome, Error> {
        for renewal in &due.chores.renewals {
            if !renewal.keeps_running && renewal.volumes.contains(copy) {
                self.wait_for_stop(&renewal.service).await?;
            }
        }

        // The binder soon ends a hold that an earlier leader has left. Any other hold fails the call below.
        self.wait_until(REPORT_TIMEOUT, |view| record(view, &copy.name).hold_id.is_empty()).await;

        let message = self.volume_calls(due).empty(copy.clone()).await?;
        let finding = FindingCode::VolumeRenewed.about(name, message);
        Ok(ChoreOutcome::Emptied(copy.clone().into(), finding))
    }

    /// Fails if the tasks of a stopped service do not end in time.
    async fn wait_for_stop(&self, name: &str) -> Result<(), Error> {
        let Some(service) = self.store.view().service_named(name).cloned() else { return Ok(()) };
        let deadline = service.task_spec().map(stop::deadline).unwrap_or_default();
        let has_stopped = |view: &View| {
            view.tasks_of_service(&service.id).all(|task| !is_live(task) || is_lost(view, task))
        };

        if !self.wait_until(deadline.saturating_add(REPORT_TIMEOUT), has_stopped).await {
            return Err(Error::FailedPrecondition(format!("service {name} has not stopped")));
        }
        Ok(())
    }

    /// Returns whether a condition has come true within a time.
    async fn wait_until(&self, limit: Duration, holds: impl Fn(&View) -> bool) -> bool {
        let start = Instant::now();
        while !holds(&self.store.view()) {
            if start.elapsed() >= limit {
                return false;
            }
            sleep(POLL_INTERVAL).await;
        }
        true
    }

    async fn write(
        &self,
        due: &DueChores,
        change: impl FnOnce(&mut Transaction, &mut Stack) -> Result<(), Error> + Send + 'static,
    ) -> Result<(), Error> {
        let due = due.clone();
        let written = self.store.transact(move |tx| due.change_stack(tx, change)).await;
        written.map_err(|error| Error::FailedPrecondition(error.to_string()))
    }

    fn volume_calls(&self, due: &DueChores) -> VolumeCalls {
        VolumeCalls {
            store: self.store.clone(),
            broker: self.broker.clone(),
            now: self.environment.clock.now(),
            random: self.environment.entropy.fork(&due.stack, self.store.view().index()).into(),
        }
    }
}
