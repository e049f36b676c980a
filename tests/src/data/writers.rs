//! A simulation in which a database is renamed, stopped and updated under faults. Its volume must never
//! have two writers on a worker (DATA-6), and two services that share a volume must keep running.

use actors::control::logic::{service, task};
use rand::{RngExt, seq::IndexedRandom};

use super::{DataWorld, NODES};
use crate::run::simulate;

const STEPS: u32 = 30;

/// The pauses after a step. The short ones end while a task still stops, and the longest lets a silent
/// node go down.
const PAUSE_SECONDS: [u64; 5] = [0, 1, 2, 8, 40];

/// The names that the database has in turn, without that of the stack.
const NAMES: [&str; 3] = ["db", "postgres", "store"];

/// What the compose file says about the database.
struct Database {
    name: &'static str,
    image: &'static str,
    replicas: u64,
    version: u32,
}

impl Database {
    /// Returns a compose file in which the database asks for start-first, and `web` and `worker` share
    /// a volume on purpose.
    fn compose_file(&self) -> String {
        let Self { name, image, replicas, version } = self;
        let common = format!("image: {image}, command: [v{version}], x-swarm: {{sticky: require}}");
        let deploy = format!("replicas: {replicas}, update_config: {{order: start-first}}");

        format!(
            "volumes: {{data: , uploads: }}\nservices:
              {name}: {{{common}, volumes: ['data:/d'], deploy: {{{deploy}}}}}
              web: {{{common}, volumes: ['uploads:/u']}}
              worker: {{{common}, volumes: ['uploads:/u']}}"
        )
    }
}

/// Takes the random steps of a seed. Panics if the database has two writers, or a service does not return.
pub(crate) fn run(seed: u64) {
    simulate(async || {
        // Unlike a process, a container is assigned early, to pull its image.
        let image = if seed.is_multiple_of(2) { "host" } else { "db" };
        let mut database = Database { name: NAMES[0], image, replicas: 1, version: 0 };
        let mut world = DataWorld::new(seed).await;
        world.expect_one_writer("a_data");
        world.deploy_pruned(&database).await.expect("no fault has begun");
        world.watch(5).await;

        for _ in 0..STEPS {
            world.disturb_database(&mut database).await;
            let seconds = *PAUSE_SECONDS.choose(&mut world.random).expect("there are pauses");
            world.watch(seconds).await;
        }

        world.heal().await;
        world.watch(30).await;
        database.replicas = 1;
        database.version += 1;
        world.deploy_pruned(&database).await.expect("the faults have ended");
        world.watch(90).await;

        assert_eq!(world.writers_of("a_data").len(), 1, "convergence: the database");
        assert_eq!(world.writers_of("a_uploads").len(), 2, "convergence: the sharing services");
    });
}

impl DataWorld {
    /// Checks from now on that no two processes have a volume open (DATA-6).
    pub fn expect_one_writer(&mut self, volume: &str) {
        self.exclusive_volumes.push(volume.to_owned());
    }

    /// Returns the slots of all processes that have a volume open, such as `a_db.1`.
    pub fn writers_of(&self, volume: &str) -> Vec<&str> {
        let processes = self.nodes.values().flat_map(|node| self.processes_on(node));
        processes
            .filter(|process| process.volumes.iter().any(|name| name == volume))
            .map(|process| process.slot.as_str())
            .collect()
    }

    pub(super) fn check_writers(&self) {
        for volume in &self.exclusive_volumes {
            let writers = self.writers_of(volume);
            assert!(writers.len() <= 1, "DATA-6: {writers:?} write to {volume}");
        }
    }

    /// Deletes all tasks from the store, as `swarmctl task rm` does. Only their nodes then know them.
    pub async fn forget_tasks(&self) -> Result<(), String> {
        self.write(|tx| {
            let ids = Vec::from_iter(tx.tasks().map(|task| task.id.to_string()));
            ids.iter().try_for_each(|id| task::remove(tx, id))
        })
        .await
    }

    /// Makes one random edit or fault, and deploys the file. A fault may let any request fail.
    async fn disturb_database(&mut self, database: &mut Database) {
        let node = *NODES.choose(&mut self.random).expect("there are workers");

        match (self.random.random_range(0..13), self.leader()) {
            (0..=2, _) => database.name = NAMES.choose(&mut self.random).expect("there are names"),
            (3, _) => database.version += 1,
            (4, _) => database.replicas = 0,
            (5, _) => _ = self.remove_all().await,
            (6, _) => _ = self.forget_tasks().await,
            (7..=8, _) => self.kill(node),
            (9, Some(leader)) => self.cut_power(leader),
            _ => self.heal().await,
        }

        _ = self.deploy_pruned(database).await;
        database.replicas = 1;
    }

    /// Removes the database under its other names and then writes the services, as a rollout does.
    async fn deploy_pruned(&mut self, database: &Database) -> Result<(), String> {
        let present_name = database.name;
        self.write(move |tx| {
            for name in NAMES.into_iter().filter(|name| *name != present_name) {
                if let Some(orphan) = tx.service_named(&format!("a_{name}")).cloned() {
                    service::remove(tx, orphan.id.as_str())?;
                }
            }
            Ok(())
        })
        .await?;

        self.apply(&database.compose_file()).await
    }
}
