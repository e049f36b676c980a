//! Tests of the Docker executor with a fake engine.

mod answers;
mod backup_pauses;
mod budget;
mod cleanup;
mod conditions;
mod container;
mod data_model;
mod engine_loss;
pub(super) mod fake_engine;
mod image_collector;
mod image_volumes;
mod interruptions;
mod log_rotation;
mod logs;
mod manual_changes;
mod payloads;
mod pulls;
mod restarts;
mod route_targets;
mod stray_writers;
mod takeovers;
mod unhealthy;
mod volumes;

use protocol::wire::task_spec::Runtime;
use tempfile::TempDir;
use tokio::time::{Instant, timeout};

use self::fake_engine::{FakeEngine, run};
use super::*;

/// The daemon of a node whose containers run on a fake engine.
struct DockerNode {
    fake: FakeEngine,
    executor: DockerExecutor,
    payloads: Payloads,
    config: Config,
    _folder: TempDir,
}

const HOUR: Duration = Duration::from_secs(3600);

/// Runs a test on a node.
fn run_node(test: impl AsyncFnOnce(DockerNode)) {
    run(async move |fake: FakeEngine| {
        let folder = tempfile::tempdir_in("/dev/shm").expect("a folder in memory");
        let config = Config {
            images: Default::default(),
            engine: fake.address(),
            node_id: "n".to_owned(),
            hostname: None,
            record_folder: folder.path().join("containers"),
            payload_folder: folder.path().join("payloads"),
            socket_folder: None,
            keeps_images: false,
            gateway_subnet: None,
            api: Default::default(),
        };
        let executor = DockerExecutor::new(config.clone());
        let payloads = Payloads::default();
        test(DockerNode { fake, executor, payloads, config, _folder: folder }).await;
    });
}

impl DockerNode {
    fn controller(&self, task: &wire::Task) -> Rc<dyn Controller> {
        self.executor.controller(task, &self.payloads).expect("every task has a controller")
    }

    /// Replaces the daemon, which was killed.
    fn restart_daemon(&mut self) {
        self.executor = DockerExecutor::new(self.config.clone());
    }

    /// The status of a container, such as `running`, or an empty text if there is none.
    fn state(&self, container: &str) -> String {
        let containers = self.fake.containers();
        let state = containers.get(container).map(|container| &container["State"]["Status"]);
        state.and_then(|state| state.as_str()).unwrap_or_default().to_owned()
    }

    /// How many calls begin with this text.
    fn count(&self, call: &str) -> usize {
        self.fake.calls().iter().filter(|made| made.starts_with(call)).count()
    }
}

/// A task with a container that is called `web.1.ID`.
fn task(id: &str) -> wire::Task {
    task_with(id, wire::ContainerSpec::default())
}

fn task_with(id: &str, container: wire::ContainerSpec) -> wire::Task {
    let container = wire::ContainerSpec { image: "redis".to_owned(), ..container };
    let runtime = Some(Runtime::Container(container));
    let service = wire::Annotations { name: "web".to_owned(), ..Default::default() };
    wire::Task {
        id: id.to_owned(),
        node_id: "n".to_owned(),
        slot: 1,
        service_annotations: Some(service),
        spec: Some(wire::TaskSpec { runtime, ..Default::default() }),
        ..Default::default()
    }
}
