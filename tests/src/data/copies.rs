//! A simulation in which the volume of a database is moved and deleted, and its managers are restored from backups. The
//! database must never run on a copy that lacks one of its rows (DATA-5).

use std::time::Duration;

use actors::store::{Transaction, View};
use protocol::{
    objects::{Kind, Resource},
    restore::mark_volumes,
    swarm::BindVolumeRequest,
    wire,
};
use rand::{RngExt, seq::IndexedRandom};
use tokio::time::{Instant, sleep};

use super::{DataWorld, NODES, TICK};
use crate::run::simulate;

const STEPS: u32 = 12;

/// The pauses after a step. The short ones end during a move, and the longest lets a silent node go down.
const PAUSE_SECONDS: [u64; 4] = [1, 4, 8, 40];

const VOLUME: &str = "a_data";
const SLOT: &str = "a_db.1";

const COMPOSE_FILE: &str = "volumes: {data: }
services: {db: {image: db, volumes: ['data:/d'], x-swarm: {sticky: require}}}";

struct CopyStory {
    world: DataWorld,
    /// All rows that the database has written.
    rows: Vec<u8>,
    backup: View,
}

/// Takes the random steps of a seed. Panics if the database runs without a row, or does not return.
pub(crate) fn run(seed: u64) {
    simulate(async || {
        let mut world = DataWorld::new(seed).await;
        world.apply(COMPOSE_FILE).await.expect("no fault has begun");
        let mut story = CopyStory { world, rows: Vec::new(), backup: View::default() };
        story.back_up().await;

        for _ in 0..STEPS {
            story.disturb().await;
            let seconds = *PAUSE_SECONDS.choose(&mut story.world.random).expect("there are pauses");
            story.watch(seconds).await;
        }
        story.recover().await;
    });
}

impl CopyStory {
    /// Takes one random step. The more numbers a match arm covers, the likelier its step is.
    async fn disturb(&mut self) {
        let node = *NODES.choose(&mut self.world.random).expect("there are workers");

        match (self.world.random.random_range(0..14), self.world.leader()) {
            (0, _) => self.world.kill(node),
            (1, _) => self.world.crash_tasks(node),
            (2, Some(leader)) => self.world.cut_power(leader),
            (3..=7, _) => self.world.begin_move(node),
            (8, _) => self.back_up().await,
            (9..=10, _) => self.restore_without(node).await,
            (11, _) => self.lose_and_import_volume().await,
            _ => self.world.heal().await,
        }
    }

    /// Ends all faults, and returns the worker on which the database then runs without the help of an operator.
    async fn recover(&mut self) -> String {
        self.world.heal().await;
        self.watch(60).await;

        let host = self.world.hosts(SLOT);
        let errors = Vec::from_iter(self.world.view().tasks().map(|task| task.status.err.clone()));
        assert!(NODES.contains(&host.as_str()), "convergence: {SLOT} runs on {host:?}; {errors:?}");
        host
    }

    async fn back_up(&mut self) {
        self.recover().await;
        self.backup = self.world.view();
    }

    /// Restores the managers while a worker is away, which may have the bound copy or the newest one.
    async fn restore_without(&mut self, absent: &str) {
        self.recover().await;
        self.world.kill(absent);
        self.world.restore_volume_state(&self.backup).await;
    }

    /// Deletes the volume between two tasks, and perhaps creates an empty one. An operator later brings the rows back.
    async fn lose_and_import_volume(&mut self) {
        let host = self.recover().await;
        self.world.crash_tasks(&host);
        self.world.disk(&host).delete(VOLUME);
        if self.world.random.random() {
            self.world.disk(&host).replace(VOLUME, Vec::new());
        }
        self.watch(20).await;

        self.world.disk(&host).replace(VOLUME, self.rows.clone());
        let request =
            BindVolumeRequest { name: VOLUME.into(), node_id: host, ..Default::default() };
        let calls = self.world.calls().expect("a manager leads");
        calls.use_copy(request).await.expect("convergence: any copy can be selected");
    }

    /// Lets time pass, and checks after each write that the database has all its earlier rows.
    async fn watch(&mut self, seconds: u64) {
        let end = Instant::now() + Duration::from_secs(seconds);
        while Instant::now() < end {
            sleep(TICK).await;
            self.world.tick();

            for host in self.world.hosts(SLOT).split_whitespace() {
                let found = self.world.disk(host).volumes.borrow()[VOLUME].clone();
                assert!(found.starts_with(&self.rows), "DATA-5: {SLOT} lacks rows on {host}");
                self.rows = found;
            }
        }
    }
}

impl DataWorld {
    /// Imitates `swarmd restore`: a new leader has the bindings and records of an earlier view, and none of the present
    /// tasks. The former leader stays off.
    pub async fn restore_volume_state(&self, backup: &View) {
        let mut resources =
            Vec::from_iter(backup.resources().map(|resource| wire::Resource::from(&**resource)));
        mark_volumes(&mut resources);

        let restore = move |tx: &mut Transaction| {
            let present = View::clone(tx);
            present
                .resources()
                .try_for_each(|resource| tx.remove(Kind::Resource, resource.id.as_id()))?;
            present.tasks().try_for_each(|task| tx.remove(Kind::Task, task.id.as_id()))?;

            Ok(resources
                .into_iter()
                .try_for_each(|resource| tx.create(Resource::from(resource)))?)
        };
        self.write(restore).await.expect("a manager leads");
        self.cut_power(self.leader().expect("a manager leads"));
    }
}
