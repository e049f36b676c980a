//! Tests a real agent with fake managers over real connections.

mod fake;

use std::{
    path::Path,
    rc::Rc,
    sync::{Arc, mpsc},
    thread,
    time::{Duration, Instant},
};

use actors_agent::agent::{
    self, AgentDependencies,
    simulated::{MemoryDatabase, SimulatedExecutor, no_certificate},
    traits::{Manager, ManagerError, ManagerSelector as _},
};
use actors_runtime::{
    environment::{Clock, testing::environment},
    supervision::{ActorRegistry, RestartBudget, Tree},
};
use actors_security::access::logic::{AccessDenied, CertificateRejected};
use actors_sessions::dispatcher::{Dispatcher, DispatcherHandle, LocalSelector};
use actors_state::store::{self, View};
use bytes::Bytes;
use futures_util::StreamExt;
use node_os::clock::SystemClock;
use protocol::{
    id::NodeId,
    wire::{
        self, NodeRole, assignment::Item, assignment_change::AssignmentAction,
        assignments_message::Type, issuance_status,
    },
};
use tokio::{
    sync::mpsc::channel,
    task::LocalSet,
    time::{sleep, timeout},
};

use tonic::Status;

use self::fake::Fake;
use super::{DedicatedThread, NodeUpdateHandler, Removal, SelectorConfig, WeightedSelector};
use crate::identity::{Credentials, Identity};

const BUDGET: RestartBudget = RestartBudget { restarts: 5, window: Duration::from_secs(60) };

/// Sends each report as text.
impl NodeUpdateHandler for mpsc::Sender<String> {
    fn on_node_changed(&self, role: NodeRole, certificate: issuance_status::State) {
        self.send(format!("{role:?} {certificate:?}")).ok();
    }

    fn on_root_changed(&self, pem: Bytes) {
        self.send(String::from_utf8(pem.into()).expect("text")).ok();
    }

    fn on_removed(&self) {
        self.send("removed".to_owned()).ok();
    }

    fn on_duplicate(&self, error: String) {
        self.send(error).ok();
    }
}

/// A node with a running agent.
struct World {
    folder: tempfile::TempDir,
    credentials: Arc<Credentials>,
    own: NodeId,
    tree: Tree,
    told: (mpsc::Sender<String>, mpsc::Receiver<String>),
}

fn run(test: impl AsyncFnOnce(&World)) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    LocalSet::new().block_on(&runtime.expect("a runtime"), async {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let identity = Identity::open(folder.path(), &SystemClock.now()).expect("an identity");
        let credentials = identity.credentials().expect("credentials");
        let tree = Tree::root("node", BUDGET, ActorRegistry::default(), |lost| panic!("{lost}"));
        let own = identity.node_id().clone();
        let world = World { folder, credentials, own, tree, told: mpsc::channel() };
        test(&world).await;
        world.tree.stop().await;
    });
}

impl World {
    fn file(&self) -> std::path::PathBuf {
        self.folder.path().join("state.json")
    }

    fn managers(&self, seeds: &[&Fake], local: Option<LocalSelector>) -> WeightedSelector {
        let seeds = seeds.iter().map(|fake| fake.address.clone());
        let book = super::PersistentRemotes::open(self.folder.path(), seeds)
            .expect("the file can be read");
        let config = SelectorConfig {
            own: self.own.clone(),
            local,
            tls: self.credentials.client_config().expect("a configuration"),
            heartbeat_thread: DedicatedThread::start("heartbeats").expect("a thread"),
            remotes: book,
            removal: Removal::new(&self.own),
            environment: environment(),
            listener: Rc::new(self.told.0.clone()),
        };
        WeightedSelector::new(config)
    }

    /// Starts an agent that knows these managers.
    fn start_agent(&self, seeds: &[&Fake]) {
        let dependencies = AgentDependencies {
            managers: Rc::new(self.managers(seeds, None)),
            executor: Rc::new(SimulatedExecutor::default()),
            facilities: Default::default(),
            database: Rc::new(MemoryDatabase::default()),
            tls_info: no_certificate(),
        };
        let tree = self.tree.subtree("agent", BUDGET);
        agent::start(&tree, ActorRegistry::default(), dependencies, environment());
    }
}

async fn until(what: &str, reached: impl Fn() -> bool) {
    let reached = async {
        while !reached() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    let bound = Duration::from_secs(60);
    assert!(timeout(bound, reached).await.is_ok(), "it never came to this: {what}");
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

#[test]
fn an_agent_that_loses_its_manager_resumes_with_another() {
    run(async |world| {
        let (first, second) = (Fake::start(&world.credentials), Fake::start(&world.credentials));
        for fake in [&first, &second] {
            fake.names(&[("a", &first), ("b", &second)]);
        }
        world.start_agent(&[&first]);
        until("registered", || first.sessions().len() == 1).await;
        until("learnt", || read(&world.file()).contains(&second.address)).await;
        let updates: Vec<_> = world.told.1.try_iter().collect();
        assert_eq!(updates, ["Manager Rotate", "the root"]);
        first.stop();
        until("registered again", || second.sessions().len() == 1).await;
        assert_eq!(first.sessions(), [""]);
        assert_eq!(second.sessions(), ["session"], "the same session goes on");
        until("heard", || second.heartbeats() > 0).await;
    });
}

#[test]
fn only_a_refusal_that_names_this_node_as_removed_ends_it() {
    run(async |world| {
        let fake = Fake::start(&world.credentials);
        let removed = |id: &str| {
            let denied = AccessDenied::Peer(CertificateRejected::Removed(id.into()));
            Status::permission_denied(denied.to_string())
        };
        // The removed node is the manager that forwarded the call.
        fake.refuses(removed("another"));
        world.start_agent(&[&fake]);
        until("refused", || fake.sessions().len() > 2).await;
        assert_eq!(world.told.1.try_iter().count(), 0);
        fake.refuses(removed(world.own.as_str()));
        until("the end", || world.told.1.try_iter().any(|update| update == "removed")).await;
    });
}

#[test]
fn a_node_that_starts_again_finds_the_managers_in_its_file() {
    run(async |world| {
        let fake = Fake::start(&world.credentials);
        let text = format!(r#"[{{"node_id":"a","addr":"{}"}}]"#, fake.address);
        std::fs::write(world.file(), text).expect("a file");
        world.start_agent(&[]);
        until("registered", || fake.sessions().len() == 1).await;
    });
}

#[test]
fn heartbeats_come_in_time_while_assignments_flood_in() {
    run(async |world| {
        let fake = Fake::start(&world.credentials);
        fake.floods(1 << 20);
        world.start_agent(&[&fake]);
        until("flooded", || fake.flooded() > 50).await;
        let (heartbeats, flooded) = (fake.heartbeats(), fake.flooded());
        sleep(Duration::from_secs(2)).await;
        assert!(fake.flooded() > flooded, "there is always more");
        assert!(fake.heartbeats() >= heartbeats + 5, "one every tenth of a second is wanted");
        assert_eq!(fake.sessions().len(), 1);
    });
}

#[test]
fn heartbeats_come_in_time_while_the_agents_thread_is_held_up() {
    run(async |world| {
        let fake = Fake::start(&world.credentials);
        world.start_agent(&[&fake]);
        until("registered", || fake.heartbeats() > 0).await;
        let heartbeats = fake.heartbeats();
        // This is the agent's thread.
        thread::sleep(Duration::from_secs(1));
        assert!(fake.heartbeats() >= heartbeats + 3, "one every tenth of a second is wanted");
    });
}

#[test]
fn assignments_may_exceed_64_mebibytes() {
    run(async |world| {
        let fake = Fake::start(&world.credentials);
        fake.floods(65 << 20);
        let manager = world.managers(&[&fake], None).select().await.expect("a manager");
        let request = wire::AssignmentsRequest { session_id: "session".to_owned() };
        let mut assignments = manager.assignments(request);
        for expected in [0, 1] {
            let message = assignments.next().await.expect("a message").expect("no error");
            assert_eq!(message.changes.len(), expected);
        }
    });
}

#[test]
fn manager_without_assignments_is_asked_for_task_lists() {
    run(async |world| {
        let fake = Fake::start(&world.credentials);
        fake.knows_lists_only();
        let manager = world.managers(&[&fake], None).select().await.expect("a manager");
        let request = wire::AssignmentsRequest { session_id: "session".to_owned() };
        let mut assignments = manager.assignments(request);
        for expected in [&["a", "b"][..], &["b"]] {
            let list = assignments.next().await.expect("a list").expect("no error");
            assert_eq!(list.r#type(), Type::Complete, "whatever is not in it is not wanted");
            let ids = list.changes.into_iter().map(|change| {
                assert_eq!(change.action(), AssignmentAction::Update);
                let item = change.assignment.and_then(|assignment| assignment.item);
                let Some(Item::Task(task)) = item else { panic!("no task: {item:?}") };
                task.id
            });
            assert_eq!(ids.collect::<Vec<_>>(), expected);
        }
    });
}

#[test]
fn logs_reach_the_manager_that_asks_for_them() {
    run(async |world| {
        let fake = Fake::start(&world.credentials);
        let manager = world.managers(&[&fake], None).select().await.expect("a manager");
        let none = manager.listen_subscriptions().next().await;
        assert_eq!(none, None, "old managers have no log subscriptions");
        let asked = wire::SubscriptionMessage { id: "s".to_owned(), ..Default::default() };
        fake.subscribe(asked.clone());
        let mut subscriptions = manager.listen_subscriptions();
        assert_eq!(subscriptions.next().await, Some(Ok(asked)));
        assert!(matches!(subscriptions.next().await, Some(Err(ManagerError::Failed(_)))));
        let (messages, taken) = channel(1);
        let message = |close| wire::PublishLogsMessage {
            subscription_id: "s".to_owned(),
            close,
            ..Default::default()
        };
        let sending = async {
            for close in [false, true] {
                messages.send(message(close)).await.expect("the call is open");
            }
            drop(messages);
        };
        let (published, ()) = tokio::join!(manager.publish_logs(taken), sending);
        assert_eq!(published, Ok(()));
        assert_eq!(fake.published(), [message(false), message(true)]);
    });
}

#[test]
fn manager_without_exec_ends_the_offers_without_an_error() {
    run(async |world| {
        let fake = Fake::start(&world.credentials);
        let manager = world.managers(&[&fake], None).select().await.expect("it answers");
        assert_eq!(manager.listen_execs().next().await, None);
        assert_eq!(manager.listen_routes().next().await, None);
    });
}

#[test]
fn connection_has_an_old_certificate_after_a_renewal() {
    run(async |world| {
        let fake = Fake::start(&world.credentials);
        let manager = world.managers(&[&fake], None).select().await.expect("a manager");
        assert!(!manager.has_old_certificate());
        let key = rcgen::KeyPair::generate().expect("a key");
        let params = rcgen::CertificateParams::new(vec!["swarm-worker".to_owned()]);
        let renewed = params.expect("a name").self_signed(&key).expect("a certificate");
        let replaced = world.credentials.replace(&[renewed.der().clone()], &key.into());
        replaced.expect("a certificate for the key");
        assert!(manager.has_old_certificate());
    });
}

#[test]
fn selector_without_managers_returns_an_error() {
    run(async |world| {
        let chosen = world.managers(&[], None).select().await;
        let expected = ManagerError::Failed("no remote hosts provided".to_owned());
        assert_eq!(chosen.err(), Some(expected));
    });
}

#[test]
fn local_manager_is_selected_while_it_leads() {
    run(async |world| {
        let fake = Fake::start(&world.credentials);
        let (handle, store) =
            (DispatcherHandle::default(), store::testing::start(&world.tree, View::default()));
        let local = LocalSelector::new(world.own.clone(), handle.clone());
        let managers = world.managers(&[&fake], Some(local));
        let (at, own) = (handle.clone(), world.own.clone());
        let dispatcher =
            world.tree.child_with_address("dispatcher", move |incarnation, address| {
                let (store, at, own) = (store.clone(), at.clone(), own.clone());
                Dispatcher::new(store, environment(), own, at, incarnation, address)
            });
        handle.attach(dispatcher);
        let session = wire::SessionRequest::default;
        let first = async |manager: Arc<dyn Manager>| manager.session(session()).next().await;
        let own = first(managers.select().await.expect("it leads")).await.expect("an answer");
        assert_eq!(own, Err(ManagerError::Failed("node not found".to_owned())));
        assert!(fake.sessions().is_empty());
        handle.detach();
        let other = first(managers.select().await.expect("another answers")).await;
        assert_eq!(other.expect("an answer").expect("a session").session_id, "session");
    });
}

#[test]
fn refused_connection_fails_within_ten_seconds() {
    run(async |world| {
        let fake = Fake::start(&world.credentials);
        fake.stop();
        #[expect(clippy::disallowed_methods, reason = "it takes real time")]
        let began = Instant::now();
        assert!(world.managers(&[&fake], None).select().await.is_err());
        assert!(began.elapsed() < Duration::from_secs(10));
    });
}
