//! A simulation in which updates, drains and moves meet faults of workers and managers.
//!
//! The stack is called `a`, so the store has the service `db` as `a_db`, its first slot as
//! `a_db.1`, and the volume `data` as `a_data`.

use std::collections::BTreeSet;

use protocol::{swarm::BindVolumeRequest, wire::node_spec::Availability};
use rand::RngExt;
use tokio::sync::mpsc;

use super::{DataWorld, NODES};
use crate::{
    cluster::start,
    fault_plan::{Crash, CutDirection},
    faults::ways,
    run::simulate,
    worker::spawn,
};

const STEPS: u32 = 40;

/// The pauses after a step. Short pauses let faults overlap, and the longest lets a silent node go
/// down.
const PAUSE_SECONDS: [u64; 6] = [0, 1, 2, 4, 8, 40];

/// Returns a compose file with four services: the database `db` with two volumes, `cron`, which
/// shares the volume `log`, the singleton `one`, and `pinned`, which may run only on `w1`.
fn application(image: &str, version: u32) -> String {
    let common = format!("image: {image}, command: [v{version}]");
    format!(
        "volumes: {{data: , log: }}\nservices:
          db: {{{common}, volumes: ['data:/d', 'log:/l'], x-swarm: {{sticky: require}}}}
          cron: {{{common}, volumes: ['log:/l'], x-swarm: {{sticky: require}}}}
          one: {{{common}, x-swarm: {{singleton: true}}}}
          pinned: {{{common}, deploy: {{placement: {{constraints: [node.id == w1]}}}}}}"
    )
}

/// Takes the random steps of a seed, and panics if the database loses data or a service does not
/// recover. Returns on how many nodes the database has run, which shows whether it has moved.
pub fn run(seed: u64) -> usize {
    simulate(async || {
        // The image `host` runs as a process, any other as a container. Seeds alternate between the
        // two, because a container starts differently: it pulls its image first.
        let image = if seed.is_multiple_of(2) { "host" } else { "db" };
        let mut world = DataWorld::new(seed).await;
        world.track_rows("a_data");
        world.track_rows("a_log");
        world.apply(&application(image, 0)).await.expect("no fault has begun");
        world.watch(5).await;

        let mut database_hosts = BTreeSet::new();
        for step in 1..STEPS {
            world.disturb(&application(image, step)).await;
            let seconds = PAUSE_SECONDS[world.random.random_range(0..PAUSE_SECONDS.len())];
            world.watch(seconds).await;

            let host = world.hosts("a_db.1");
            if !host.is_empty() {
                database_hosts.insert(host);
            }
        }

        world.settle(&application(image, STEPS)).await;
        world.check_convergence();
        world.check_moves_have_ended();
        database_hosts.len()
    })
}

impl DataWorld {
    /// Takes one random step: a fault, a request of an operator, or the end of all faults. The more
    /// numbers a match arm covers, the likelier its step is. The results of requests are ignored,
    /// because an active fault may let any request fail.
    async fn disturb(&mut self, next_compose_file: &str) {
        let node = NODES[self.random.random_range(0..NODES.len())];
        let leader = self.leader();

        match (self.random.random_range(0..21), leader) {
            (0..=1, _) => self.kill(node),
            (2, _) => self.crash_tasks(node),
            (3, _) => self.disk(node).is_full.set(true),
            (4, _) => _ = self.apply(next_compose_file).await,
            // Bindings must outlast their services, so that the new `db` finds the old data.
            (5, _) => {
                _ = self.remove_all().await;
                _ = self.apply(next_compose_file).await;
            }
            (6, _) => _ = self.set_availability(node, Availability::Drain).await,
            (7, Some(leader)) => self.cut_power(leader),
            (8, Some(leader)) => self.cut_off(leader),
            // This kills the clients of moves. The moves go on.
            (9, _) => self.cluster.abort_background(),
            (10..=13, Some(_)) => self.begin_move(node),
            (14, _) => self.cancel_move("a_data").await,
            (15, _) => self.disk(node).is_hung.set(true),
            _ => self.heal().await,
        }
    }

    /// Returns the number of the manager that leads.
    pub fn leader(&self) -> Option<u64> {
        self.cluster.leading().map(|leader| leader.borrow().id)
    }

    /// Crashes a manager, which may lose the writes that it has not synced.
    pub fn cut_power(&self, manager: u64) {
        self.cluster.member(manager).borrow_mut().crash(Crash::Power);
    }

    /// Cuts a manager off from the other managers, and ends every other partition.
    pub fn cut_off(&self, manager: u64) {
        let cut = ways(&[manager].into(), &self.cluster.numbers(), CutDirection::Both);
        self.cluster.network.set_cut(cut);
    }

    /// Moves the volumes of the database in the background, so that later steps can interrupt the
    /// move.
    pub(super) fn begin_move(&mut self, target: &'static str) {
        let Some(calls) = self.calls() else { return };
        // The leader moves `a_log` along with `a_data` only because `a_db` mounts both. While that
        // service is removed, a move would separate the two volumes.
        if calls.store.view().service_named("a_db").is_none() {
            return;
        }

        self.move_target = Some(target);
        let request = BindVolumeRequest {
            name: "a_data".into(),
            node_id: target.into(),
            ..Default::default()
        };
        let (unread_progress, _) = mpsc::channel(1);
        let moved = calls.move_volume(request, unread_progress);
        self.cluster.add_background([spawn(async { _ = moved.await })]);
    }

    /// Ends all faults, deploys a last version, and gives its tasks time to start.
    async fn settle(&mut self, last_compose_file: &str) {
        self.heal().await;
        self.watch(30).await;
        // `heal` ends drains only if a manager leads, and the first call may have found no leader.
        self.heal().await;

        self.apply(last_compose_file).await.expect("the faults have ended");
        self.watch(90).await;
    }

    /// Checks that each service runs on exactly one worker.
    fn check_convergence(&self) {
        let view = self.view();
        let tasks = Vec::from_iter(view.tasks().map(|task| {
            let status = &task.status;
            format!("{} {} {} {}", task.name(), task.desired_state, status.state, status.err)
        }));

        for slot in ["a_db.1", "a_cron.1", "a_one.1", "a_pinned.1"] {
            let hosts = self.hosts(slot);
            // `hosts` is a text such as `w1 w2`, so it equals a worker's ID only for a single host.
            let has_one_host = NODES.contains(&hosts.as_str());
            assert!(has_one_host, "convergence: {slot} runs on {hosts:?}; {tasks:#?}");
        }
    }

    /// Ends all faults of managers and workers. Drained workers are activated only if a manager
    /// leads.
    pub(crate) async fn heal(&mut self) {
        self.cluster.network.set_cut(Default::default());
        for member in self.cluster.members() {
            start(member).await;
        }

        for node in NODES {
            self.start(node);
            self.disk(node).is_full.set(false);
            self.disk(node).is_hung.set(false);
            self.set_availability(node, Availability::Active).await.ok();
        }
    }
}
