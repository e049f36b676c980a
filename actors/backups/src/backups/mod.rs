//! The backups that a cluster makes by itself, and their restores. See `docs/internals/design/backups.md`.
//!
//! A *set* is what shares a repository of restic, such as a project. An *item* of a set is a volume or folder, a dump, or the
//! state of the cluster. A *run* saves the items of one set that are due. Times are milliseconds since 1970.

mod calls;
mod context;
mod destination;
mod dump;
pub mod logic;
mod restore;
mod run;
#[cfg(test)]
mod tests;
pub mod traits;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use actix::{Actor, ActorFutureExt, AsyncContext, Context, Handler, SpawnHandle, fut::wrap_future};
use actors_runtime::supervision::Address;
use actors_state::store::{Changes, StoreEvent, state_key};
use protocol::{
    id::NodeId,
    swarm::{BackupSet, BackupSettings, BackupSnapshot, RestoreJob},
};
use tokio::time::sleep;

pub use self::context::BackupContext;
use self::logic::schedule::{self, DueRun};

/// How often the sets are compared with the data of the cluster, and with the clock.
const SURVEY_INTERVAL: Duration = Duration::from_secs(5);

/// How long changes are collected for one plan.
const PLAN_DELAY: Duration = Duration::from_millis(20);

/// The pause after a run or a restore that could not record its outcome, before it is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The actor that makes backups and carries out restores. It has at most one run for each set, and one step of a restore for
/// each node.
pub struct BackupKeeper {
    context: BackupContext,
    /// This manager.
    leader: NodeId,
    /// By the names of their repositories.
    runs: BTreeMap<String, SpawnHandle>,
    /// The node of each step in progress, by the ID of its job.
    restores: BTreeMap<String, String>,
    is_surveying: bool,
    is_plan_scheduled: bool,
}

supervised!(BackupKeeper, mailbox = 1024);

impl BackupKeeper {
    /// Creates the actor of a leader. The first event of the store starts its first plan.
    pub fn new(context: BackupContext, leader: NodeId, own: &Address<Self>) -> Self {
        context.store.subscribe("backups", own.recipient());

        Self {
            context,
            leader,
            runs: BTreeMap::new(),
            restores: BTreeMap::new(),
            is_surveying: false,
            is_plan_scheduled: false,
        }
    }

    fn plan_soon(&mut self, ctx: &mut Context<Self>) {
        if !mem::replace(&mut self.is_plan_scheduled, true) {
            ctx.run_later(PLAN_DELAY, Self::plan);
        }
    }

    /// Starts what is due. A restore has precedence over the runs of the sets that it reads.
    fn plan(&mut self, ctx: &mut Context<Self>) {
        self.is_plan_scheduled = false;
        let view = self.context.store.view();
        let Some(settings) = logic::settings(&view) else { return };
        self.survey(ctx);

        let open_jobs = logic::jobs::open(&view);
        let reserved = logic::jobs::repositories(&open_jobs);
        for (_, run) in self.runs.extract_if(.., |repository, _| reserved.contains(repository)) {
            ctx.cancel_future(run);
        }
        for job in open_jobs {
            self.start_restore(job, &settings, ctx);
        }

        let running = BTreeSet::from_iter(self.runs.keys().cloned());
        for due in schedule::due_runs(&view, &settings, &running, &reserved, self.context.now()) {
            self.start_run(due, &settings, ctx);
        }
    }

    /// Brings the stored sets up to date, and plans again after the interval.
    fn survey(&mut self, ctx: &mut Context<Self>) {
        if mem::replace(&mut self.is_surveying, true) {
            return;
        }

        let context = self.context.clone();
        let running = BTreeSet::from_iter(self.runs.keys().cloned());
        let work = async move {
            if let Err(error) = context.update_records(running).await {
                tracing::warn!(%error, "cannot update the records of backups");
            }
            sleep(SURVEY_INTERVAL).await;
        };
        ctx.spawn(wrap_future::<_, Self>(work).map(|(), keeper, ctx| {
            keeper.is_surveying = false;
            keeper.plan_soon(ctx);
        }));
    }

    fn start_run(&mut self, due: DueRun, settings: &BackupSettings, ctx: &mut Context<Self>) {
        let repository = due.repository.clone();
        let work = delay_after_error(run::run(
            self.context.clone(),
            self.leader.clone(),
            settings.clone(),
            due,
        ));

        let ended = repository.clone();
        let run = ctx.spawn(wrap_future::<_, Self>(work).map(move |(), keeper, ctx| {
            keeper.runs.remove(&ended);
            keeper.plan_soon(ctx);
        }));
        self.runs.insert(repository, run);
    }

    fn start_restore(
        &mut self,
        job: RestoreJob,
        settings: &BackupSettings,
        ctx: &mut Context<Self>,
    ) {
        // A node fills one volume at a time, and the tasks of a step would be down while it waits there.
        let Some(node) = logic::jobs::next_node(&job).map(str::to_owned) else { return };
        let is_node_busy = self.restores.values().any(|busy| *busy == node);
        if is_node_busy || self.restores.contains_key(&job.id) {
            return;
        }
        self.restores.insert(job.id.clone(), node);

        let keys = settings.keys.clone().unwrap_or_default();
        let work =
            delay_after_error(restore::take_step(self.context.clone(), keys, job.id.clone()));
        ctx.spawn(wrap_future::<_, Self>(work).map(move |(), keeper, ctx| {
            keeper.restores.remove(&job.id);
            keeper.plan_soon(ctx);
        }));
    }
}

/// Work that has not recorded its outcome is still due, and must not be repeated without a pause.
async fn delay_after_error(work: impl Future<Output = Result<(), context::Error>>) {
    if let Err(error) = Box::pin(work).await {
        tracing::warn!(%error, "cannot record a backup or a restore");
        sleep(RETRY_DELAY).await;
    }
}

impl Actor for BackupKeeper {
    type Context = Context<Self>;
}

impl Handler<StoreEvent> for BackupKeeper {
    type Result = ();

    fn handle(&mut self, event: StoreEvent, ctx: &mut Self::Context) {
        let (has_other_data, needs_plan) = match event {
            StoreEvent::Committed { changes, .. } => {
                (can_affect_data(&changes), can_affect_schedule(&changes))
            }
            StoreEvent::Resync { view } => (true, logic::settings(&view).is_some()),
        };

        if has_other_data {
            self.context.forget_plan();
        }
        if needs_plan {
            self.plan_soon(ctx);
        }
    }
}

/// Whether the backups may have to contain something else now. The bindings of volumes and the records of projects are resources.
fn can_affect_data(changes: &Changes) -> bool {
    let is_of_record = |id| {
        state_key::<BackupSet>(id)
            .or(state_key::<BackupSnapshot>(id))
            .or(state_key::<RestoreJob>(id))
            .is_some()
    };

    !changes.services.is_empty()
        || !changes.nodes.is_empty()
        || !changes.resources.keys().all(is_of_record)
}

fn can_affect_schedule(changes: &Changes) -> bool {
    changes.resources.keys().any(|id| {
        state_key::<BackupSettings>(id).is_some()
            || state_key::<BackupSet>(id).is_some()
            || state_key::<RestoreJob>(id).is_some()
    })
}
