//! The random faults of managers, workers and the destination, and the commands of the operator between them.

use std::time::Duration;

use actors::supervision::testing::{PanicPoint, schedule_panic};
use protocol::{
    backups::DAY,
    swarm::{
        RestoreJob, RestoreRequest, RestoredServices, RunBackupsRequest, restore_request::Scope,
    },
};
use rand::{RngExt, seq::IndexedRandom};
use tokio::time::Instant;

use super::{
    BackupStory, CALL_TIMEOUT, INTERVAL_SECONDS, NIGHT_LENGTH, RUN_TIME_MAX, Sighting,
    application::{GROUPS, MountedGroup},
    calm::Trouble,
    checks::{FORGED_ROWS, home},
    destination::Outage,
    is_night,
    restic::CaptureFault,
};
use crate::{data::NODES, run::hush_wanted_deaths};

const STEPS: u32 = 40;

/// The pauses after a step. Short pauses let faults overlap, and the longest lets a silent node go down.
const PAUSE_SECONDS: [u64; 7] = [0, 1, 2, 4, 8, 20, 40];

const OUTAGES: [Outage; 3] = [Outage::Down, Outage::Hung, Outage::Slow];

const CAPTURE_FAULTS: [CaptureFault; 8] = [
    CaptureFault::Hangs,
    CaptureFault::PauseIsDisturbed,
    CaptureFault::LacksFiles,
    CaptureFault::AddsSnapshot,
    CaptureFault::InventsId,
    CaptureFault::RepeatsId,
    CaptureFault::CondemnsSnapshot,
    CaptureFault::CondemnsInCapitals,
];

/// Long enough for a task to start on its restored data.
const RESTART_TIME: Duration = Duration::from_secs(5);

/// Long enough to notice that an item is overdue.
pub(super) const OVERDUE_TIME: Duration =
    Duration::from_secs(INTERVAL_SECONDS + RUN_TIME_MAX.as_secs() + 5);

impl BackupStory {
    /// Takes the random steps, and then restores the data that they have left unusable.
    pub(super) async fn suffer_faults(&mut self) {
        for _ in 0..STEPS {
            self.disturb().await;

            let seconds = self.draw(&PAUSE_SECONDS);
            self.watch(Duration::from_secs(seconds)).await;
        }

        self.heal().await;
        self.await_restores().await;
        self.watch(RUN_TIME_MAX).await;

        for group in &GROUPS {
            if !self.has_writer(group.first()) {
                self.restore(to_request(group.owner())).await;
                self.watch(RESTART_TIME).await;
            }
        }
        self.await_writers().await;
    }

    /// Lets the backups of one set hang at the beginning of a night, in which all others must be saved.
    pub(super) async fn suffer_hung_set(&mut self) {
        self.begin_night().await;
        let group = self.draw_group();
        if self.random.random() {
            self.disturb_repository(group, Outage::Hung);
        } else {
            self.disturb_capture(group, CaptureFault::Hangs);
        }
        self.watch(OVERDUE_TIME).await;

        self.heal().await;
        self.watch(OVERDUE_TIME).await;
        self.begin_day();
    }

    fn draw<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.random).expect("there are choices")
    }

    fn draw_group(&mut self) -> &'static MountedGroup {
        GROUPS.choose(&mut self.random).expect("there are groups")
    }

    /// Takes one random step. The more numbers a match arm covers, the likelier its step is.
    async fn disturb(&mut self) {
        match self.random.random_range(0..28) {
            0..=2 => self.disturb_leader().await,
            3 => self.crash_managers(),
            4..=5 => self.disturb_worker(),
            6..=7 => {
                let outage = self.draw(&OUTAGES);
                self.destination.contents().outage = Some(outage);
                self.calm.begin(Trouble::Machine);
            }
            8 => self.hide_marker(),
            9..=12 => self.disturb_set(),
            13 => self.forge_volume(),
            14..=17 => self.request_restore().await,
            18 => self.request_run().await,
            19 => self.begin_night().await,
            20 => self.begin_day(),
            _ => self.heal().await,
        }
    }

    pub(super) async fn heal(&mut self) {
        {
            let mut contents = self.destination.contents();
            contents.outage = None;
            contents.repository_outage = None;
            contents.is_marker_missing = false;
        }

        self.site().journal.borrow_mut().faults.clear();
        for node in self.site().world.workers() {
            self.site_mut().world.start(node);
        }
        self.heal_managers().await;
        self.calm.end_all();
    }

    async fn heal_managers(&self) {
        let cluster = &self.site().world.cluster;

        cluster.network.set_cut(Default::default());
        cluster.start_all().await;
    }

    /// Crashes the leader or its actor, or cuts the leader off. The other managers can elect a new one.
    pub(super) async fn disturb_leader(&mut self) {
        self.heal_managers().await;
        self.calm.interrupt(Trouble::Leader);
        if self.site().view.all_states::<RestoreJob>().any(|job| job.is_open()) {
            self.sightings.insert(Sighting::LeaderLostDuringRestore);
        }

        let choice = self.random.random_range(0..5);
        let world = &self.site().world;
        let Some(leader) = world.leader() else { return };
        match choice {
            0 => {
                hush_wanted_deaths();
                let keeper = world.cluster.member(leader).borrow().path("leader/backups");
                schedule_panic(&keeper, PanicPoint::BeforeHandling);
            }
            1..=2 => world.cut_off(leader),
            _ => world.cut_power(leader),
        }
    }

    fn crash_managers(&mut self) {
        let world = &self.site().world;
        world.cluster.numbers().into_iter().for_each(|manager| world.cut_power(manager));

        self.calm.begin(Trouble::Leader);
    }

    /// Cuts a worker off, so that its tasks keep writing, or kills it.
    fn disturb_worker(&mut self) {
        let node = self.draw(&NODES);

        self.site_mut().world.kill(node);
        if self.random.random() {
            self.site().world.crash_tasks(node);
        }
        self.calm.begin(Trouble::Machine);
    }

    pub(super) fn hide_marker(&mut self) {
        self.destination.contents().is_marker_missing = true;
        self.calm.begin(Trouble::Marker);
    }

    /// Gives the repository or a node of one set a fault, unless another set has one.
    fn disturb_set(&mut self) {
        if self.calm.has_troubled_set() {
            return;
        }

        let group = self.draw_group();
        if self.random.random_ratio(1, 4) {
            let outage = self.draw(&OUTAGES);
            self.disturb_repository(group, outage);
        } else {
            let fault = self.draw(&CAPTURE_FAULTS);
            self.disturb_capture(group, fault);
        }
    }

    fn disturb_repository(&mut self, group: &MountedGroup, outage: Outage) {
        self.destination.contents().repository_outage = Some((group.repository.to_owned(), outage));
        self.calm.begin(Trouble::Set(group.repository));
    }

    pub(super) fn disturb_capture(&mut self, group: &MountedGroup, fault: CaptureFault) {
        self.site().journal.borrow_mut().faults.insert(group.first(), fault);
        self.calm.begin(Trouble::Set(group.repository));
    }

    /// Puts another volume in the place of a bound copy, between two of its tasks.
    fn forge_volume(&mut self) {
        let volume = self.draw(&["blog_data", "lone_data"]);
        let new_name = format!("{volume}.moved-{}", self.random.random::<u32>());

        let site = self.site();
        let node = home(&site.view, volume).unwrap_or_default();
        let disk = site.world.disk(&node);
        if !self.has_writer(volume) || !disk.identities.borrow().contains_key(volume) {
            return;
        }

        site.world.crash_tasks(&node);
        let rows = disk.volumes.borrow()[volume].clone();
        disk.replace(&new_name, rows);
        disk.replace(volume, FORGED_ROWS.to_vec());

        self.calm.interrupt(Trouble::Machine);
        self.sightings.insert(Sighting::VolumeForged);
    }

    /// Returns how long the next client lives. Half of them are lost while their request is written.
    fn draw_patience(&mut self) -> Duration {
        let is_lost = self.random.random();
        if is_lost { Duration::from_millis(self.random.random_range(1..20)) } else { CALL_TIMEOUT }
    }

    /// Asks for a restore, and again if the client is lost. A fault may let any request fail.
    async fn request_restore(&mut self) {
        let mut wanted = self.draw_group().owner();
        if wanted.project == "stage" {
            wanted.from_project = "shop".to_owned();
        }
        if wanted.services.is_empty() && self.random.random_ratio(1, 4) {
            wanted.services.push("db".to_owned());
        }

        let request = to_request(wanted);
        self.ambushes = self.random.random_range(0..=3);

        for _ in 0..2 {
            let patience = self.draw_patience();
            let starting =
                self.call_within(patience, async |leader| leader.start_restore(&request).await);
            if starting.await.is_ok() {
                return;
            }
        }
    }

    async fn request_run(&mut self) {
        let request = RunBackupsRequest { project: self.draw(&["", "big", "shop"]).to_owned() };
        let patience = self.draw_patience();

        self.call_within(patience, async |leader| leader.request_runs(&request).await).await.ok();
    }

    /// Carries out a restore that the leader must accept. Only leaders may have faults.
    pub(super) async fn restore(&mut self, request: RestoreRequest) {
        self.watch_until("convergence: no manager leads", |story| {
            story.site().world.leader().is_some()
        })
        .await;

        let plan = self.call(async |leader| leader.plan_restore(&request).await).await;
        let plan = plan.expect("restores: a restore can be planned");
        assert!(plan.refusals.is_empty(), "restores: {:?}", plan.refusals);

        let confirmed = RestoreRequest { confirmed: Some(plan), ..request };
        let started = self.call(async |leader| leader.start_restore(&confirmed).await).await;
        started.expect("restores: a restore can begin");
        self.await_restores().await;
    }

    /// Lets the leader fail soon after a node has replaced a volume: before it knows of that, before the next volume, or
    /// before the next step.
    pub(super) fn plan_ambush(&mut self) {
        if self.ambushes > 0 && self.ambush_at.is_none() {
            let delay = Duration::from_millis(self.random.random_range(0..2_500));

            self.ambushes -= 1;
            self.ambush_at = Some(Instant::now() + delay);
        }
    }

    /// Sets the clocks to the beginning of the next night, once the runs of the last one have ended.
    pub(super) async fn begin_night(&mut self) {
        self.begin_day();
        self.heal().await;
        self.watch(RUN_TIME_MAX).await;
        self.set_clocks_to_night();
    }

    pub(super) fn set_clocks_to_night(&self) {
        self.set_clocks(self.policy.last_night(self.site().now()) + DAY);
    }

    fn begin_day(&self) {
        let now = self.site().now();

        if is_night(&self.policy, now) {
            self.set_clocks(self.policy.last_night(now) + NIGHT_LENGTH);
        }
    }

    fn set_clocks(&self, time: i64) {
        let seconds = (time - self.site().now()) / 1000 + 1;

        for site in &self.sites {
            site.world.cluster.set_clocks(&site.world.cluster.numbers(), seconds);
        }
    }
}

pub(super) fn to_request(services: RestoredServices) -> RestoreRequest {
    RestoreRequest { scope: Some(Scope::Services(services)), ..Default::default() }
}
