//! Updates during which something else changes: the service, its nodes, or the leader.

use std::{sync::Arc, time::Duration};

use actors_runtime::{
    environment::{Clock, Environment},
    supervision::{
        RestartBudget,
        testing::{PanicPoint, schedule_panic, take_panic_counts},
    },
};
use actors_state::reconciler::ControlLoop;
use actors_state::store::StoreEvent;
use prost_types::Timestamp;
use protocol::{
    objects::{Kind, Task, TaskState},
    wire::{
        UpdateConfig, UpdateStatus, node_spec::Availability, node_status::State,
        restart_policy::RestartCondition, update_config::UpdateOrder, update_status::UpdateState,
    },
};
use tokio::time::sleep;

use super::{Cluster, Fate, RUNS, one_by_one, restarted, running, seconds, updated};
use crate::orchestrator::{
    constraint_enforcer::ConstraintEnforcer,
    testing::{GLOBAL, change, change_node, run, set_availability, spec},
};

const THREE: &str = "1!:running@n1 2!:running@n1 3!:running@n1";

/// One task every ten seconds.
fn delayed() -> UpdateConfig {
    UpdateConfig { delay: Some(seconds(10)), ..one_by_one() }
}

#[test]
fn scaling_does_not_change_the_pace_of_an_update() {
    run(async |tree| {
        let cluster = Cluster::start(tree, &updated(delayed(), &restarted()), THREE).await;
        cluster.lead(tree, cluster.environment.clone());
        cluster.act(5, RUNS).await;
        // What a request with another number of replicas changes.
        cluster
            .change(|service| {
                (service.spec_version, service.update_status) = (Some(8), None);
                service.update_iteration += 1;
            })
            .await;
        cluster.act(30, RUNS).await;
        assert_eq!(cluster.timeline(), "0: 1, 10: 2, 20: 3");
        assert_eq!(cluster.status(), "Completed: update completed");
    });
}

#[test]
fn another_spec_starts_the_update_again() {
    run(async |tree| {
        let cluster = Cluster::start(tree, &updated(delayed(), &restarted()), THREE).await;
        cluster.lead(tree, cluster.environment.clone());
        cluster.act(5, RUNS).await;
        cluster
            .change(|service| {
                let spec = Arc::make_mut(&mut service.spec);
                spec.task.as_mut().expect("a task").force_update = 2;
                (service.spec_version, service.update_status) = (Some(8), None);
                service.update_iteration += 1;
            })
            .await;
        cluster.act(35, RUNS).await;
        assert_eq!(cluster.timeline(), "0: 1, 5: 1, 15: 2, 25: 3");
        assert_eq!(cluster.status(), "Completed: update completed");
    });
}

#[test]
fn the_update_of_a_deleted_service_ends() {
    run(async |tree| {
        let cluster = Cluster::start(tree, &updated(delayed(), &restarted()), THREE).await;
        cluster.lead(tree, cluster.environment.clone());
        cluster.act(5, RUNS).await;
        cluster.write(|tx| tx.remove(Kind::Service, &"s".into()).unwrap()).await;
        cluster.act(20, RUNS).await;
        assert_eq!(cluster.timeline(), "0: 1");
    });
}

#[test]
fn a_service_without_outdated_tasks_only_completes_its_rollback() {
    let state = UpdateState::RollbackStarted.into();
    let rollback = UpdateStatus { state, ..Default::default() };
    for tasks in ["", "1:running@n1"] {
        for (status, expected) in
            [(None, "none"), (Some(rollback.clone()), "RollbackCompleted: rollback completed")]
        {
            run(async |tree| {
                let mut service = updated(one_by_one(), &restarted());
                service.update_status = status.clone();
                let cluster = Cluster::start(tree, &service, tasks).await;
                cluster.lead(tree, cluster.environment.clone());
                cluster.act(1, RUNS).await;
                assert_eq!((&*cluster.status(), &*cluster.timeline()), (expected, ""), "{tasks}");
            });
        }
    }
}

#[test]
fn slots_that_have_ended_for_good_get_tasks_of_the_new_spec() {
    run(async |tree| {
        let service = updated(one_by_one(), &spec(RestartCondition::None, 0));
        let tasks = "1!:complete>shutdown@n1 2!:running@n1";
        let cluster = Cluster::start(tree, &service, tasks).await;
        cluster.lead(tree, cluster.environment.clone());
        cluster.act(9, RUNS).await;
        assert_eq!(cluster.timeline(), "0: 1 2");
        assert_eq!(cluster.status(), "Completed: update completed");
    });
}

#[test]
fn a_global_service_is_updated_on_the_nodes_that_accept_tasks() {
    run(async |tree| {
        let mut service = updated(one_by_one(), &restarted());
        Arc::make_mut(&mut service.spec).mode = Some(GLOBAL);
        let tasks = "0!:running@n1 0!:running@n2";
        let cluster = Cluster::start(tree, &service, tasks).await;
        let set = |availability| {
            cluster.write(move |tx| {
                change_node(tx, "n2", |node| set_availability(node, availability));
            })
        };
        set(Availability::Pause).await;
        cluster.lead(tree, cluster.environment.clone());
        cluster.act(9, RUNS).await;
        assert_eq!(cluster.timeline(), "0: n1");
        assert_eq!(cluster.status(), "Completed: update completed");
        set(Availability::Active).await;
        cluster.act(9, RUNS).await;
        assert_eq!(cluster.timeline(), "0: n1, 9: n2");
        assert_eq!(cluster.status(), "Completed: update completed");
    });
}

#[test]
fn a_node_that_was_down_gets_the_new_spec_when_it_returns() {
    run(async |tree| {
        // Its task has ended for good.
        let mut service = updated(one_by_one(), &spec(RestartCondition::None, 0));
        Arc::make_mut(&mut service.spec).mode = Some(GLOBAL);
        let cluster = Cluster::start(tree, &service, "0!:running@n1 0!:running@n2").await;
        let set = |state| {
            cluster.write(move |tx| {
                change_node(tx, "n2", |node| node.status.set_state(state));
            })
        };
        set(State::Down).await;
        cluster.lead(tree, cluster.environment.clone());
        cluster.act(9, RUNS).await;
        assert_eq!(cluster.timeline(), "0: n1");
        set(State::Ready).await;
        cluster.act(9, RUNS).await;
        assert_eq!(cluster.timeline(), "0: n1, 9: n2");
    });
}

#[test]
fn a_paused_update_stops_the_old_tasks_that_new_ones_have_replaced() {
    run(async |tree| {
        let order = UpdateOrder::StartFirst.into();
        let service = updated(UpdateConfig { order, ..one_by_one() }, &restarted());
        let cluster = Cluster::start(tree, &service, THREE).await;
        cluster.lead(tree, cluster.environment.clone());
        cluster.act(1, |_| "preparing").await;
        cluster
            .change(|service| {
                let status = service.update_status.as_mut().expect("a status");
                status.state = UpdateState::Paused.into();
            })
            .await;
        cluster.act(9, RUNS).await;
        assert_eq!((running(&cluster.store.view()), &*cluster.timeline()), (3, "0: 1"));
        assert_eq!(cluster.status(), "Paused: update in progress");
    });
}

/// The updater fails while its transaction is in flight. Of two instances, it has replaced the one
/// that did not run. Its next incarnation first sees that this one runs, too.
#[test]
fn a_restarted_updater_keeps_the_parallelism() {
    run(async |tree| {
        let state = UpdateState::Paused.into();
        let mut service = updated(one_by_one(), &restarted());
        service.update_status = Some(UpdateStatus { state, ..Default::default() });
        let (tasks, millis) = ("1!:running@n1 2!:preparing@n1", Duration::from_millis);
        let cluster = Cluster::start_slow(tree, &service, tasks, millis(500)).await;
        let budget = RestartBudget { restarts: 1, window: Duration::from_secs(60) };
        cluster.lead(&tree.subtree("failing", budget), cluster.environment.clone());
        sleep(millis(2_000)).await;
        let resumed = cluster.change(|service| {
            let status = service.update_status.as_mut().expect("a status");
            status.state = UpdateState::Updating.into();
        });
        let runs = async {
            sleep(millis(300)).await;
            cluster
                .write(|tx| change(tx, "t2", |task| task.status.state = TaskState::RUNNING))
                .await;
        };
        let fails = async {
            sleep(millis(600)).await;
            schedule_panic("test/failing/updater", PanicPoint::BeforeHandling);
        };
        tokio::join!(resumed, runs, fails);
        sleep(millis(5_000)).await;
        assert_eq!(take_panic_counts().before_handling, 1);
        let view = cluster.store.view();
        assert_eq!(view.tasks().filter(|task| task.update_iteration != 0).count(), 1);
    });
}

/// The updater misses the failure of a new task. It hears of the resync while it scans the store.
#[test]
fn no_decision_after_a_resync_ignores_what_has_changed_before() {
    run(async |tree| {
        let service = updated(one_by_one(), &spec(RestartCondition::None, 0));
        let cluster = Cluster::start(tree, &service, THREE).await;
        // They make the scan so long that several passes are necessary.
        for thousand in 10..20 {
            let other = move |number: u32| Task {
                id: format!("u{thousand}{number:03}").into(),
                service_id: "other".into(),
                ..Task::default()
            };
            cluster
                .write(move |tx| (0..1_000).for_each(|each| tx.create(other(each)).unwrap()))
                .await;
        }
        let updater = cluster.lead(tree, cluster.environment.clone());
        let first_runs: Fate = |task| if task.slot == 1 { "running" } else { "preparing" };
        cluster.act(1, first_runs).await;
        let another =
            ControlLoop::start(tree, &cluster.store, &cluster.environment, ConstraintEnforcer::new);
        // The store has one subscriber of each name.
        cluster.store.subscribe("updater", another.recipient());
        updater.send(StoreEvent::Resync { view: cluster.store.view() }).await.unwrap();
        let stopped = |task: &mut Task| task.desired_state = TaskState::SHUTDOWN;
        cluster.report(1, TaskState::FAILED, stopped).await;
        cluster.store.subscribe("updater", updater.recipient());
        cluster.report(2, TaskState::RUNNING, |_| {}).await;
        cluster.act(1, first_runs).await;
        let status = "Paused: update paused due to failure or early termination of task 1";
        assert_eq!((&*cluster.timeline(), &*cluster.status()), ("0: 1 2", status));
    });
}

/// A clock that differs from the others in the cluster.
struct SkewedClock {
    real: Arc<dyn Clock>,
    seconds: i64,
}

impl Clock for SkewedClock {
    fn now(&self) -> Timestamp {
        let now = self.real.now();
        Timestamp { seconds: now.seconds + self.seconds, ..now }
    }
}

#[test]
fn a_new_leader_continues_in_the_middle_of_a_delay() {
    // How far its clock is ahead, and when the next task is replaced.
    for (seconds, timeline) in [
        (0, "0: 1, 10: 2, 20: 3"),
        // The delay begins again when the new leader first sees the task.
        (-3600, "0: 1, 13: 2, 23: 3"),
        (3600, "0: 1, 3: 2, 13: 3"),
    ] {
        run(async |tree| {
            let mut cluster = Cluster::start(tree, &updated(delayed(), &restarted()), THREE).await;
            let budget = RestartBudget { restarts: 0, window: Duration::from_secs(60) };
            let first = tree.subtree("first", budget);
            cluster.lead(&first, cluster.environment.clone());
            cluster.act(3, RUNS).await;
            first.stop().await;
            let real = cluster.environment.clock.clone();
            // The new leader also stores the statuses.
            let clock = Arc::new(SkewedClock { real, seconds });
            let entropy = cluster.environment.entropy.branch("leader", 2);
            cluster.environment = Environment { clock, entropy };
            cluster.lead(tree, cluster.environment.clone());
            cluster.act(25, RUNS).await;
            assert_eq!(cluster.timeline(), timeline, "{seconds} s ahead");
        });
    }
}
