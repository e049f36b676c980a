//! Tests of the exec broker: its decisions as tables, then the actor with agents and clients.

use actors_runtime::{
    environment::testing::environment,
    supervision::{ActorRegistry, RestartBudget, Tree},
};
use actors_state::store::{Transaction, View, testing};
use futures_util::{FutureExt, StreamExt, stream};
use prost_types::Timestamp;
use protocol::{
    objects::{Cluster, Node, Object, Task, TaskState, TaskStatus},
    swarm::{exec_input::Input, exec_output::Output},
    wire::{self, node_status::State},
};
use tokio::{task::LocalSet, time::Instant};

use super::{logic::ATTACH_TIMEOUT, *};
use crate::node_calls::NodeCalls;

fn node(id: &str, state: State, engine: Option<wire::EngineDescription>) -> Object {
    let status = Some(wire::NodeStatus { state: state.into(), ..Default::default() });
    let hostname = format!("host-{id}");
    let description = Some(wire::NodeDescription { hostname, engine, ..Default::default() });
    Node::from(wire::Node { id: id.to_owned(), status, description, ..Default::default() }).into()
}

fn task(id: &str, node: &str, state: TaskState) -> Object {
    let status = TaskStatus { state, ..TaskStatus::default() };
    Task { id: id.into(), node_id: node.into(), status, ..Task::default() }.into()
}

fn cluster(exec: Option<bool>) -> Cluster {
    let annotations = Some(wire::Annotations { name: "default".into(), ..Default::default() });
    let spec = Some(wire::ClusterSpec { annotations, exec, ..Default::default() });
    wire::Cluster { id: "c".to_owned(), spec, ..Default::default() }.into()
}

fn view(cluster: Option<Cluster>) -> View {
    let mut transaction = Transaction::begin(&View::default());
    let objects = [
        node("n1", State::Ready, None),
        node("n2", State::Unknown, None),
        node("down", State::Down, None),
        node("engine", State::Ready, Some(wire::EngineDescription::default())),
        task("a", "n1", TaskState::RUNNING),
        task("b", "n2", TaskState::RUNNING),
        task("ended", "n1", TaskState::FAILED),
        task("lost", "down", TaskState::RUNNING),
        task("foreign", "engine", TaskState::RUNNING),
        task("orphan", "removed", TaskState::RUNNING),
    ];
    for object in objects.into_iter().chain(cluster.map(Object::from)) {
        transaction.create(object).unwrap();
    }
    transaction.seal(1, Timestamp::default()).view
}

fn start(task: &str, command: &[&str]) -> ExecStart {
    let command = command.iter().map(|word| (*word).to_owned()).collect();
    ExecStart { task_id: task.to_owned(), command, ..ExecStart::default() }
}

#[test]
fn commands_run_only_in_running_tasks_on_nodes_that_can_run_them() {
    let long = "x".repeat(70_000);
    for (start, expected) in [
        (start("a", &["sh", ""]), Ok("n1")),
        (start("b", &["sh"]), Ok("n2")),
        (start("a", &[]), Err(Error::NoCommand)),
        (start("a", &[""]), Err(Error::NoCommand)),
        (start("", &["sh"]), Err(Error::NoCommand)),
        (start("a", &["sh", "a\0b"]), Err(Error::NulCharacter)),
        (start("a", &[&long]), Err(Error::CommandTooLarge(70_007))),
        (start("z", &["sh"]), Err(Error::UnknownTask("z".into()))),
        (start("ended", &["sh"]), Err(Error::NotRunning("ended".into(), TaskState::FAILED))),
        (start("lost", &["sh"]), Err(Error::NodeDown("host-down".into()))),
        (start("orphan", &["sh"]), Err(Error::NodeDown("removed".into()))),
        (start("foreign", &["sh"]), Err(Error::EngineNode("host-engine".into()))),
    ] {
        assert_eq!(logic::node_of(&view(None), &start), expected.map(NodeId::from));
    }
    for (exec, is_on) in [(None, true), (Some(true), true), (Some(false), false)] {
        let refused = logic::node_of(&view(Some(cluster(exec))), &start("a", &["sh"])).err();
        assert_eq!(refused, (!is_on).then_some(Error::SwitchedOff));
    }
}

#[test]
fn sessions_end_without_their_node() {
    for (node, waited, expected) in [
        ("n1", None, Ok(())),
        ("n1", Some(ATTACH_TIMEOUT / 2), Ok(())),
        ("n1", Some(ATTACH_TIMEOUT), Err(Error::NoAnswer("host-n1".into()))),
        ("down", None, Err(Error::NodeDown("host-down".into()))),
    ] {
        assert_eq!(logic::check_session(&view(None), &node.into(), waited), expected);
    }
}

type Client = BoxStream<'static, Result<ExecOutput, Error>>;
type Agent = BoxStream<'static, ExecInput>;

struct Rig {
    tree: Tree,
    store: Store,
    broker: ExecBrokerHandle,
    nodes: NodeCalls,
}

fn run(test: impl AsyncFnOnce(&Rig)) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    LocalSet::new().block_on(&runtime.expect("a runtime"), async {
        let budget = RestartBudget { restarts: 5, window: Duration::from_secs(60) };
        let tree = Tree::root("test", budget, ActorRegistry::default(), |_| {});
        let store = testing::start(&tree, view(None));
        testing::wait_for_leader(&store).await;
        let (of, broker) = (store.clone(), ExecBrokerHandle::default());
        broker.attach(tree.child_with_address("exec-broker", move |incarnation, own| {
            ExecBroker::new(of.clone(), environment(), incarnation, own)
        }));
        test(&Rig { tree, store, nodes: broker.node_calls(), broker }).await;
    });
}

impl Rig {
    /// Runs a command in the task on `n1`, and sends it one message of input.
    async fn client(&self) -> Result<Client, Error> {
        let inputs = [Input::Start(start("a", &["cat"])), Input::Stdin("in".into())];
        let inputs = stream::iter(inputs.map(ExecInput::from)).chain(stream::pending());
        self.broker.run("m1".into(), inputs.boxed()).await
    }

    /// The first session that waits for `n1`.
    async fn offered(&self) -> String {
        let mut offers = self.broker.listen("n1".into()).await.unwrap();
        offers.next().await.unwrap().unwrap().session_id
    }

    /// Attaches a node. Its call ends at a `None` among `outputs`.
    async fn attach(
        &self,
        node: &str,
        id: &str,
        outputs: Vec<Option<Output>>,
    ) -> Result<Agent, Error> {
        let outputs = [Some(Output::SessionId(id.to_owned()))].into_iter().chain(outputs);
        let outputs = stream::iter(outputs).chain(stream::pending());
        let outputs = outputs.scan((), |(), output| async move { output.map(ExecOutput::from) });
        self.broker.attach_agent(node.into(), outputs.boxed()).await
    }

    /// Opens a session whose agent has received both messages of the client.
    async fn session(&self, outputs: Vec<Option<Output>>) -> (Client, Agent) {
        let client = self.client().await.unwrap();
        let mut agent = self.attach("n1", &self.offered().await, outputs).await.unwrap();
        assert_eq!(agent.next().await, Some(Input::Start(start("a", &["cat"])).into()));
        assert_eq!(agent.next().await, Some(Input::Stdin("in".into()).into()));
        assert_eq!(agent.next().now_or_never(), None, "the session is open");
        (client, agent)
    }
}

#[test]
fn session_ends_with_the_exit_code() {
    run(async |rig| {
        let outputs = [Output::Stdout("out".into()), Output::ExitCode(3)];
        let (client, mut agent) = rig.session(outputs.clone().map(Some).into()).await;
        assert_eq!(client.collect::<Vec<_>>().await, outputs.map(|output| Ok(output.into())));
        assert_eq!(agent.next().await, None);
    });
}

#[test]
fn only_the_node_of_the_task_attaches_and_only_once() {
    run(async |rig| {
        let mut own = rig.broker.listen("n1".into()).await.unwrap();
        let mut other = rig.broker.listen("n2".into()).await.unwrap();
        let _client = rig.client().await.unwrap();
        let id = own.next().await.unwrap().unwrap().session_id;
        assert_eq!(other.next().now_or_never(), None);
        for (node, id, is_accepted) in
            [("n2", &*id, false), ("n1", "other", false), ("n1", &id, true), ("n1", &id, false)]
        {
            let refused = rig.attach(node, id, Vec::new()).await.err();
            assert_eq!(refused, (!is_accepted).then_some(Error::UnknownSession), "{node} {id}");
        }
    });
}

#[test]
fn each_side_learns_that_the_other_is_gone() {
    run(async |rig| {
        let (client, mut agent) = rig.session(Vec::new()).await;
        drop(client);
        assert_eq!(agent.next().await, None);
        let (client, _agent) = rig.session(vec![None]).await;
        assert_eq!(client.collect::<Vec<_>>().await, [Err(Error::AgentLost)]);
    });
}

#[test]
fn node_that_does_not_attach_is_an_error() {
    run(async |rig| {
        let (begun, mut client) = (Instant::now(), rig.client().await.unwrap());
        let id = rig.offered().await;
        assert_eq!(client.next().await, Some(Err(Error::NoAnswer("host-n1".into()))));
        assert!(begun.elapsed() >= ATTACH_TIMEOUT);
        assert_eq!(rig.attach("n1", &id, Vec::new()).await.err(), Some(Error::UnknownSession));
    });
}

#[test]
fn switching_exec_off_ends_sessions_even_if_their_client_reads_nothing() {
    run(async |rig| {
        let (mut client, mut agent) = rig.session(Vec::new()).await;
        rig.store.transact(|transaction| transaction.create(cluster(Some(false)))).await.unwrap();
        assert_eq!(agent.next().await, None);
        assert_eq!(client.next().await, Some(Err(Error::SwitchedOff)));
    });
}

#[test]
fn sessions_end_with_the_broker() {
    run(async |rig| {
        let (mut client, mut agent) = rig.session(Vec::new()).await;
        rig.tree.stop().await;
        assert_eq!(client.next().await, Some(Err(Error::Stopped)));
        assert_eq!(agent.next().await, None);
        assert_eq!(rig.client().await.err(), Some(Error::Stopped));
    });
}

#[test]
fn number_of_sessions_is_limited() {
    run(async |rig| {
        let mut clients = Vec::new();
        for _ in 0..SESSIONS_MAX {
            clients.push(rig.client().await.unwrap());
        }
        assert_eq!(rig.client().await.err(), Some(Error::TooManySessions));
        clients.pop();
        assert!(rig.client().await.is_ok());
    });
}

#[test]
fn nodes_that_cannot_list_their_volumes_cost_one_warning_each() {
    run(async |rig| {
        // The switch is only for commands.
        rig.store.transact(|tx| tx.create(cluster(Some(false)))).await.unwrap();
        let view = rig.store.view();
        let answered = async {
            let id = rig.offered().await;
            tokio::time::sleep(2 * CHECK_INTERVAL).await;
            let claimed =
                protocol::swarm::LocalVolume { node_id: "n2".into(), ..Default::default() };
            let outputs = vec![Some(Output::Volume(claimed)), Some(Output::ExitCode(0))];
            rig.attach("n1", &id, outputs).await.map(drop)
        };
        let listed = rig.nodes.list_volumes(&view, Default::default());
        let (listed, answered) = tokio::join!(biased; listed, answered);
        assert_eq!(answered, Ok(()));
        let listed = listed.unwrap();
        assert_eq!(listed.volumes.iter().map(|one| &*one.node_id).collect::<Vec<_>>(), ["n1"]);
        let warnings = [
            "host-down: it is down",
            "host-engine: it is a Docker engine, use `docker volume` there",
            "host-n2: it did not answer: it has no connection to the leader",
        ];
        assert_eq!(
            listed.warnings,
            warnings.map(|why| format!("cannot list volumes of node {why}"))
        );
    });
}

fn of_n1() -> protocol::swarm::ListLocalVolumesRequest {
    protocol::swarm::ListLocalVolumesRequest { node_id: "n1".into(), ..Default::default() }
}

#[test]
fn questions_share_a_limit_apart_from_that_of_commands() {
    run(async |rig| {
        let view = rig.store.view();
        let mut clients = vec![rig.client().await.unwrap()];
        let listings = (0..=QUESTIONS_MAX).map(|_| rig.nodes.list_volumes(&view, of_n1()));
        let commands = async {
            tokio::time::sleep(CHECK_INTERVAL).await;
            while let Ok(client) = rig.client().await {
                clients.push(client);
            }
            assert_eq!(clients.len(), SESSIONS_MAX);
            let offers = rig.broker.listen("n1".into()).await.unwrap();
            let offers = offers.take_until(tokio::time::sleep(CHECK_INTERVAL));
            assert_eq!(offers.count().await, SESSIONS_MAX + QUESTIONS_MAX);
        };
        let (listed, ()) = tokio::join!(biased; futures_util::future::join_all(listings), commands);
        assert!(
            listed.iter().all(|listed| listed.as_ref().is_ok_and(|one| one.warnings.len() == 1))
        );
    });
}

#[test]
fn listing_is_limited_in_time_and_size() {
    for (volumes_max, expected, reason) in [
        (9, 3, "its answer was not complete after 20s"),
        (2, 2, "the listing is full with 2, use --node"),
    ] {
        run(async |rig| {
            let view = rig.store.view();
            let outputs = vec![Some(Output::Volume(Default::default())); 3];
            let answered = async { rig.attach("n1", &rig.offered().await, outputs).await };
            let listed = rig.nodes.list_at_most(&view, of_n1(), volumes_max);
            let (listed, _agent) = tokio::join!(biased; listed, answered);
            let listed = listed.unwrap();
            assert_eq!(listed.volumes.len(), expected);
            assert_eq!(listed.warnings, [format!("cannot list volumes of node host-n1: {reason}")]);
        });
    }
}

#[test]
fn refused_lease_does_not_renew_the_lease_with_its_id() {
    run(async |rig| {
        let _stalled = rig.broker.lease("transfer".into()).unwrap();
        tokio::time::sleep(STALL_TIMEOUT).await;

        assert!(rig.broker.lease("transfer".into()).is_none());
        assert!(!rig.broker.has_lease("transfer"));
    });
}
