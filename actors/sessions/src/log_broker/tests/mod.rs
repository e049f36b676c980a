//! Tests of the log broker: its decisions as tables, then the actor with agents and clients.

mod warnings;

use std::pin::pin;

use actors_runtime::{
    environment::testing::{BEGINNING, environment},
    supervision::{
        ActorRegistry, RestartBudget, Tree,
        testing::{PanicPoint, schedule_panic},
    },
};
use actors_state::store::{Transaction, View, testing};
use futures_util::{
    StreamExt,
    future::join,
    stream::{self, BoxStream},
};
use prost_types::Timestamp;
use protocol::{
    id::TaskId,
    objects::{Node, Object, Task, TaskState, TaskStatus},
    wire::{
        LogContext, LogMessage, LogSelector, LogSubscriptionOptions, PublishLogsMessage,
        SubscribeLogsMessage, SubscribeLogsRequest, SubscriptionMessage, node_status::State,
    },
};
use tokio::{
    task::LocalSet,
    time::{sleep, timeout},
};

use super::{logic::ReceivedLines, subscription::READ_TIMEOUT, *};

const SECOND: Duration = Duration::from_secs(1);
const NOW: Timestamp = Timestamp { seconds: 1_000, nanos: 0 };

/// The service whose logs are read.
const SERVICE: &str = "web";

fn node(id: &str, state: State) -> Object {
    let status = wire::NodeStatus { state: state.into(), ..wire::NodeStatus::default() };
    let node = wire::Node { id: id.to_owned(), status: Some(status), ..wire::Node::default() };
    Node::from(node).into()
}

fn task(id: &str, node: &str, state: TaskState) -> Object {
    let status = TaskStatus { state, ..TaskStatus::default() };
    let (id, service_id, node_id) = (id.into(), SERVICE.into(), node.into());
    Task { id, service_id, node_id, status, ..Task::default() }.into()
}

fn with(objects: impl IntoIterator<Item = Object>) -> View {
    let mut transaction = Transaction::begin(&View::default());
    for object in objects {
        transaction.create(object).unwrap();
    }
    transaction.seal(1, NOW).view
}

/// Two nodes, each with a task of the service.
fn two_nodes() -> View {
    with([
        node("n1", State::Ready),
        node("n2", State::Ready),
        task("a", "n1", TaskState::RUNNING),
        task("b", "n2", TaskState::RUNNING),
    ])
}

fn request(options: LogSubscriptionOptions) -> SubscribeLogsRequest {
    let selector = LogSelector { service_ids: vec![SERVICE.to_owned()], ..Default::default() };
    SubscribeLogsRequest { selector: Some(selector), options: Some(options) }
}

fn following() -> LogSubscriptionOptions {
    LogSubscriptionOptions { follow: true, ..Default::default() }
}

fn line(node: &str, task: &str, seconds: i64, text: &str) -> LogMessage {
    let (node_id, task_id) = (node.to_owned(), task.to_owned());
    LogMessage {
        context: Some(LogContext { node_id, task_id, ..LogContext::default() }),
        timestamp: Some(Timestamp { seconds, nanos: 0 }),
        data: text.to_owned().into(),
        ..LogMessage::default()
    }
}

#[test]
fn only_requests_that_select_something_are_accepted() {
    let ids = |count| vec!["x".repeat(25); count];
    let selects = |selector| SubscribeLogsRequest { selector, options: None };
    let nodes = |count| LogSelector { node_ids: ids(count), ..LogSelector::default() };
    for (selector, expected) in [
        (None, Some("log selector must be provided")),
        (Some(LogSelector::default()), Some("log selector must not be empty")),
        (Some(LogSelector { task_ids: ids(1), ..LogSelector::default() }), None),
        (Some(nodes(2_000)), None),
        (Some(nodes(3_000)), Some("log request too large: 81004 bytes, limit 65536")),
    ] {
        let refused = Selection::new(selects(selector)).err().map(|error| error.to_string());
        assert_eq!(refused.as_deref(), expected);
    }
}

#[test]
fn nodes_are_asked_for_the_tasks_that_can_have_lines() {
    let view = with([
        task("running", "n1", TaskState::RUNNING),
        task("ended", "n2", TaskState::FAILED),
        task("starting", "n3", TaskState::STARTING),
        task("pending", "", TaskState::PENDING),
    ]);
    let ids = |ids: &[&str]| ids.iter().map(|id| (*id).to_owned()).collect::<Vec<_>>();
    let select = |selector, options| {
        let request = SubscribeLogsRequest { selector: Some(selector), options: Some(options) };
        let (nodes, tasks) = Selection::new(request).unwrap().nodes(&view);
        let nodes = nodes.iter().map(NodeId::to_string);
        nodes.chain(tasks.iter().map(TaskId::to_string)).collect::<Vec<_>>()
    };
    let once = LogSubscriptionOptions::default;
    let service = || LogSelector { service_ids: ids(&[SERVICE]), ..LogSelector::default() };
    assert_eq!(select(service(), once()), ["n1", "n2", "n3"]);
    assert_eq!(select(service(), following()), ["n1", "n2", "n3", "pending"]);
    let by_id = LogSelector {
        task_ids: ids(&["starting", "pending", "unknown"]),
        node_ids: ids(&["n9"]),
        ..LogSelector::default()
    };
    assert_eq!(select(by_id, once()), ["n3", "n9", "pending"]);
}

#[test]
fn only_new_lines_of_a_repeated_log_are_received() {
    let mut received = ReceivedLines::default();
    let mut add = |call, task, seconds| received.add(call, &line("n", task, seconds, ""));
    assert!([1, 2, 2].into_iter().all(|seconds| add(1, "a", seconds)));
    assert!(add(1, "b", 5), "another task");
    let repeated: Vec<_> = [1, 2, 2, 2, 3].into_iter().map(|at| add(2, "a", at)).collect();
    assert_eq!(repeated, [false, false, false, true, true]);
    assert!(add(2, "a", 1), "a clock was set back");
}

#[test]
fn errors_have_the_texts_that_clients_and_agents_expect() {
    let (expected, received) = ("n1".to_owned(), "n2".to_owned());
    for (error, text) in [
        (
            Error::Incomplete("node n1 is not available".into()),
            "warning: incomplete log stream. some logs could not be retrieved for the following \
             reasons: node n1 is not available",
        ),
        (Error::NoSubscriptionId, "missing subscription ID"),
        (Error::UnknownSubscription, "unknown subscription ID"),
        (Error::OtherSubscription, "different subscription IDs in the same session"),
        (Error::ForeignNode { expected, received }, "invalid NodeID: expected=n1;received=n2"),
        (Error::Stopped, "broker is not running"),
    ] {
        assert_eq!(error.to_string(), text);
    }
}

type Agent = BoxStream<'static, Result<SubscriptionMessage, Error>>;
type Client = BoxStream<'static, Result<SubscribeLogsMessage, Error>>;

struct Rig {
    store: Store,
    broker: LogBrokerHandle,
}

fn run(view: View, test: impl AsyncFnOnce(Rig)) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    LocalSet::new().block_on(&runtime.expect("a runtime"), async {
        let budget = RestartBudget { restarts: 5, window: Duration::from_secs(60) };
        let tree = Tree::root("test", budget, ActorRegistry::default(), |_| {});
        let store = testing::start(&tree, view);
        testing::wait_for_leader(&store).await;
        let (of, broker) = (store.clone(), LogBrokerHandle::default());
        broker.attach(tree.child_with_address("log-broker", move |incarnation, own| {
            LogBroker::new(of.clone(), environment(), incarnation, own)
        }));
        test(Rig { store, broker }).await;
        tree.stop().await;
    });
}

impl Rig {
    async fn agent(&self, node: &str) -> Agent {
        self.broker.listen(node.into()).await.expect("the broker runs")
    }

    async fn client(&self, options: LogSubscriptionOptions) -> Client {
        self.broker.subscribe(request(options), None).await.expect("a good request")
    }

    /// Sends lines in one call, a message for each. The call ends as `end` says.
    async fn publish(
        &self,
        node: &str,
        asked: &SubscriptionMessage,
        lines: Vec<LogMessage>,
        end: Result<(), Error>,
    ) -> Result<(), Error> {
        let messages = lines.into_iter().map(|line| Ok(message(&asked.id, line)));
        let messages = messages.chain(end.err().map(Err)).collect::<Vec<_>>();
        self.broker.publish(node.into(), stream::iter(messages)).await
    }
}

fn message(subscription_id: &str, line: LogMessage) -> PublishLogsMessage {
    let subscription_id = subscription_id.to_owned();
    PublishLogsMessage { subscription_id, messages: vec![line], ..Default::default() }
}

fn interrupted() -> Result<(), Error> {
    Err(Error::Interrupted("connection reset".to_owned()))
}

/// The next message for an agent.
async fn asked(agent: &mut Agent) -> SubscriptionMessage {
    agent.next().await.expect("it is open").expect("the broker runs")
}

/// The texts of the next `count` lines, or of all lines until the end.
async fn texts(client: &mut Client, count: usize) -> Vec<String> {
    let messages = client.take(count).map(|message| message.expect("no error").messages);
    let lines = messages.collect::<Vec<_>>().await.concat();
    lines.into_iter().map(|line| String::from_utf8(line.data.into()).unwrap()).collect()
}

#[test]
fn logs_end_when_all_nodes_have_sent_their_lines() {
    run(two_nodes(), async |rig| {
        let (mut first, mut second) = (rig.agent("n1").await, rig.agent("n2").await);
        let mut client = rig.client(LogSubscriptionOptions::default()).await;
        let to_first = asked(&mut first).await;
        let lines = vec![line("n1", "a", 1, "a1"), line("n1", "a", 2, "a2")];
        rig.publish("n1", &to_first, lines, Ok(())).await.expect("taken");
        let to_second = asked(&mut second).await;
        let lines = vec![line("n2", "b", 1, "b1")];
        rig.publish("n2", &to_second, lines, Ok(())).await.expect("taken");
        assert_eq!(texts(&mut client, usize::MAX).await, ["a1", "a2", "b1"]);
        for (agent, earlier) in [(&mut first, to_first), (&mut second, to_second)] {
            assert_eq!(asked(agent).await, SubscriptionMessage { close: true, ..earlier });
        }
    });
}

#[test]
fn missing_nodes_cost_their_own_lines_and_one_warning() {
    let view = with([
        node("n1", State::Ready),
        node("n2", State::Ready),
        node("n3", State::Down),
        task("a", "n1", TaskState::RUNNING),
        task("b", "n2", TaskState::RUNNING),
        task("c", "n3", TaskState::ORPHANED),
        task("d", "", TaskState::REJECTED),
    ]);
    run(view, async |rig| {
        let mut agent = rig.agent("n1").await;
        let mut client = rig.client(LogSubscriptionOptions::default()).await;
        let asked = asked(&mut agent).await;
        rig.publish("n1", &asked, vec![line("n1", "a", 1, "a1")], Ok(())).await.expect("taken");
        assert_eq!(texts(&mut client, 1).await, ["a1"]);
        let reasons = "node n2 is not available, node n3 is not available, \
                       task d has not been scheduled";
        let end = timeout(20 * SECOND, client.next()).await.expect("it ends");
        assert_eq!(end, Some(Err(Error::Incomplete(reasons.to_owned()))));
        assert_eq!(client.next().await, None);
    });
}

#[test]
fn node_that_reconnects_repeats_no_line() {
    for options in [LogSubscriptionOptions::default(), following()] {
        run(with([node("n1", State::Ready), task("a", "n1", TaskState::RUNNING)]), async |rig| {
            let mut agent = rig.agent("n1").await;
            let mut client = rig.client(options.clone()).await;
            let first = asked(&mut agent).await;
            let lines = vec![line("n1", "a", 1, "1"), line("n1", "a", 2, "2")];
            let sent = rig.publish("n1", &first, lines.clone(), interrupted()).await;
            assert_eq!(sent, interrupted());
            drop(agent);
            sleep(5 * SECOND).await;

            let mut agent = rig.agent("n1").await;
            let closed = asked(&mut agent).await;
            assert_eq!((closed.close, &closed.id), (true, &first.id));
            let again = asked(&mut agent).await;
            assert_ne!(again.id, first.id, "an agent ignores an ID that it knows");
            let lines = [lines, vec![line("n1", "a", 2, "3")]].concat();
            rig.publish("n1", &again, lines, Ok(())).await.expect("taken");
            assert_eq!(texts(&mut client, 3).await, ["1", "2", "3"]);
        });
    }
}

#[test]
fn node_that_disconnects_for_good_costs_a_warning() {
    run(with([node("n1", State::Ready), task("a", "n1", TaskState::RUNNING)]), async |rig| {
        let agent = rig.agent("n1").await;
        let mut client = rig.client(LogSubscriptionOptions::default()).await;
        drop(agent);
        let reason = "node n1 disconnected unexpectedly".to_owned();
        assert_eq!(client.next().await, Some(Err(Error::Incomplete(reason))));
    });
}

#[test]
fn followed_logs_include_tasks_that_start_later() {
    run(with([node("n1", State::Ready), node("n2", State::Ready)]), async |rig| {
        let (mut first, mut second) = (rig.agent("n1").await, rig.agent("n2").await);
        let mut client = rig.client(LogSubscriptionOptions { tail: -11, ..following() }).await;
        let is_all = |asked: &SubscriptionMessage| {
            let options = asked.options.as_ref().expect("every request has options");
            options.tail == 0 && options.since.is_some()
        };
        for (agent, node, id) in [(&mut first, "n1", "a"), (&mut second, "n2", "b")] {
            let new = task(id, node, TaskState::ASSIGNED);
            rig.store.transact(|transaction| transaction.create(new)).await.expect("written");
            let asked = asked(agent).await;
            assert!(is_all(&asked), "the task may have written many lines already");
            let sent = rig.publish(node, &asked, vec![line(node, id, 1, id)], interrupted()).await;
            assert_eq!(sent, interrupted());
            assert_eq!(texts(&mut client, 1).await, [id]);
        }
        let mut again = rig.agent("n1").await;
        assert!(asked(&mut again).await.close);
        assert!(is_all(&asked(&mut again).await));
        assert_eq!(first.next().await, Some(Err(Error::Stopped)), "a node has one connection");
    });
}

#[test]
fn node_that_is_away_at_first_loses_no_followed_line() {
    run(two_nodes(), async |rig| {
        let mut first = rig.agent("n1").await;
        let options = LogSubscriptionOptions { tail: -1, ..following() };
        let _client = rig.client(options.clone()).await;
        assert_eq!(asked(&mut first).await.options, Some(options));
        sleep(5 * SECOND).await;
        let mut second = rig.agent("n2").await;
        let options = asked(&mut second).await.options.expect("every request has options");
        let since = options.since.map(|since| since.seconds);
        assert_eq!((options.tail, since), (0, Some(BEGINNING)), "all lines since the beginning");
    });
}

#[test]
fn node_that_reconnects_sends_only_its_latest_lines_again() {
    run(with([node("n1", State::Ready), task("a", "n1", TaskState::RUNNING)]), async |rig| {
        let mut agent = rig.agent("n1").await;
        let mut client = rig.client(following()).await;
        let id = asked(&mut agent).await.id;
        // An hour with a line every 20 seconds, after old ones.
        let end = BEGINNING + 3600;
        let times = [1, 2].into_iter().chain((BEGINNING + 20..=end).step_by(20));
        let lines = stream::iter(times).then(|seconds| {
            let line = message(&id, line("n1", "a", seconds, ""));
            async move {
                sleep(Duration::from_secs(if seconds > 2 { 20 } else { 0 })).await;
                Ok(line)
            }
        });
        let interruption = interrupted().map(|()| PublishLogsMessage::default());
        let lines = lines.chain(stream::iter([interruption]));
        let sending = rig.broker.publish("n1".into(), lines);
        let (sent, read) = join(sending, texts(&mut client, 182)).await;
        assert_eq!((sent, read.len()), (interrupted(), 182));
        let mut agent = rig.agent("n1").await;
        assert!(asked(&mut agent).await.close);
        let options = asked(&mut agent).await.options.expect("every request has options");
        let since = options.since.expect("not all lines").seconds;
        assert!((end - 180..=end - 60).contains(&since), "{} seconds ago", end - since);
    });
}

#[test]
fn client_that_reads_nothing_is_given_up() {
    run(with([node("n1", State::Ready), task("a", "n1", TaskState::RUNNING)]), async |rig| {
        let mut agent = rig.agent("n1").await;
        let mut client = rig.client(following()).await;
        let first = asked(&mut agent).await;
        let text = "x".repeat(100 << 10);
        let lines = (1..=20).map(|at| line("n1", "a", at, &text)).collect();
        let mut sending = pin!(rig.publish("n1", &first, lines, Ok(())));
        for _ in 0..3 {
            assert!(timeout(READ_TIMEOUT / 2, &mut sending).await.is_err(), "the buffer is full");
            assert_eq!(texts(&mut client, 1).await.len(), 1, "the client is slow");
        }
        let sent = timeout(2 * READ_TIMEOUT, sending).await.expect("nothing waits for ever");
        assert_eq!(sent, Err(Error::UnknownSubscription));
        assert!(asked(&mut agent).await.close);
        let rest: Vec<_> = client.collect().await;
        assert!(rest.len() > 1, "the client gets what it has not read");
        assert_eq!(rest.last(), Some(&Err(Error::Unread)));
    });
}

#[test]
fn slow_client_slows_down_its_agents() {
    run(with([node("n1", State::Ready), task("a", "n1", TaskState::RUNNING)]), async |rig| {
        let mut agent = rig.agent("n1").await;
        let mut client = rig.client(LogSubscriptionOptions::default()).await;
        let asked = asked(&mut agent).await;
        let text = "x".repeat(100 << 10);
        let lines = (1..=20).map(|at| line("n1", "a", at, &text)).collect();
        let mut sending = pin!(rig.publish("n1", &asked, lines, Ok(())));
        assert!(timeout(60 * SECOND, &mut sending).await.is_err(), "the buffer is full");
        let (sent, read) = join(sending, texts(&mut client, usize::MAX)).await;
        assert_eq!((sent, read.len()), (Ok(()), 20));
    });
}

#[test]
fn number_of_subscriptions_is_limited() {
    run(View::default(), async |rig| {
        let mut clients = Vec::new();
        for _ in 0..SUBSCRIPTIONS_MAX {
            clients.push(rig.client(following()).await);
        }
        let refused = rig.broker.subscribe(request(following()), None).await.err();
        assert_eq!(refused, Some(Error::TooManySubscriptions));
        drop(clients);
        sleep(2 * CHECK_INTERVAL).await;
        drop(rig.client(following()).await);
    });
}

#[test]
fn agent_can_send_only_the_lines_that_it_was_asked_for() {
    run(two_nodes(), async |rig| {
        let mut agent = rig.agent("n1").await;
        let _client = rig.client(following()).await;
        let id = asked(&mut agent).await.id;
        let from = |node| line(node, "a", 1, "");
        let foreign = Error::ForeignNode { expected: "n1".to_owned(), received: "n2".to_owned() };
        for (node, messages, error) in [
            ("n1", vec![message("", from("n1"))], Error::NoSubscriptionId),
            ("n1", vec![message("x.1", from("n1"))], Error::UnknownSubscription),
            ("n2", vec![message(&id, from("n2"))], Error::UnknownSubscription),
            ("n1", vec![message(&id, from("n2"))], foreign),
            (
                "n1",
                vec![message(&id, from("n1")), message("x.1", from("n1"))],
                Error::OtherSubscription,
            ),
        ] {
            let messages = stream::iter(messages.into_iter().map(Ok));
            assert_eq!(rig.broker.publish(node.into(), messages).await, Err(error));
        }
    });
}

#[test]
fn broker_that_fails_ends_all_streams() {
    run(two_nodes(), async |rig| {
        let (mut agent, mut client) = (rig.agent("n1").await, rig.client(following()).await);
        asked(&mut agent).await;
        // The store sends its first event.
        sleep(SECOND).await;
        schedule_panic("test/log-broker", PanicPoint::BeforeHandling);
        assert_eq!(rig.broker.listen("n2".into()).await.err(), Some(Error::Stopped));
        assert_eq!(agent.next().await, Some(Err(Error::Stopped)));
        assert_eq!(client.next().await, Some(Err(Error::Stopped)));
        drop(rig.agent("n1").await);
        drop(rig.client(following()).await);
    });
}

#[test]
fn cancelled_call_is_not_the_end_of_the_lines() {
    run(with([node("n1", State::Ready), task("a", "n1", TaskState::RUNNING)]), async |rig| {
        let mut agent = rig.agent("n1").await;
        let mut client = rig.client(LogSubscriptionOptions::default()).await;
        let subscription_id = asked(&mut agent).await.id;
        let first = PublishLogsMessage { subscription_id, ..Default::default() };
        let sent = rig.broker.publish("n1".into(), stream::iter([Ok(first)])).await;
        assert!(matches!(sent, Err(Error::Interrupted(_))), "{sent:?}");
        let reason = "node n1 disconnected unexpectedly".to_owned();
        assert_eq!(client.next().await, Some(Err(Error::Incomplete(reason))));
    });
}
