//! Tests of the replicas that follow from a series of loads, and of how the measurements of tasks add up to a load.
//!
//! `ScaledService::new("1-9", 8)` has 8 replicas and may have from 1 to 9. Each load is one round of
//! measurements, and `needs(4.0)` is a load for 4 tasks. The cooldown, for which the load must stay
//! lower before a service shrinks, lasts three rounds.

use std::time::Duration;

use actors_state::store::{Transaction, View};
use protocol::{
    objects::{Service, Task, TaskState},
    swarm::UsageSample,
    wire,
    workload::{AUTOSCALE, Autoscale},
};

use self::Reaction::{ReportsObstacle, ScalesTo, Stays};
use super::{
    super::testing::nodes,
    ROUND_INTERVAL,
    logic::{
        history::{ScalingHistory, ScalingStep},
        load::{Demand, MeasuredLoad, Metric},
    },
};
use crate::orchestrator::meter::Measurements;

/// The cooldown in all tests lasts three rounds.
const COOLDOWN: Duration = ROUND_INTERVAL.saturating_mul(3);

/// Decodes the entries of an `autoscale` mapping, and adds the cooldown.
fn rules(options: &str) -> Autoscale {
    let mut spec = wire::ServiceSpec::default();
    AUTOSCALE.set_text(&mut spec, &format!("{{{options}, cooldown: {COOLDOWN:?}}}")).unwrap();
    spec.autoscale_rules().unwrap()
}

/// A fully measured load that needs this many tasks.
fn needs(tasks: f64) -> MeasuredLoad {
    let demand = Demand { metric: Metric::Processors, total: tasks, target_per_task: 1.0 };
    MeasuredLoad {
        demand: Some(demand),
        idle: Duration::ZERO,
        unmeasured: None,
        is_updating: false,
        has_pending: false,
    }
}

/// Returns a load with no request for a whole cooldown, which allows scaling to zero.
fn without_requests(load: MeasuredLoad) -> MeasuredLoad {
    MeasuredLoad { idle: COOLDOWN, ..load }
}

fn partly_measured(load: MeasuredLoad) -> MeasuredLoad {
    MeasuredLoad { unmeasured: Some("a task".to_owned()), ..load }
}

fn during_update(load: MeasuredLoad) -> MeasuredLoad {
    MeasuredLoad { is_updating: true, ..load }
}

fn with_pending_tasks(load: MeasuredLoad) -> MeasuredLoad {
    MeasuredLoad { has_pending: true, ..load }
}

/// The result of a round, without its reason.
#[derive(Debug, PartialEq)]
enum Reaction {
    Stays,
    ScalesTo(u64),
    ReportsObstacle,
}

struct ScaledService {
    rules: Autoscale,
    history: ScalingHistory,
    now: Duration,
}

impl ScaledService {
    /// A service with `replicas` and a `range` such as `1-9`, as a new leader finds it: without earlier
    /// loads.
    fn new(range: &str, replicas: u64) -> Self {
        let mut history = ScalingHistory::default();
        history.follow(replicas, Duration::ZERO);
        Self { rules: rules(&format!("replicas: {range}")), history, now: Duration::ZERO }
    }

    /// Runs one round for each load.
    fn react_to(&mut self, loads: impl IntoIterator<Item = MeasuredLoad>) -> Vec<Reaction> {
        loads.into_iter().map(|load| self.run_round(&load)).collect()
    }

    /// Decides on the next round, and reports new replicas back as the store would.
    fn run_round(&mut self, load: &MeasuredLoad) -> Reaction {
        self.now += ROUND_INTERVAL;
        match self.history.decide(&self.rules, load, self.now) {
            Some(ScalingStep::Scale { replicas, .. }) => {
                self.history.follow(replicas, self.now);
                ScalesTo(replicas)
            }
            Some(ScalingStep::Limited { .. }) => ReportsObstacle,
            None => Stays,
        }
    }
}

#[test]
fn step_adds_four_replicas_or_doubles_them_up_to_the_maximum() {
    let mut service = ScaledService::new("1-30", 1);
    let reactions = service.react_to([99.0; 4].map(needs));

    assert_eq!(reactions, [ScalesTo(5), ScalesTo(10), ScalesTo(20), ScalesTo(30)]);
}

/// The obstacle begins in the second round: the service needs 99 tasks, but is at its maximum of 30.
#[test]
fn obstacle_is_reported_once_in_its_fifth_round() {
    let mut service = ScaledService::new("1-30", 20);
    let reactions = service.react_to([99.0; 7].map(needs));

    assert_eq!(reactions, [ScalesTo(30), Stays, Stays, Stays, Stays, ReportsObstacle, Stays]);
}

#[test]
fn deviation_under_a_tenth_changes_nothing() {
    let mut service = ScaledService::new("1-30", 20);
    // A tenth of the 20 replicas is 2, so only the last load deviates enough. The low load lasts a whole
    // cooldown.
    let reactions = service.react_to([21.9, 18.1, 18.1, 18.1, 22.1].map(needs));

    assert_eq!(reactions, [Stays, Stays, Stays, Stays, ScalesTo(23)]);
}

#[test]
fn new_leader_shrinks_to_the_minimum_only_after_a_cooldown() {
    let mut service = ScaledService::new("2-9", 8);
    let reactions = service.react_to([1.0; 3].map(needs));

    assert_eq!(reactions, [Stays, Stays, ScalesTo(2)]);
}

#[test]
fn service_shrinks_to_the_highest_need_of_the_cooldown() {
    let mut service = ScaledService::new("1-9", 8);
    // Each need counts for three rounds: the 8 expires in the fourth round, and the 4 in the sixth.
    let reactions = service.react_to([8.0, 1.0, 4.0, 1.0, 1.0, 1.0].map(needs));

    assert_eq!(reactions, [Stays, Stays, Stays, ScalesTo(4), Stays, ScalesTo(1)]);
}

/// The partly measured second round counts as needing all 8 replicas. Its cooldown ends in the fifth
/// round, in which the update prevents shrinking.
#[test]
fn missing_measurements_and_updates_delay_shrinking() {
    let mut service = ScaledService::new("1-9", 8);
    let reactions = service.react_to([
        partly_measured(needs(1.0)),
        partly_measured(needs(1.0)),
        needs(1.0),
        needs(1.0),
        during_update(needs(1.0)),
        needs(1.0),
    ]);

    assert_eq!(reactions, [Stays, Stays, Stays, Stays, Stays, ScalesTo(1)]);
}

#[test]
fn pending_tasks_prevent_growth_but_updates_and_missing_measurements_do_not() {
    let mut service = ScaledService::new("1-9", 2);
    let reactions = service.react_to([
        with_pending_tasks(needs(4.0)),
        partly_measured(needs(4.0)),
        during_update(needs(6.0)),
    ]);

    assert_eq!(reactions, [Stays, ScalesTo(4), ScalesTo(6)]);
}

#[test]
fn service_sleeps_only_when_it_is_surely_idle_and_not_updated() {
    let mut service = ScaledService::new("0-9", 1);
    let reactions = service.react_to([
        // The first cooldown of the leader has not passed in these two rounds.
        without_requests(needs(0.0)),
        without_requests(needs(0.0)),
        // The next three rounds each have one reason to stay awake: a recent request, a missing
        // measurement, an update.
        needs(0.0),
        partly_measured(without_requests(needs(0.0))),
        during_update(without_requests(needs(0.0))),
        without_requests(needs(0.0)),
    ]);

    assert_eq!(reactions, [Stays, Stays, Stays, Stays, Stays, ScalesTo(0)]);
}

#[test]
fn service_that_needs_several_tasks_stays_awake_without_requests() {
    let mut service = ScaledService::new("0-9", 2);
    let reactions = service.react_to([2.0; 4].map(needs).map(without_requests));

    assert_eq!(reactions, [Stays, Stays, Stays, Stays]);
}

/// A running task that uses 3 MiB of memory.
struct MeasuredTask {
    id: &'static str,
    slot: u64,
    /// `None` for a task that is too new for its processor time to count.
    processors: Option<u64>,
}

/// With one task counted per slot, these use 2 processors and 6 MiB.
const TASKS: [MeasuredTask; 3] = [
    MeasuredTask { id: "a", slot: 1, processors: Some(2) },
    MeasuredTask { id: "b", slot: 1, processors: Some(1) },
    MeasuredTask { id: "c", slot: 2, processors: None },
];

/// Returns the load of a service with `targets` such as `cpu: 0.5`. The service runs the three [`TASKS`], which
/// count as 2 processors and 6 MiB.
fn load_for(targets: &str) -> MeasuredLoad {
    load_on("n1", targets)
}

/// The same for tasks on one of the [`nodes`].
fn load_on(node: &str, targets: &str) -> MeasuredLoad {
    let service = Service::from(wire::Service { id: "s".into(), ..Default::default() });
    let mut tx = Transaction::begin(&View::default());
    nodes().into_iter().for_each(|node| tx.create(node).unwrap());
    let mut measured = Measurements::default();

    for MeasuredTask { id, slot, processors } in TASKS {
        let mut task =
            Task { id: id.into(), service_id: service.id.clone(), slot, ..Default::default() };
        task.status.state = TaskState::RUNNING;
        task.node_id = node.into();
        tx.create(task).unwrap();

        // The autoscaler must read `settled_nano_cpus`. The absurd value in the sample would expose a
        // mix-up.
        let sample = UsageSample { nano_cpus: u64::MAX, memory_bytes: 3 << 20 };
        measured.usage.tasks.insert(id.into(), sample);
        if let Some(processors) = processors {
            measured.usage.settled_nano_cpus.insert(id.into(), processors * 1_000_000_000);
        }
    }

    MeasuredLoad::of(&tx, &service, &rules(&format!("replicas: 1-9, {targets}")), &measured)
}

#[test]
fn slot_with_two_tasks_counts_once() {
    // `TASKS` has three tasks of 3 MiB in two slots. They count as 6 MiB, which is the target for one
    // task.
    assert_eq!(load_for("memory: 6M").tasks_needed(), 1.0);
}

#[test]
fn target_that_needs_the_most_tasks_wins() {
    // `TASKS` use 2 processors and 6 MiB.
    assert_eq!(load_for("cpu: 0.5, memory: 2M").tasks_needed(), 4.0, "2 processors by 0.5");
    assert_eq!(load_for("cpu: 1, memory: 2M").tasks_needed(), 3.0, "6 MiB by 2");
}

#[test]
fn measurement_is_missing_only_if_a_target_needs_it() {
    // All `TASKS` have a measurement of memory, but one lacks its processor time.
    assert!(load_for("cpu: 0.5, memory: 2M").unmeasured.is_some());
    assert!(load_for("cpu: 1, memory: 2M").unmeasured.is_some());
    assert!(load_for("memory: 6M").unmeasured.is_none());
}

#[test]
fn task_that_waits_for_its_node_counts_as_pending() {
    assert!(!load_on("n1", "memory: 6M").has_pending);
    assert!(load_on("down", "memory: 6M").has_pending);
}
