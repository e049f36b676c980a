//! Log subscriptions of a manager, and what the agent publishes for them.

use std::time::Duration;

use actors_runtime::supervision::Tree;
use prost_types::Timestamp;
use protocol::{
    id::TaskId,
    wire::{self, LogSelector, LogStream, LogSubscriptionOptions, SubscriptionMessage, TaskState},
};
use tokio::time::sleep;

use super::{
    actors::simulate,
    manager::{Node, task},
};
use crate::agent::traits::LogLine;

const SERVICE: &str = "web";

/// Assigns tasks of the service and one of another service.
fn assign(node: &Node, ids: &[&str]) {
    let of = |id: &str, service: &str| wire::Task {
        service_id: service.to_owned(),
        node_id: "n".to_owned(),
        ..task(&id.into(), TaskState::Running)
    };
    let mut tasks: Vec<_> = ids.iter().map(|id| of(id, SERVICE)).collect();
    tasks.push(of("other", "db"));
    node.manager.assign(&tasks);
}

fn subscription(id: &str, options: LogSubscriptionOptions) -> SubscriptionMessage {
    let selector = LogSelector { service_ids: vec![SERVICE.to_owned()], ..Default::default() };
    SubscriptionMessage {
        id: id.to_owned(),
        selector: Some(selector),
        options: Some(options),
        close: false,
    }
}

fn followed() -> LogSubscriptionOptions {
    LogSubscriptionOptions { follow: true, ..Default::default() }
}

fn print(node: &Node, task: &str, text: &str) {
    let time = Timestamp { seconds: 7, nanos: 0 };
    let line = LogLine { time, stream: LogStream::Stdout, data: text.to_owned().into() };
    node.machine.print(&task.into(), line);
}

/// The published lines with their tasks, of one subscription.
fn lines(node: &Node, subscription: &str) -> Vec<(String, String)> {
    let published = node.manager.published().into_iter();
    let of_subscription = published.filter(|message| message.subscription_id == subscription);
    let line = |line: wire::LogMessage| {
        let context = line.context.expect("every line has a context");
        assert_eq!(context.node_id, "n");
        (context.task_id, String::from_utf8(line.data.into()).expect("text"))
    };
    of_subscription.flat_map(|message| message.messages).map(line).collect()
}

fn line(task: &str, text: &str) -> (String, String) {
    (task.to_owned(), text.to_owned())
}

fn is_closed(node: &Node, subscription: &str) -> bool {
    let published = node.manager.published();
    published.iter().any(|message| message.subscription_id == subscription && message.close)
}

async fn until_running(node: &Node, count: usize) {
    node.until("the tasks run", |node| node.machine.running().len() == count).await;
}

/// Starts a node with the task `a`, whose log the subscription `f` follows.
async fn follow_one_task() -> (Node, Tree) {
    let node = Node::default();
    assign(&node, &["a"]);

    let tree = node.boot();
    until_running(&node, 2).await;

    node.manager.subscribe(subscription("f", followed()));
    (node, tree)
}

#[test]
fn logs_of_the_selected_tasks_are_published_to_their_end() {
    simulate(async || {
        let node = Node::default();
        assign(&node, &["a", "b"]);
        let _tree = node.boot();
        until_running(&node, 3).await;
        for (task, text) in [("a", "1"), ("a", "2"), ("b", "3"), ("other", "4")] {
            print(&node, task, text);
        }
        node.machine.exit(&"b".into(), 1);
        node.manager.subscribe(subscription("all", LogSubscriptionOptions::default()));
        node.until("the end", |node| is_closed(node, "all")).await;
        let mut published = lines(&node, "all");
        published.sort();
        assert_eq!(published, [line("a", "1"), line("a", "2"), line("b", "3")]);
        let last = LogSubscriptionOptions { tail: -2, ..Default::default() };
        node.manager.subscribe(subscription("last", last));
        node.until("the end", |node| is_closed(node, "last")).await;
        let mut published = lines(&node, "last");
        published.sort();
        assert_eq!(published, [line("a", "2"), line("b", "3")]);
    });
}

#[test]
fn followed_logs_include_tasks_that_start_later() {
    simulate(async || {
        let node = Node::default();
        assign(&node, &["a"]);
        let _tree = node.boot();
        until_running(&node, 2).await;
        print(&node, "a", "old");
        let options = LogSubscriptionOptions { tail: -1, ..followed() };
        node.manager.subscribe(subscription("f", options));
        sleep(Duration::from_secs(1)).await;
        print(&node, "a", "1");
        node.until("a line", |node| lines(node, "f").len() == 1).await;
        assign(&node, &["a", "b"]);
        until_running(&node, 3).await;
        print(&node, "b", "2");
        node.until("another line", |node| lines(node, "f").len() == 2).await;
        assert_eq!(lines(&node, "f"), [line("a", "1"), line("b", "2")]);
        let close = true;
        node.manager.subscribe(SubscriptionMessage { close, ..subscription("f", followed()) });
        sleep(Duration::from_secs(1)).await;
        print(&node, "a", "3");
        sleep(Duration::from_secs(1)).await;
        assert_eq!(lines(&node, "f").len(), 2, "the subscription has ended");
    });
}

#[test]
fn logs_are_read_at_the_pace_of_the_manager() {
    simulate(async || {
        let node = Node::default();
        assign(&node, &["a"]);
        let _tree = node.boot();
        until_running(&node, 2).await;
        let text = "x".repeat(1 << 10);
        for _ in 0..1000 {
            print(&node, "a", &text);
        }
        node.manager.receive_logs(false);
        node.manager.subscribe(subscription("s", LogSubscriptionOptions::default()));
        sleep(Duration::from_secs(60)).await;
        assert!((1..300).contains(&node.machine.lines_read()), "{}", node.machine.lines_read());
        node.manager.receive_logs(true);
        node.until("the end", |node| is_closed(node, "s")).await;
        assert_eq!(lines(&node, "s").len(), 1000);
    });
}

#[test]
fn subscriptions_begin_again_with_the_next_session() {
    simulate(async || {
        let (node, _tree) = follow_one_task().await;
        print(&node, "a", "1");
        node.until("a line", |node| lines(node, "f").len() == 1).await;
        node.manager.leave();
        sleep(Duration::from_secs(1)).await;
        print(&node, "a", "2");
        sleep(Duration::from_secs(10)).await;
        assert_eq!(lines(&node, "f").len(), 1, "no session is open");
        node.manager.come_back();
        node.until("the next session", |node| lines(node, "f").len() == 2).await;
        assert_eq!(lines(&node, "f"), [line("a", "1"), line("a", "2")], "none is repeated");
    });
}

#[test]
fn all_subscriptions_share_one_rate() {
    simulate(async || {
        let node = Node::default();
        assign(&node, &["a"]);
        let _tree = node.boot();
        until_running(&node, 2).await;
        let text = "x".repeat(100 << 10);
        for _ in 0..100 {
            print(&node, "a", &text);
        }
        for id in ["1", "2", "3"] {
            node.manager.subscribe(subscription(id, LogSubscriptionOptions::default()));
        }
        sleep(Duration::from_secs(2)).await;
        // 10 MiB per second.
        assert!((200..220).contains(&node.machine.lines_read()), "{}", node.machine.lines_read());
    });
}

#[test]
fn ids_beside_short_lines_do_not_count_for_the_rate() {
    const LINES: usize = 500;

    simulate(async || {
        let node = Node::default();
        let long_id = "a".repeat(1000);
        assign(&node, &[&long_id]);
        let _tree = node.boot();
        until_running(&node, 2).await;
        for _ in 0..LINES {
            print(&node, &long_id, "x");
        }

        node.manager.subscribe(subscription("1", LogSubscriptionOptions::default()));
        sleep(Duration::from_millis(5)).await;

        assert_eq!(node.machine.lines_read(), LINES);
    });
}

#[test]
fn manager_knows_the_subscription_before_there_are_lines() {
    simulate(async || {
        let (node, _tree) = follow_one_task().await;
        node.until("a message", |node| !node.manager.published().is_empty()).await;
        let first = &node.manager.published()[0];
        assert_eq!((&*first.subscription_id, first.messages.len(), first.close), ("f", 0, false));
    });
}

#[test]
fn lines_that_arrive_just_after_the_removal_of_their_task_are_sent() {
    simulate(async || {
        let (node, _tree) = follow_one_task().await;
        print(&node, "a", "first");
        node.until("a line", |node| lines(node, "f").len() == 1).await;

        assign(&node, &[]);
        sleep(Duration::from_millis(200)).await;
        // The simulated machine has forgotten the first line, and the reader is at the second.
        print(&node, "a", "first");
        print(&node, "a", "last");
        sleep(Duration::from_secs(1)).await;

        assert_eq!(lines(&node, "f"), [line("a", "first"), line("a", "last")]);
    });
}

#[test]
fn removed_task_ends_its_logs() {
    simulate(async || {
        let (node, _tree) = follow_one_task().await;
        print(&node, "a", "1");
        node.until("a line", |node| lines(node, "f").len() == 1).await;
        assign(&node, &[]);
        node.until("removed", |node| node.machine.present() == [TaskId::from("other")]).await;
        sleep(Duration::from_secs(1)).await;
        print(&node, "a", "2");
        print(&node, "a", "3");
        sleep(Duration::from_secs(1)).await;
        assert_eq!(lines(&node, "f"), [line("a", "1")]);
    });
}
