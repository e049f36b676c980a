//! Tests of the page as Prometheus reads it.

mod serving;

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use actix::{Actor, Context, Handler, ResponseActFuture, WrapFuture};
use actors_runtime::{
    supervised,
    supervision::{ActorRegistry, ActorReport, ActorState, RestartBudget, Tree},
};
use actors_sessions::dispatcher::DispatcherHandle;
use actors_state::{
    raft::{GetStatus, Status},
    store::{self, Store, View},
};
use arc_swap::ArcSwapOption;
use node_transport::socket::ControlClients;
use protocol::{
    objects::{Kind, Node, Service, Task, TaskState, TaskStatus},
    wire::{self, node_status::State},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::LocalSet,
    time::Instant,
};

use super::{
    Manager, MetricSources, NodeHealth, ObjectCounts, Observable, Server,
    counts::Counter,
    exposition::{self, ManagerMetrics, NodeMetrics},
    objects::OBJECTS_MAX,
    process::ProcessMetrics,
};

/// A parsed page: the type of each family, and the value of each sample.
#[derive(Debug, Default)]
struct Read {
    types: BTreeMap<String, String>,
    samples: BTreeMap<String, f64>,
}

impl Read {
    /// Parses a page as strictly as the format requires: every sample follows the help and the type
    /// of its family, and each family and sample occurs once.
    fn of(page: &str) -> Self {
        let (mut read, mut helped) = (Self::default(), BTreeSet::new());
        // The library writes the histograms.
        for line in page.lines().filter(|line| !line.contains("_duration_seconds")) {
            if let Some(rest) = line.strip_prefix("# HELP ") {
                let (name, help) = rest.split_once(' ').expect("a help has a text");
                assert!(!help.is_empty() && helped.insert(name.to_owned()), "{line}");
            } else if let Some(rest) = line.strip_prefix("# TYPE ") {
                let (name, kind) = rest.split_once(' ').expect("a type has a name");
                assert!(helped.contains(name), "{line}");
                assert!(["gauge", "counter"].contains(&kind), "{line}");
                assert_eq!(read.types.insert(name.to_owned(), kind.to_owned()), None, "{line}");
            } else {
                let (series, value) = line.rsplit_once(' ').expect("a sample has a value");
                let name = series.split('{').next().expect("a name");
                assert!(read.types.contains_key(name), "{line}");
                let is_plain = |one: char| one.is_ascii_alphanumeric() || one == '_';
                assert!(name.chars().all(is_plain), "{line}");
                let value = value.parse().expect("a number");
                assert_eq!(read.samples.insert(series.to_owned(), value), None, "{line}");
            }
        }
        let empty: Vec<_> = read.types.keys().filter(|name| !read.has_any(name)).collect();
        assert!(empty.is_empty(), "families without a sample: {empty:?}");
        read
    }

    fn has_any(&self, name: &str) -> bool {
        let labelled = format!("{name}{{");
        self.samples.keys().any(|series| series == name || series.starts_with(&labelled))
    }

    #[track_caller]
    fn check(&self, series: &str, value: f64) {
        assert_eq!(self.samples.get(series), Some(&value), "{series} of {:?}", self.samples);
    }
}

fn report(path: &str, depth: usize, restarts: u64, millis: u64) -> ActorReport {
    ActorReport {
        path: path.to_owned(),
        state: ActorState::Running,
        restarts,
        last_failure: None,
        mailbox_depth: depth,
        mailbox_capacity: 16,
        messages_handled: 100,
        longest_poll: Duration::from_millis(millis),
    }
}

fn status() -> Status {
    Status {
        raft_id: 7,
        term: 3,
        leader: Some(7),
        committed: 41,
        applied: 40,
        last: 42,
        voters: vec![7, 8, 9],
        learners: vec![10],
        membership_index: 1,
        removed: Vec::new(),
        members: Vec::new(),
        reachable: vec![8, 10],
    }
}

fn counts() -> ObjectCounts {
    ObjectCounts {
        summary: Default::default(),
        index: 40,
        objects: [(Kind::Service, 2), (Kind::Task, 6), (Kind::Node, 3)].into(),
        tasks: [(TaskState::RUNNING, 4), (TaskState::FAILED, 2)].into(),
        nodes: [(State::Ready, 2), (State::Down, 1)].into(),
    }
}

fn moment() -> NodeMetrics {
    let manager = ManagerMetrics {
        status: Some(status()),
        sessions: Some(2),
        counts: Some(Arc::new(counts())),
        ..ManagerMetrics::default()
    };
    NodeMetrics {
        node_id: "n\"1\\".into(),
        cluster_id: "c1".into(),
        actors: vec![
            report("agent/agent", 1, 0, 5),
            report("agent/task/a", 1, 1, 5),
            report("agent/task/b", 2, 2, 1500),
            report("manager/core/raft", 3, 4, 10),
        ],
        process: ProcessMetrics { resident_bytes: Some(1 << 20), open_files: Some(12) },
        certificates: Vec::new(),
        manager: Some(manager),
    }
}

#[test]
fn page_has_all_metrics() {
    let read = Read::of(&exposition::text(&moment()));
    for (series, value) in [
        (r#"swarm_node_info{swarm_id="c1",node_id="n\"1\\"}"#, 1.0),
        ("swarm_node_manager", 1.0),
        ("swarm_manager_leader", 1.0),
        ("swarm_raft_has_leader", 1.0),
        ("swarm_raft_term", 3.0),
        ("swarm_raft_committed_index", 41.0),
        ("swarm_raft_applied_index", 40.0),
        ("swarm_raft_last_index", 42.0),
        ("swarm_raft_voters", 3.0),
        ("swarm_raft_learners", 1.0),
        ("swarm_raft_reachable", 2.0),
        ("swarm_store_index", 40.0),
        (r#"swarm_store_objects{kind="service"}"#, 2.0),
        (r#"swarm_store_objects{kind="volume"}"#, 0.0),
        ("swarm_manager_services_total", 2.0),
        ("swarm_manager_secrets_total", 0.0),
        (r#"swarm_manager_nodes{state="ready"}"#, 2.0),
        (r#"swarm_manager_nodes{state="down"}"#, 1.0),
        (r#"swarm_manager_nodes{state="disconnected"}"#, 0.0),
        (r#"swarm_manager_tasks_total{state="running"}"#, 4.0),
        (r#"swarm_manager_tasks_total{state="failed"}"#, 2.0),
        (r#"swarm_manager_tasks_total{state="orphaned"}"#, 0.0),
        ("swarm_dispatcher_sessions", 2.0),
        ("swarm_control_connections", 0.0),
        ("swarm_control_evictions_total", 0.0),
        (r#"swarm_actor_mailbox_depth{actor="manager/core/raft"}"#, 3.0),
        (r#"swarm_actor_mailbox_capacity{actor="manager/core/raft"}"#, 16.0),
        (r#"swarm_actor_restarts_total{actor="manager/core/raft"}"#, 4.0),
        (r#"swarm_actor_longest_poll_seconds{actor="manager/core/raft"}"#, 0.01),
        (r#"swarm_actor_messages_total{actor="agent/agent"}"#, 100.0),
        ("process_resident_memory_bytes", 1_048_576.0),
        ("process_open_fds", 12.0),
    ] {
        read.check(series, value);
    }
    assert_eq!(read.types["swarm_actor_restarts_total"], "counter");
    assert_eq!(read.types["swarm_manager_tasks_total"], "gauge");
}

#[test]
fn every_state_has_a_series() {
    let read = Read::of(&exposition::text(&moment()));
    let of = |name: &str| read.samples.keys().filter(|series| series.starts_with(name)).count();
    let tasks = (0..10_000).filter(|number| wire::TaskState::try_from(*number).is_ok()).count();
    assert_eq!(of("swarm_manager_tasks_total{"), tasks);
    let nodes = (0..10_000).filter(|number| State::try_from(*number).is_ok()).count();
    assert_eq!(of("swarm_manager_nodes{"), nodes);
    assert_eq!(of("swarm_store_objects{"), Kind::ALL.len());
}

/// An agent can have thousands of tasks, each for a short time only.
#[test]
fn tasks_of_an_agent_share_a_series() {
    let read = Read::of(&exposition::text(&moment()));
    read.check(r#"swarm_actors{actor="agent/task"}"#, 2.0);
    read.check(r#"swarm_actor_mailbox_depth{actor="agent/task"}"#, 3.0);
    read.check(r#"swarm_actor_mailbox_capacity{actor="agent/task"}"#, 32.0);
    read.check(r#"swarm_actor_restarts_total{actor="agent/task"}"#, 3.0);
    read.check(r#"swarm_actor_messages_total{actor="agent/task"}"#, 200.0);
    read.check(r#"swarm_actor_longest_poll_seconds{actor="agent/task"}"#, 1.5);
    read.check(r#"swarm_actors{actor="agent/agent"}"#, 1.0);
    assert!(!read.samples.keys().any(|series| series.contains("task/")), "{read:?}");
}

#[test]
fn unknown_values_are_omitted() {
    let worker = NodeMetrics { manager: None, process: ProcessMetrics::default(), ..moment() };
    let read = Read::of(&exposition::text(&worker));
    read.check("swarm_node_manager", 0.0);
    for name in ["swarm_raft_term", "swarm_store_index", "swarm_manager_leader"] {
        assert!(!read.has_any(name), "{name}");
    }
    assert!(!read.has_any("process_open_fds") && read.has_any("swarm_actor_mailbox_depth"));
    let manager = ManagerMetrics { counts: Some(Arc::new(counts())), ..ManagerMetrics::default() };
    let read = Read::of(&exposition::text(&NodeMetrics { manager: Some(manager), ..moment() }));
    assert!(read.has_any("swarm_store_index") && read.has_any("swarm_manager_tasks_total"));
    for name in ["swarm_raft_term", "swarm_manager_leader", "swarm_dispatcher_sessions"] {
        assert!(!read.has_any(name), "{name}");
    }
    let follower = Status { leader: Some(8), ..status() };
    let manager = ManagerMetrics { status: Some(follower), ..ManagerMetrics::default() };
    let read = Read::of(&exposition::text(&NodeMetrics { manager: Some(manager), ..moment() }));
    read.check("swarm_manager_leader", 0.0);
    read.check("swarm_raft_has_leader", 1.0);
}

/// A fake raft actor that answers or hangs.
struct Raft {
    answers: bool,
}

impl Actor for Raft {
    type Context = Context<Self>;
}

supervised!(Raft, mailbox = 4);

impl Handler<GetStatus> for Raft {
    type Result = ResponseActFuture<Self, Option<Status>>;

    fn handle(&mut self, _: GetStatus, _: &mut Context<Self>) -> Self::Result {
        let answers = self.answers;
        let answer = async move { if answers { Some(status()) } else { pending().await } };
        Box::pin(answer.into_actor(self))
    }
}

/// Runs a test with a store and the metrics of a manager whose raft actor answers or hangs.
fn with_manager(answers: bool, test: impl AsyncFnOnce(&Store, MetricSources)) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    LocalSet::new().block_on(&runtime.expect("a runtime"), async {
        let registry = ActorRegistry::default();
        let budget = RestartBudget { restarts: 0, window: Duration::from_secs(60) };
        let tree = Tree::root("test", budget, registry.clone(), |lost| panic!("{lost}"));
        let store = store::testing::start(&tree, View::default());
        store::testing::wait_for_leader(&store).await;
        let raft = tree.child("raft-status", move |_| Raft { answers });
        let manager = Manager::new(
            store.clone(),
            raft.recipient(),
            DispatcherHandle::default(),
            ControlClients::default(),
            Arc::default(),
        );
        let manager = Arc::new(ArcSwapOption::from_pointee(manager));
        let sources = MetricSources {
            proxy: Default::default(),
            node_id: "n".into(),
            cluster_id: "c".into(),
            network: Arc::default(),
            registry,
            manager,
            credentials: None,
        };
        test(&store, sources).await;
        tree.stop().await;
    });
}

async fn fill(store: &Store) {
    let written = store.transact(|head| {
        for (id, state) in [("a", State::Ready), ("b", State::Ready), ("c", State::Down)] {
            let status = wire::NodeStatus { state: state.into(), ..wire::NodeStatus::default() };
            let node = wire::Node { id: id.into(), status: Some(status), ..Default::default() };
            head.create(Node::from(node))?;
        }
        let annotations = wire::Annotations { name: "web".into(), ..Default::default() };
        let spec = wire::ServiceSpec { annotations: Some(annotations), ..Default::default() };
        let service = wire::Service { id: "s".into(), spec: Some(spec), ..Default::default() };
        head.create(Service::from(service))?;
        for number in 0..10 {
            let state = if number < 7 { TaskState::RUNNING } else { TaskState::REJECTED };
            let status = TaskStatus { state, ..TaskStatus::default() };
            let id = format!("t{number}").as_str().into();
            head.create(Task { id, status, ..Task::default() })?;
        }
        Ok::<_, store::Error>(())
    });
    written.await.expect("written");
}

#[test]
fn everything_in_a_view_is_counted() {
    with_manager(true, async |store, _| {
        assert_eq!(ObjectCounts::of(&View::default()).tasks, BTreeMap::new());
        fill(store).await;
        let view = store.view();
        let counts = ObjectCounts::of(&view);
        assert_eq!(counts.index, view.index());
        assert_eq!(counts.tasks, [(TaskState::RUNNING, 7), (TaskState::REJECTED, 3)].into());
        assert_eq!(counts.nodes, [(State::Ready, 2), (State::Down, 1)].into());
        let of = |kind| counts.objects[&kind];
        assert_eq!([Kind::Task, Kind::Node, Kind::Service, Kind::Secret].map(of), [10, 3, 1, 0]);
    });
}

#[test]
fn series_of_objects_are_bounded() {
    let mut counts = counts();
    let service = |number: usize| protocol::swarm::ServiceSummary {
        name: number.to_string(),
        ..Default::default()
    };
    counts.summary.services = (0..OBJECTS_MAX + 7).map(service).collect();
    let manager = Some(ManagerMetrics { counts: Some(counts.into()), ..Default::default() });
    let page = exposition::text(&NodeMetrics { manager, ..moment() });

    let series_per_service = 6;
    assert_eq!(page.matches("\nswarm_service_").count(), series_per_service * OBJECTS_MAX);
    Read::of(&page).check(r#"swarm_metrics_omitted_objects{kind="service"}"#, 7.0);
}

#[test]
fn manager_whose_raft_hangs_is_unresponsive_once_it_has_read_its_log() {
    for (answers, raft_id, expected) in [
        (true, 1, NodeHealth::Ready),
        (false, 0, NodeHealth::NotReady("this manager is reading its log")),
        (false, 1, NodeHealth::Unresponsive("raft does not respond")),
    ] {
        with_manager(answers, async |_, sources| {
            let manager = sources.manager.load_full().expect("a manager");
            manager.dispatcher.raft_group().set_for_test(raft_id, None, Vec::new());
            assert_eq!(sources.health().await, expected);
            tokio::time::sleep(super::RECOVERY_TIMEOUT).await;
            assert_eq!(matches!(sources.health().await, NodeHealth::Unresponsive(_)), !answers);
        });
    }
}

#[test]
fn unchanged_view_is_not_counted_again() {
    with_manager(true, async |store, _| {
        let counter = Counter::default();
        let first = counter.count(store).await.expect("counted");
        let again = counter.count(store).await.expect("counted");
        assert!(Arc::ptr_eq(&first, &again), "nothing has changed");
        fill(store).await;
        let last = counter.count(store).await.expect("counted");
        assert_eq!(*last, ObjectCounts::of(&store.view()));
    });
}

#[test]
fn a_page_of_a_manager_has_every_part() {
    with_manager(true, async |store, sources| {
        fill(store).await;
        let read = Read::of(&sources.page().await);
        read.check("swarm_raft_term", 3.0);
        read.check(r#"swarm_manager_tasks_total{state="running"}"#, 7.0);
        read.check("swarm_dispatcher_sessions", 0.0);
        read.check(r#"swarm_actor_restarts_total{actor="test/store"}"#, 0.0);
        sources.manager.store(None);
        let read = Read::of(&sources.page().await);
        read.check("swarm_node_manager", 0.0);
    });
}

#[test]
fn hanging_raft_does_not_delay_the_page() {
    with_manager(false, async |_, sources| {
        let begun = Instant::now();
        let read = Read::of(&sources.page().await);
        assert!(begun.elapsed() < Duration::from_secs(2), "{:?}", begun.elapsed());
        assert!(!read.has_any("swarm_raft_term") && read.has_any("swarm_manager_tasks_total"));
        read.check(r#"swarm_actor_mailbox_depth{actor="test/raft-status"}"#, 0.0);
    });
}

#[test]
fn condition_of_a_node_has_a_series() {
    let mut counts = counts();
    counts.summary.nodes.push(protocol::swarm::NodeSummary {
        id: "n".into(),
        name: "w1".into(),
        condition_messages: [("engine_hung".to_owned(), String::new())].into(),
        ..Default::default()
    });
    let manager = Some(ManagerMetrics { counts: Some(counts.into()), ..Default::default() });

    let read = Read::of(&exposition::text(&NodeMetrics { manager, ..moment() }));
    read.check(r#"swarm_node_condition{node="w1",node_id="n",condition="engine_hung"}"#, 1.0);
}
