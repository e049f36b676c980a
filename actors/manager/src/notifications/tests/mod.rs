//! Runs the notifier in virtual time, between a list of problems that the test writes and a chat that it reads.

mod messages;
mod timing;

use std::sync::atomic::{AtomicBool, Ordering};

use actix::Handler;
use actors_runtime::{
    environment::testing::environment,
    supervision::{ActorRegistry, Tree},
};
use actors_state::store::{View, testing};
use problems::{Draft, subject};
use protocol::swarm::{
    NodeSummary, Problem, ProblemList, ServiceSummary, SetNotificationsRequest,
    problem::{Cause, Severity},
};
use tokio::{sync::watch, task::LocalSet};

use super::{
    logic::settings,
    traits::{WebhookError, WebhookFuture, Webhooks},
    *,
};
use crate::tree::LOOPS;

/// It has no list while it holds `None`.
struct FakeFinder(watch::Receiver<Option<Vec<Problem>>>);

supervised!(FakeFinder, mailbox = 1);

impl Actor for FakeFinder {
    type Context = Context<Self>;
}

impl Handler<ListProblems> for FakeFinder {
    type Result = Option<ProblemList>;

    fn handle(&mut self, _: ListProblems, _: &mut Self::Context) -> Self::Result {
        self.0.borrow().clone().map(problems::listed)
    }
}

/// Records the messages and heartbeats that it accepts, and counts all attempts at messages.
#[derive(Default)]
struct FakeChat {
    is_down: AtomicBool,
    /// What it asks for while it is down.
    retry_after: watch::Sender<Duration>,
    messages: watch::Sender<Vec<String>>,
    heartbeats: watch::Sender<usize>,
    calls: watch::Sender<usize>,
}

impl Webhooks for FakeChat {
    fn post<'a>(&'a self, _: &'a str, text: &'a str) -> WebhookFuture<'a> {
        self.calls.send_modify(|count| *count += 1);

        let outcome = if self.is_down.load(Ordering::Relaxed) {
            Err(WebhookError {
                summary: "it answers 500".into(),
                details: "planted".into(),
                retry_after: *self.retry_after.borrow(),
            })
        } else {
            self.messages.send_modify(|messages| messages.push(text.to_owned()));
            Ok(())
        };
        Box::pin(std::future::ready(outcome))
    }

    fn ping<'a>(&'a self, _: &'a str) -> WebhookFuture<'a> {
        self.heartbeats.send_modify(|count| *count += 1);
        Box::pin(std::future::ready(Ok(())))
    }
}

struct Rig {
    tree: Tree,
    dependencies: NotifierDependencies,
    problems: watch::Sender<Option<Vec<Problem>>>,
    chat: Arc<FakeChat>,
    /// The tree of the present notifier.
    leader: Tree,
}

impl Rig {
    async fn start() -> Self {
        let tree = Tree::root("test", LOOPS, ActorRegistry::default(), |lost| panic!("{lost}"));
        let store = testing::start(&tree, View::default());
        testing::wait_for_leader(&store).await;

        let (problems, listed) = watch::channel(Some(Vec::new()));
        let finder = tree.child("finder", move |_| FakeFinder(listed.clone()));
        let chat = Arc::<FakeChat>::default();
        let group = RaftGroup::default();
        group.set_for_test(1, Some(1), Vec::new());

        let dependencies = NotifierDependencies {
            store,
            group,
            problems: finder.recipient(),
            webhooks: chat.clone(),
            clock: environment().clock,
        };
        let leader = start_notifier(&tree, &dependencies);

        let rig = Self { tree, dependencies, problems, chat, leader };
        rig.set_url("first").await;
        rig
    }

    async fn set(&self, request: SetNotificationsRequest) {
        let now = self.dependencies.clock.now().seconds;
        let write = self.dependencies.store.transact(move |tx| settings::apply(tx, request, now));
        write.await.unwrap();
    }

    async fn set_url(&self, url: &str) {
        self.set(SetNotificationsRequest { url: Some(url.into()), heartbeat_url: None }).await;
    }

    /// Replaces the notifier by one that knows only the store.
    async fn elect(&mut self) {
        self.leader.stop().await;
        self.leader = start_notifier(&self.tree, &self.dependencies);
    }

    /// Lets some problems be present for a while, and returns the messages of that time.
    async fn show(&self, problems: &[Problem], seconds: u64) -> Vec<String> {
        self.problems.send_replace(Some(problems.to_vec()));
        sleep(Duration::from_secs(seconds)).await;
        self.chat.messages.send_replace(Vec::new())
    }
}

fn start_notifier(tree: &Tree, dependencies: &NotifierDependencies) -> Tree {
    let own = tree.subtree("leader", LOOPS);
    let dependencies = dependencies.clone();

    own.child("notifier", move |_| Notifier::new(dependencies.clone()));
    own
}

fn run(test: impl AsyncFnOnce(&mut Rig)) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();

    LocalSet::new().block_on(&runtime.unwrap(), async { test(&mut Rig::start().await).await });
}

fn of_node(name: &str, cause: Cause, severity: Severity) -> Problem {
    let node = NodeSummary { id: name.into(), name: name.into(), ..Default::default() };
    let reason = "its reason".to_owned();
    let remedy = "its remedy".to_owned();

    Draft { cause, severity, condition: "ill", reason, remedy }.about(subject::node(&node))
}

fn of_service(name: &str, cause: Cause, severity: Severity) -> Problem {
    let service = ServiceSummary { id: name.into(), name: name.into(), ..Default::default() };

    Problem { subject: Some(subject::service(&service)), ..of_node(name, cause, severity) }
}

fn dead(name: &str) -> Problem {
    of_node(name, Cause::NodeOutage, Severity::Bad)
}

#[track_caller]
fn assert_one_with(messages: &[String], text: &str) {
    assert!(matches!(messages, [only] if only.contains(text)), "{text}: {messages:?}");
}

#[track_caller]
fn assert_quiet(messages: &[String]) {
    assert!(messages.is_empty(), "{messages:?}");
}
