//! A simulation in which a cluster saves and restores the data of its projects under faults, loses a node, and is rebuilt
//! beside itself.

mod application;
mod calm;
mod checks;
mod destination;
mod faults;
mod recovery;
mod restic;
mod site;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, mem, pin::pin, time::Duration};

use actors::{backups::BackupContext, control::Error};
use protocol::{
    backups::HOUR,
    swarm::{
        BackupKeys, BackupPolicy, BackupRetention, BackupSet, InitBackupsRequest, RestoreJob,
        RunBackupsRequest,
    },
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::{Instant, sleep, timeout_at};

use self::{
    application::GROUPS,
    calm::Calm,
    checks::{Moment, home},
    destination::{AccessKind, ClusterName, Destination},
    restic::NodeEventKind,
    site::Site,
};
use crate::{
    checkers::panics,
    data::{DataWorld, TICK},
    run::simulate,
};

const INTERVAL_SECONDS: u64 = 20;

/// How long a run may take without faults, with its wait for other runs and for the nodes to find a new leader.
const RUN_TIME_MAX: Duration = Duration::from_secs(30);

/// For how long after the nightly time a backup may stop tasks.
const NIGHT_LENGTH: i64 = 3 * HOUR;

/// How long a patient client waits for a response, and how long the operator waits for anything.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const WAIT_TIMEOUT: Duration = Duration::from_secs(240);

/// What has happened in a run. A test needs each of these in some seed, or the checkers have compared too little.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Sighting {
    SnapshotDeleted,
    LeaderLostDuringRestore,
    VolumeForged,
    TakenOver,
    Rehearsed,
}

struct BackupStory {
    destination: Destination,
    /// The original cluster, and later the rebuilt one too. The steps concern the last one.
    sites: Vec<Site>,
    policy: BackupPolicy,
    calm: Calm,
    /// How many more replacements of volumes are followed by a fault of the leader.
    ambushes: u32,
    /// When the next of these faults is due.
    ambush_at: Option<Instant>,
    sightings: BTreeSet<Sighting>,
    random: StdRng,
}

/// Takes the random steps of a seed. Panics with the name of a checker that fails. Every third seed ends with a rehearsal, and
/// the others with a take-over.
pub fn run(seed: u64) -> BTreeSet<Sighting> {
    simulate(async || {
        let mut story = Box::pin(BackupStory::begin(seed)).await;

        Box::pin(story.suffer_faults()).await;
        Box::pin(story.suffer_hung_set()).await;
        Box::pin(story.replace_node()).await;
        Box::pin(story.rebuild_cluster(seed.is_multiple_of(3))).await;
        story.sightings
    })
}

fn keys() -> BackupKeys {
    BackupKeys { destination: "/backups".into(), passphrase: "secret".into(), ..Default::default() }
}

fn is_night(policy: &BackupPolicy, now: i64) -> bool {
    now < policy.last_night(now) + NIGHT_LENGTH
}

impl BackupStory {
    /// Deploys the services, and makes the first backup.
    async fn begin(seed: u64) -> Self {
        let destination = Destination::default();
        let storage = destination.storage_for(ClusterName::Original);
        let mut world = DataWorld::with_backups(seed, Some(storage.clone())).await;
        application::deploy(&mut world).await;

        let mut random = StdRng::seed_from_u64(seed);
        let retention = BackupRetention { last: random.random_range(1..=3), ..Default::default() };
        let policy = BackupPolicy {
            interval_seconds: INTERVAL_SECONDS,
            retention: Some(retention),
            ..BackupPolicy::standard()
        };
        let mut story = Self {
            destination,
            sites: vec![Site::new(ClusterName::Original, world, storage)],
            policy: policy.clone(),
            calm: Calm::default(),
            ambushes: 0,
            ambush_at: None,
            sightings: BTreeSet::new(),
            random,
        };
        story.await_writers().await;

        let request =
            InitBackupsRequest { keys: Some(keys()), policy: Some(policy), ..Default::default() };
        story.call(async |leader| leader.init(request).await).await.expect("no fault has begun");
        story.back_up_by_hand().await;
        story
    }

    fn site(&self) -> &Site {
        self.sites.last().expect("the original cluster stays")
    }

    fn site_mut(&mut self) -> &mut Site {
        self.sites.last_mut().expect("the original cluster stays")
    }

    /// Lets the tasks write a row, and runs the checkers.
    fn look(&mut self) {
        let mut all_accesses = self.destination.contents().take_accesses();
        if all_accesses.iter().any(|access| matches!(access.kind, AccessKind::Deletion(_))) {
            self.sightings.insert(Sighting::SnapshotDeleted);
        }
        let transfers = self.sites.iter().map(Site::transfers).sum();
        let mut has_replaced = false;

        for site in &mut self.sites {
            site.world.tick();
            let earlier_view = site.advance_view();
            let events = mem::take(&mut site.journal.borrow_mut().events);
            let accesses = all_accesses.extract_if(.., |access| access.cluster == site.name);

            let moment = Moment {
                cluster: site.name,
                world: &site.world,
                destination: &self.destination,
                calm: &self.calm,
                policy: &self.policy,
                now: site.now(),
                view: &site.view,
                earlier_view: &earlier_view,
                events: &events,
                accesses: &Vec::from_iter(accesses),
                transfers,
                lost_nodes: &site.lost_nodes,
            };
            site.checkers.look(&moment);
            has_replaced |=
                events.iter().any(|event| matches!(event.kind, NodeEventKind::Replaced { .. }));
        }

        if has_replaced {
            self.plan_ambush();
        }
    }

    async fn tick(&mut self) {
        sleep(TICK).await;
        self.look();

        if self.ambush_at.take_if(|due| *due <= Instant::now()).is_some() {
            self.disturb_leader().await;
        }
    }

    async fn watch(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end {
            self.tick().await;
        }
        self.sites.iter().for_each(|site| panics::check(&site.world.cluster));
    }

    /// Lets time pass until a condition holds. Panics with `failure` if that takes too long.
    async fn watch_until(&mut self, failure: &str, is_so: impl Fn(&Self) -> bool) {
        let end = Instant::now() + WAIT_TIMEOUT;

        while !is_so(self) {
            assert!(Instant::now() < end, "{failure}; {:#?}", self.complaints());
            self.tick().await;
        }
    }

    /// Returns the errors of tasks and the failures of backups, which explain most waits.
    fn complaints(&self) -> Vec<String> {
        let view = &self.site().view;
        let waiting = view.tasks().filter(|task| task.node_id.is_empty());
        let items = view.all_states::<BackupSet>().flat_map(|set| set.items);

        let mut complaints = Vec::from_iter(waiting.map(|task| task.status.err.to_string()));
        complaints.extend(items.map(|item| item.failure).filter(|failure| !failure.is_empty()));
        complaints
    }

    /// Calls the leader as a client does.
    async fn call<T>(
        &mut self,
        call: impl AsyncFnOnce(BackupContext) -> Result<T, Error>,
    ) -> Result<T, String> {
        self.call_within(CALL_TIMEOUT, call).await
    }

    /// The same for a client that is lost after some time, which cancels its call.
    async fn call_within<T>(
        &mut self,
        patience: Duration,
        call: impl AsyncFnOnce(BackupContext) -> Result<T, Error>,
    ) -> Result<T, String> {
        let entropy = self.random.random();
        let leader = self.site().context(entropy).ok_or("no manager leads")?;
        let end = Instant::now() + patience;

        let mut calling = pin!(call(leader));
        while Instant::now() < end {
            let outcome = timeout_at(end.min(Instant::now() + TICK), &mut calling).await;
            self.look();

            if let Ok(outcome) = outcome {
                return outcome.map_err(|error| error.to_string());
            }
        }
        Err("the client is lost".to_owned())
    }

    /// Saves all data and the state. There must be no faults.
    async fn back_up_by_hand(&mut self) {
        let asked_at = self.site().now();
        let all_sets = RunBackupsRequest::default();
        let requested = self.call(async |leader| leader.request_runs(&all_sets).await).await;
        let runs = requested.expect("freshness: the writer accepts a run by hand").runs;

        let set_of = |story: &Self, repository: &str| {
            story.site().view.state::<BackupSet>(repository).unwrap_or_default()
        };
        self.watch_until("freshness: a run by hand does not end", |story| {
            runs.iter().all(|(repository, run)| set_of(story, repository).finished_run >= *run)
        })
        .await;

        for repository in GROUPS.iter().map(|group| group.repository).chain(["cluster"]) {
            let set = set_of(self, repository);
            assert!(set.complete_at() >= Some(asked_at), "freshness: a run by hand leaves {set:?}");
        }
    }

    /// Whether the task of a volume runs on the bound copy.
    fn has_writer(&self, volume: &str) -> bool {
        let Site { world, view, .. } = self.site();
        let node = home(view, volume).unwrap_or_default();

        world.workers().contains(&node.as_str()) && world.disk(&node).is_open(volume)
    }

    async fn await_writers(&mut self) {
        let all_run = |story: &Self| application::volumes().all(|volume| story.has_writer(volume));
        self.watch_until("convergence: a task does not run", all_run).await;
    }

    async fn await_restores(&mut self) {
        let all_have_ended =
            |story: &Self| !story.site().view.all_states::<RestoreJob>().any(|job| job.is_open());
        self.watch_until("restores: a restore does not end", all_have_ended).await;

        self.ambushes = 0;
        self.ambush_at = None;
    }
}
