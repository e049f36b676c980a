//! Log lines over the socket. This node is also the agent that sends them.

use actors_sessions::log_broker;
use futures_util::stream;
use protocol::wire::{
    ListenSubscriptionsRequest, LogContext, LogMessage, LogSelector, LogSubscriptionOptions,
    PublishLogsMessage, SubscribeLogsRequest, log_broker_client::LogBrokerClient,
    logs_client::LogsClient,
};
use tokio::time::timeout;

use super::*;

/// Runs a test with a log broker, as on the leader.
fn run_leader(test: impl AsyncFnOnce(&mut World)) {
    let started = Cell::new(None);
    let start = |tree: &Tree| {
        let store = store::testing::start(tree, View::default());
        let of = store.clone();
        let broker = tree.child_with_address("log-broker", move |incarnation, own| {
            log_broker::LogBroker::new(of.clone(), environment(), incarnation, own)
        });
        started.set(Some(broker));
        store
    };
    run_on(start, async |world| {
        world.log_broker.attach(started.take().expect("it was started"));
        test(world).await;
    });
}

/// A request for the logs of this node.
fn request(follow: bool) -> SubscribeLogsRequest {
    let selector = LogSelector { node_ids: vec!["n1".to_owned()], ..LogSelector::default() };
    let options = LogSubscriptionOptions { follow, ..LogSubscriptionOptions::default() };
    SubscribeLogsRequest { selector: Some(selector), options: Some(options) }
}

fn message(subscription_id: &str, node: &str) -> PublishLogsMessage {
    let context = LogContext { node_id: node.to_owned(), ..LogContext::default() };
    let line = LogMessage { context: Some(context), data: "line".into(), ..LogMessage::default() };
    let subscription_id = subscription_id.to_owned();
    PublishLogsMessage { subscription_id, messages: vec![line], ..Default::default() }
}

#[test]
fn lines_of_an_agent_reach_the_client() {
    run_leader(async |world| {
        let mut agent = LogBrokerClient::new(world.channel.clone());
        let mut client = LogsClient::new(world.channel.clone());
        let asked = agent.listen_subscriptions(ListenSubscriptionsRequest {}).await;
        let mut asked = asked.expect("it is open").into_inner();
        let lines = client.subscribe_logs(request(false)).await;
        let mut lines = lines.expect("a good request").into_inner();
        let subscription = asked.message().await.expect("no error").expect("a request");
        let sent = message(&subscription.id, "n1");
        agent.publish_logs(stream::iter([sent.clone()])).await.expect("taken");
        let received = lines.message().await.expect("no error").expect("a line");
        assert_eq!(received.messages, sent.messages);
        assert_eq!(lines.message().await.expect("no error"), None, "the node has sent all");
        let closed = asked.message().await.expect("no error").expect("the end");
        assert_eq!((closed.id, closed.close), (subscription.id, true));
    });
}

#[test]
fn refusals_have_the_codes_that_clients_and_agents_know() {
    run(&View::default(), async |world| {
        let mut client = LogsClient::new(world.channel.clone());
        let refused = client.subscribe_logs(request(false)).await;
        check(refused, Code::Unavailable, "broker is not running");
    });
    run_leader(async |world| {
        let mut client = LogsClient::new(world.channel.clone());
        let refused = client.subscribe_logs(SubscribeLogsRequest::default()).await;
        check(refused, Code::InvalidArgument, "log selector must be provided");
        let mut agent = LogBrokerClient::new(world.channel.clone());
        let asked = agent.listen_subscriptions(ListenSubscriptionsRequest {}).await;
        let mut asked = asked.expect("it is open").into_inner();
        let _lines = client.subscribe_logs(request(true)).await.expect("a good request");
        let id = asked.message().await.expect("no error").expect("a request").id;
        for (sent, code, text) in [
            (message("", "n1"), Code::InvalidArgument, "missing subscription ID"),
            (message("x", "n1"), Code::NotFound, "unknown subscription ID"),
            (message(&id, "n2"), Code::PermissionDenied, "invalid NodeID: expected=n1;received=n2"),
        ] {
            check(agent.publish_logs(stream::iter([sent])).await, code, text);
        }
    });
}

#[test]
fn log_streams_end_when_the_daemon_does() {
    run_leader(async |world| {
        let mut agent = LogBrokerClient::new(world.channel.clone());
        let mut client = LogsClient::new(world.channel.clone());
        let asked = agent.listen_subscriptions(ListenSubscriptionsRequest {}).await;
        let mut asked = asked.expect("it is open").into_inner();
        let lines = client.subscribe_logs(request(true)).await;
        let mut lines = lines.expect("a good request").into_inner();
        asked.message().await.expect("no error").expect("a request");
        let ends = async {
            let text = "the manager is stopping";
            check(asked.message().await, Code::Unavailable, text);
            check(lines.message().await, Code::Unavailable, text);
            drop((asked, lines));
        };
        let (_, ended) = tokio::join!(world.stop(), timeout(Duration::from_secs(60), ends));
        ended.expect("they end at once");
    });
}
