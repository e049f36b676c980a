//! A simulation in which schedules, one-off runs, canaries and autoscaling meet each other, drains,
//! rollbacks, lost nodes and leaders, and steps of clocks.
//!
//! It has four services: the scheduled job `cron`, the autoscaled `web`, `blue` with three
//! replicas and blue/green updates, and `zero`, which sleeps (has no task) without requests. All
//! but `cron` try each new version on canaries.

use std::time::Duration;

use protocol::{swarm::job_run::Outcome, wire::node_spec::Availability};
use rand::{RngExt, seq::IndexedRandom};

use super::{
    AutomationWorld, BAD, CRASH, JOB_TIME,
    application::{Application, PERIOD_SECONDS, ServiceTemplate},
    version,
};
use crate::{data::NODES, run::simulate};

const STEPS: u32 = 50;

/// The pauses after a step. Most are short, so that faults overlap.
const PAUSE_SECONDS: [u64; 7] = [0, 0, 1, 2, 4, 8, 30];

/// This many steps share the ID of a request for a run, so that requests are repeated.
const STEPS_PER_REQUEST: u32 = 10;

/// How far a fault moves the clock of the leader.
const CLOCK_STEP_SECONDS: [i64; 4] = [-100, -15, 15, 100];

/// How far all clocks are moved in the end: past all times that any clock has shown.
const FINAL_CLOCK_STEP_SECONDS: i64 = 3 * 3600;

/// The concurrent requests for `web` after the faults, and the replicas that `web` then needs at
/// its target of two requests per task.
const FINAL_WEB_LOAD: f64 = 7.5;
const FINAL_WEB_REPLICAS: usize = 4;

/// How many of the last runs must have succeeded after the faults.
const FINAL_RUNS: usize = 5;

/// Deploys the services, takes the random steps of a seed, ends all faults, and checks that each
/// service recovers. Panics with the name of an invariant that does not hold.
pub fn run(seed: u64) {
    simulate(async || {
        let mut world = AutomationWorld::new(seed).await;
        let application = Application::of_seed(seed);
        for service in application.services() {
            world.deploy(service.name, "v0", &service.keys).await.expect("no fault has begun");
        }
        world.loads.extend([("web", 1.0), ("blue", 1.0)]);
        let deployed_at = world.world.now().seconds;
        world.watch(5).await;

        for step in 1..STEPS {
            world.disturb(&application, step).await;
            let seconds = world.pick(&PAUSE_SECONDS);
            world.watch(seconds).await;
        }
        world.settle(&application.cron).await;

        world.check_runs(deployed_at);
        let services = world.world.view().services().count();
        assert_eq!(services, application.services().len(), "RUN-1: a one-off job is left");

        world.check_converged("web", FINAL_WEB_REPLICAS);
        world.check_converged("blue", 3);
        world.check_converged("zero", 0);

        let web_version = world.service("web").meta.version;
        world.check_waking().await;
        world.check_web_stays_at(web_version).await;
    });
}

impl AutomationWorld {
    /// Draws one of the choices from the random numbers of the seed.
    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices.choose(&mut self.world.random).expect("there are some").clone()
    }

    /// Takes one random step: a fault, a request of an operator, a change of load, or the end of
    /// all faults. The more numbers a match arm covers, the likelier its step is. The results of
    /// requests are ignored, because an active fault may let any request fail.
    async fn disturb(&mut self, application: &Application, step: u32) {
        let node = self.pick(&NODES);
        let service = self.pick(&application.services());
        let amount = self.world.random.random_range(1..16_u8);
        let version = self.draw_version(service, step);
        let request_number = step / STEPS_PER_REQUEST;

        match (self.world.random.random_range(0..24), self.world.leader()) {
            (0, _) => self.world.kill(node),
            (1, _) => self.world.crash_tasks(node),
            (2, _) => _ = self.world.set_availability(node, Availability::Drain).await,
            (3, Some(leader)) => self.world.cut_power(leader),
            (4, Some(leader)) => self.world.cut_off(leader),
            (5, Some(leader)) => {
                let seconds = self.pick(&CLOCK_STEP_SECONDS);
                self.world.cluster.set_clocks(&[leader].into(), seconds);
            }
            (6..=11, _) => _ = self.deploy(service.name, &version, &service.keys).await,
            (12, _) => _ = self.roll_back(service.name).await,
            (13, _) => _ = self.loads.insert("web", amount.into()),
            // A load of 0 lets `zero` fall asleep, and a load of 1 wakes it.
            (14, _) => _ = self.loads.insert("zero", (amount % 2).into()),
            (15, _) => self.job_time = Duration::from_secs(amount.into()),
            // An extra run of the job, and a one-off run of `web` with the command `once`.
            (16, _) => _ = self.request("cron", request_number, None).await,
            (17, _) => _ = self.request("web", request_number, Some("once")).await,
            _ => self.world.heal().await,
        }
    }

    /// Draws the next version of a service, such as `v7`, or with a defect `v7crash` or `v7bad`. Up
    /// to half of all versions have a defect.
    fn draw_version(&mut self, service: &ServiceTemplate, step: u32) -> String {
        // A bad version shows only in failed requests. `zero` may get no requests, so the leader
        // would rightly promote a bad version, and the final check would fail.
        let bad = if service.name == "zero" { None } else { Some(BAD) };

        match self.pick(&[None, None, Some(CRASH), bad]) {
            Some(defect) => format!("v{step}{defect}"),
            None => format!("v{step}"),
        }
    }

    /// Ends all faults, and lets the cluster converge under a steady load.
    async fn settle(&mut self, job: &ServiceTemplate) {
        self.world.heal().await;
        self.watch(30).await;

        // The job has no canaries, so nothing else replaces a version that crashes.
        self.deploy(job.name, "last", &job.keys).await.expect("the faults have ended");
        // `heal` ends drains only if a manager leads, and the first call may have found no leader.
        self.world.heal().await;
        self.job_time = JOB_TIME;
        self.loads.extend([("web", FINAL_WEB_LOAD), ("zero", 0.0)]);
        self.watch(60).await;

        // A leader whose clock was ahead has already handled future due times. Moving all clocks
        // past those times lets the job run again.
        let cluster = &self.world.cluster;
        cluster.set_clocks(&cluster.numbers(), FINAL_CLOCK_STEP_SECONDS);
        self.watch(120).await;
    }

    /// Checks that, for each due time of `cron` since the deployment, the leader has recorded a run
    /// or a reason for skipping it, and that the newest runs have succeeded (CRON-2).
    fn check_runs(&self, deployed_at: i64) {
        let job = self.service("cron");
        let now = self.world.now().seconds;

        // The leader may not have handled the last second yet.
        let mut due_times = (deployed_at + 1..now - 1).filter(|time| time % PERIOD_SECONDS == 0);
        let lost = due_times.find(|time| !self.seen.is_explained(&job.id, *time));
        assert!(lost.is_none(), "CRON-2: {lost:?} has no run and no reason");

        let results = &job.runs().expect("it has a schedule").results;
        let has_recovered =
            results[..FINAL_RUNS].iter().all(|run| run.outcome() == Outcome::Succeeded);
        assert!(has_recovered, "CRON-2: without faults, it has {results:?}");
    }

    /// Checks that a service ends without canaries and with a version that has no defect
    /// (CANARY-2), and that exactly `replicas` processes run, all of that version (SCALE-1).
    fn check_converged(&self, name: &str, replicas: usize) {
        let service = self.service(name);
        let current = service.task_spec().map_or("", version);
        let status = format!("({:?}, {:?})", service.update_status, service.workload());

        let has_canaries = service.canary_status().is_some();
        let has_defect = current.contains(BAD) || current.contains(CRASH);
        assert!(!has_canaries && !has_defect, "CANARY-2: {name} ends with {current}: {status}");

        let running = self.running(name);
        let expected = vec![current; replicas].join(" ");
        assert!(running == expected, "SCALE-1: {name} runs {running}: {status}");
    }

    /// Checks that a request for the sleeping service soon gets a task (SCALE-2).
    async fn check_waking(&mut self) {
        self.loads.insert("zero", 1.0);
        self.watch(3).await;

        let is_served = !self.serving("zero").is_empty();
        assert!(is_served, "SCALE-2: a request waits for {:?}", self.service("zero").workload());
    }

    /// Checks that the autoscaler leaves `web` alone under steady load (SCALE-1): after more than
    /// two cooldowns of 20 seconds, the service must still have `stored_version` in the store.
    async fn check_web_stays_at(&mut self, stored_version: u64) {
        self.watch(45).await;

        let web = self.service("web");
        assert!(
            web.meta.version == stored_version,
            "SCALE-1: steady load leads to {:?}",
            web.workload()
        );
    }
}
