//! The control loops of a leader, from the default objects to running tasks, in virtual time.

use std::{
    rc::Rc,
    sync::atomic::{AtomicU32, Ordering},
};

use actors_agent::agent::{
    self, AgentDependencies,
    simulated::{MemoryDatabase, SimulatedExecutor, no_certificate},
};
use actors_loops::roles;
use actors_runtime::{
    environment::testing::environment,
    supervision::{
        ActorRegistry, Address, RestartBudget,
        testing::{PanicPoint, schedule_panic},
    },
};
use actors_security::{
    bootstrap::{BootstrapConfig, testing::founding},
    ca::traits::testing::signer,
};
use actors_sessions::dispatcher::{DispatcherHandle, LocalSelector};
use actors_state::store::{View, testing};
use protocol::{
    objects::{Service, TaskState},
    wire,
};
use tokio::{sync::mpsc, task::LocalSet, time::sleep};

use super::*;
use crate::tree::LoopsTree;

/// The number of actors that run while this manager leads.
const LOOPS: usize = 30;

const SECOND: Duration = Duration::from_secs(1);
const BUDGET: RestartBudget = RestartBudget { restarts: 5, window: Duration::from_secs(60) };

/// The cluster that the test node creates, and the number of calls of `bootstrap_finished`.
struct First {
    founding: Option<BootstrapConfig>,
    founded: Arc<AtomicU32>,
}

impl BootstrapSource for First {
    fn bootstrap_config(&self) -> Option<BootstrapConfig> {
        self.founding.clone()
    }

    fn bootstrap_finished(&mut self) {
        self.founded.fetch_add(1, Ordering::Relaxed);
    }
}

struct Rig {
    store: Store,
    leadership: Address<Leadership>,
    registry: ActorRegistry,
    machine: SimulatedExecutor,
    founded: Arc<AtomicU32>,
    fatal: mpsc::UnboundedReceiver<FatalError>,
}

fn run(
    founding: Option<BootstrapConfig>,
    commits_after: Duration,
    test: impl AsyncFnOnce(&mut Rig),
) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    LocalSet::new().block_on(&runtime.expect("a runtime"), async {
        let registry = ActorRegistry::default();
        let tree = Tree::root("test", BUDGET, registry.clone(), |lost| panic!("{lost}"));
        let store = testing::start_slow(&tree, View::default(), commits_after);
        let (handle, machine) = (DispatcherHandle::default(), SimulatedExecutor::default());
        let parts = LeaderDependencies {
            authorities: None,
            backup_storage: None,
            node_id: "n".into(),
            environment: environment(),
            dispatcher_handle: handle.clone(),
            signer: signer(),
            raft: roles::RaftClient::default(),
            csi: Default::default(),
        };
        let founded = Arc::<AtomicU32>::default();
        let bootstrap = Box::new(First { founding, founded: founded.clone() });
        let (sender, fatal) = mpsc::unbounded_channel();
        let on_fatal: OnFatal = Arc::new(move |fatal| drop(sender.send(fatal)));
        let LoopsTree { leadership } =
            LoopsTree::start(&tree, store.clone(), parts, bootstrap, on_fatal);
        let dependencies = AgentDependencies {
            managers: Rc::new(LocalSelector::new("n".into(), handle)),
            executor: Rc::new(machine.clone()),
            facilities: Default::default(),
            database: Rc::new(MemoryDatabase::default()),
            tls_info: no_certificate(),
        };
        let agent = tree.subtree("agent", BUDGET);
        agent::start(&agent, registry.clone(), dependencies, environment());
        sleep(SECOND / 10).await;
        test(&mut Rig { store, leadership, registry, machine, founded, fatal }).await;
        tree.stop().await;
    });
}

impl Rig {
    async fn lead(&self, term: Option<u64>) {
        self.leadership.send(LeadershipChanged { term }).await.expect("alive");
    }

    /// Returns the number of running control loops.
    fn loops(&self) -> usize {
        let reports = self.registry.report().into_iter();
        reports.filter(|report| report.path.contains("/leader/")).count()
    }

    async fn ask_for(&self, replicas: u64) {
        let written = self.store.transact(move |tx| {
            let mode = wire::service_spec::Mode::Replicated(wire::ReplicatedService { replicas });
            let container = wire::ContainerSpec { image: "host".to_owned(), ..Default::default() };
            let runtime = Some(wire::task_spec::Runtime::Container(container));
            let spec = wire::ServiceSpec {
                task: Some(wire::TaskSpec { runtime, ..Default::default() }),
                mode: Some(mode),
                ..Default::default()
            };
            match tx.service(&"s".into()).cloned() {
                None => {
                    let spec = Some(spec);
                    tx.create(Service::from(wire::Service {
                        id: "s".to_owned(),
                        spec,
                        ..Default::default()
                    }))
                }
                Some(service) => tx.update(Service { spec: Arc::new(spec), ..(*service).clone() }),
            }
        });
        written.await.expect("written");
    }

    fn running(&self) -> usize {
        let view = self.store.view();
        view.tasks().filter(|task| task.status.state == TaskState::RUNNING).count()
    }
}

#[test]
fn new_leader_creates_the_cluster_and_starts_its_loops() {
    run(Some(founding()), SECOND / 2, async |rig| {
        assert_eq!((rig.loops(), rig.store.view().clusters().count()), (0, 0));
        rig.lead(Some(2)).await;
        sleep(SECOND * 2).await;
        assert_eq!(rig.loops(), LOOPS);
        assert!(rig.store.view().default_cluster().is_some());
        let node = rig.store.view().node(&"n".into()).cloned().expect("its own object");
        assert_eq!(node.rest.last_led_term, 2);
        assert_eq!(rig.founded.load(Ordering::Relaxed), 1);
    });
}

#[test]
fn control_loops_run_only_while_this_manager_leads() {
    run(Some(founding()), Duration::ZERO, async |rig| {
        for term in 2..6 {
            rig.lead(Some(term)).await;
            sleep(SECOND).await;
            assert_eq!(rig.loops(), LOOPS);
            if term % 2 == 0 {
                rig.lead(None).await;
                sleep(SECOND).await;
                assert_eq!(rig.loops(), 0);
            }
        }
        assert_eq!(rig.store.view().clusters().count(), 1, "founded once");
    });
}

#[test]
fn last_of_several_leadership_changes_takes_effect() {
    run(Some(founding()), SECOND / 2, async |rig| {
        tokio::join!(rig.lead(Some(2)), rig.lead(None), rig.lead(Some(3)), rig.lead(None));
        sleep(SECOND * 5).await;
        assert_eq!(rig.loops(), 0);
    });
}

#[test]
fn control_loops_stop_although_the_actor_panics() {
    run(Some(founding()), Duration::ZERO, async |rig| {
        for (term, when) in [(2, PanicPoint::AfterHandling), (3, PanicPoint::BeforeHandling)] {
            rig.lead(Some(term)).await;
            sleep(SECOND).await;
            assert_eq!(rig.loops(), LOOPS);
            schedule_panic("test/leadership", when);
            let lost = LeadershipChanged { term: None };
            if rig.leadership.send(lost).await.is_err() && when == PanicPoint::BeforeHandling {
                // Raft repeats a change that was not handled.
                sleep(SECOND).await;
                rig.lead(None).await;
            }
            sleep(SECOND).await;
            assert_eq!(rig.loops(), 0, "{when:?}");
        }
        rig.lead(Some(4)).await;
        rig.lead(Some(4)).await;
        sleep(SECOND).await;
        assert_eq!(rig.loops(), LOOPS, "news that come twice change nothing");
    });
}

#[test]
fn empty_log_without_bootstrap_config_is_fatal() {
    run(None, Duration::ZERO, async |rig| {
        rig.lead(Some(2)).await;
        let fatal = rig.fatal.recv().await.expect("said");
        assert!(fatal.to_string().contains("was the raft directory deleted?"), "{fatal}");
        assert_eq!((rig.loops(), rig.founded.load(Ordering::Relaxed)), (0, 0));
    });
}

#[test]
fn permanent_stop_of_raft_is_fatal() {
    run(None, Duration::ZERO, async |rig| {
        rig.leadership
            .send(RaftStopped { error: actors_state::raft::Error::Membership })
            .await
            .expect("alive");
        assert!(matches!(rig.fatal.recv().await, Some(FatalError::Raft(_))));
    });
}

#[test]
fn a_service_gets_exactly_its_replicas_while_commits_take_half_a_second() {
    run(Some(founding()), SECOND / 2, async |rig| {
        rig.lead(Some(2)).await;
        rig.ask_for(20).await;
        sleep(SECOND * 30).await;
        assert_eq!((rig.running(), rig.store.view().tasks().count()), (20, 20));
        rig.ask_for(3).await;
        sleep(SECOND * 30).await;
        assert_eq!((rig.running(), rig.machine.running().len()), (3, 3));
    });
}

#[test]
fn service_gets_its_replicas_despite_leader_changes() {
    run(Some(founding()), SECOND / 2, async |rig| {
        rig.lead(Some(2)).await;
        sleep(SECOND * 3).await;
        rig.ask_for(10).await;
        for term in 3..8 {
            sleep(SECOND / 3 * 2).await;
            rig.lead(None).await;
            rig.lead(Some(term)).await;
        }
        sleep(SECOND * 60).await;
        assert_eq!((rig.running(), rig.store.view().tasks().count()), (10, 10));
        let victim = rig.machine.running()[0].clone();
        rig.machine.exit(&victim, 1);
        sleep(SECOND * 3).await;
        assert_eq!(rig.running(), 9, "the restart delay");
        sleep(SECOND * 10).await;
        assert_eq!(rig.running(), 10);
    });
}

#[test]
fn each_term_generates_different_ids() {
    run(Some(founding()), Duration::ZERO, async |rig| {
        for (term, replicas) in [(2, 3), (3, 6), (4, 9)] {
            rig.lead(Some(term)).await;
            rig.ask_for(replicas).await;
            sleep(SECOND * 10).await;
            assert_eq!(rig.running() as u64, replicas);
            let reports = rig.registry.report().into_iter();
            let failures = reports.filter_map(|report| report.last_failure).collect::<Vec<_>>();
            assert_eq!(failures, Vec::<String>::new(), "in term {term}");
        }
    });
}

#[test]
fn control_loops_survive_a_restart_of_the_actor() {
    run(Some(founding()), Duration::ZERO, async |rig| {
        rig.lead(Some(2)).await;
        sleep(SECOND).await;
        rig.leadership.send(Die).await.expect_err("it died");
        sleep(SECOND).await;
        assert_eq!(rig.loops(), LOOPS, "they do not die with it");
        rig.lead(None).await;
        sleep(SECOND).await;
        assert_eq!(rig.loops(), 0, "and its next life knows of them");
    });
}

#[test]
fn bootstrap_is_retried_only_if_it_may_not_be_written() {
    use actors_state::store::{
        NotWritten,
        TransactError::{Aborted, NotWritten as No, OutcomeUnknown, TooLarge},
    };
    assert!(matches!(logic::next_step(Ok(())), LeadershipStep::StartLoops));
    for again in [No(NotWritten::NotLeader), No(NotWritten::Busy), OutcomeUnknown] {
        assert!(matches!(logic::next_step(Err(again)), LeadershipStep::RetryBootstrap));
    }
    let end = logic::next_step(Err(TooLarge { bytes: 9 }));
    assert!(matches!(end, LeadershipStep::Stop(FatalError::TooLarge { bytes: 9 })));
    let end = logic::next_step(Err(Aborted(Arc::new(bootstrap::Error::NoCluster))));
    assert!(matches!(end, LeadershipStep::Stop(FatalError::Cluster(_))));
}

#[derive(actix::Message)]
#[rtype(result = "()")]
struct Die;

impl Handler<Die> for Leadership {
    type Result = ();

    fn handle(&mut self, _: Die, _: &mut Context<Self>) {
        panic!("told to die");
    }
}
