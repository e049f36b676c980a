//! Which of the suitable nodes gets a task, and properties that hold for every sequence of changes.

use std::collections::BTreeMap;

use proptest::{collection::vec, prelude::*};

use super::*;

fn on(node: &str, service: &str, id: &str) -> Object {
    Task { service_id: service.into(), ..running(task(id), node) }.into()
}

#[test]
fn fewer_tasks_of_the_service_win_then_fewer_tasks() {
    let cases: [(&str, Vec<Object>, [&str; 2]); 3] = [
        ("fewer tasks of the service", vec![on("a", "s", "x")], ["1@b", ""]),
        ("fewer tasks in total", vec![on("a", "other", "x")], ["1@b", "2@a"]),
        (
            "tasks of the service before the total",
            vec![on("a", "s", "x"), on("b", "other", "y"), on("b", "other", "z")],
            ["1@b", "2@a"],
        ),
    ];
    for (row, tasks, expected) in cases {
        let nodes = [plain("a").into(), plain("b").into()].into_iter().chain(tasks);
        let tasks = ["1", "2"].map(|id| task(id).into());
        let outcomes = outcome(nodes.chain(tasks));
        for (outcome, expected) in outcomes.iter().zip(expected) {
            assert!(outcome.starts_with(expected), "{row}: {outcome}");
        }
    }
}

/// The nodes of `count` services with one task each. The services are created one after the other;
/// `next` changes the store before each.
fn of_services(
    nodes: impl IntoIterator<Item = Node>,
    count: usize,
    next: impl Fn(&mut Transaction),
) -> Vec<String> {
    let mut view = with(nodes.into_iter().map(Object::from));
    let mut board = board(view.clone());
    let mut places = Vec::new();
    for number in 0..count {
        view = commit(&mut board, &view, |tx| {
            next(tx);
            let service = format!("service {number}");
            tx.create(Task { service_id: service.as_str().into(), ..task(&service) }).unwrap();
        });
        let decisions = decide_all(&mut board);
        assert_eq!(decisions.len(), 1);
        places.push(text(&decisions[0]).split_once('@').expect("it has a node").1.to_owned());
        view = carry_out(&mut board, &view, decisions);
    }
    places
}

#[test]
fn no_node_of_an_idle_cluster_is_preferred_by_all_services() {
    let nodes = || ["a", "b", "c"].map(plain);
    let remove_all = |tx: &mut Transaction| {
        let tasks: Vec<_> = tx.tasks().map(|task| task.id.as_id().clone()).collect();
        tasks.iter().for_each(|id| tx.remove(protocol::objects::Kind::Task, id).unwrap());
    };
    let places = of_services(nodes(), 60, remove_all);
    for node in ["a", "b", "c"] {
        let count = places.iter().filter(|place| *place == node).count();
        assert!((10..=30).contains(&count), "{count} of 60 services chose {node}");
    }
    assert_eq!(of_services(nodes(), 60, remove_all), places, "SCHED-3");
}

#[test]
fn the_emptier_nodes_fill_up_first() {
    let nodes = [plain("a").into(), plain("b").into()];
    let existing = ["x", "y", "z"].map(|id| on("a", "s", id));
    let tasks = ["1", "2", "3", "4", "5"].map(|id| task(id).into());
    let outcomes = outcome(nodes.into_iter().chain(existing).chain(tasks));
    assert_eq!(outcomes[..3], ["1@b", "2@b", "3@b"], "the emptier node first");
    assert_ne!(outcomes[3][1..], outcomes[4][1..], "then in turn");
}

#[test]
fn full_nodes_are_skipped_and_the_other_tasks_get_a_reason() {
    let nodes = [plain("a").into(), plain("b").into()];
    let group = (1..=5).map(|id| reserving(&id.to_string(), 1_000_000_000, 0).into());
    let reason = "no suitable node (insufficient resources on 2 nodes)";
    let outcomes = outcome(nodes.into_iter().chain(group));
    let on = |node: &str| outcomes.iter().filter(|outcome| outcome.ends_with(node)).count();
    assert_eq!((on("@a"), on("@b"), &*outcomes[4]), (2, 2, reason), "full nodes are skipped");
}

#[test]
fn services_come_before_tasks_without_a_service() {
    let alone = |id: &str| {
        let task = reserving(id, 2_000_000_000, 0);
        Object::from(Task { service_id: "".into(), spec_version: None, ..task })
    };
    let objects = [plain("a").into(), alone("1"), reserving("2", 2_000_000_000, 0).into()];
    let full = "no suitable node (insufficient resources on 1 node)";
    assert_eq!(outcome(objects), ["2@a", full], "tasks of services first");
}

#[test]
fn tasks_without_a_service_share_a_class_only_if_their_requirements_are_equal() {
    let alone = |id: &str, nano_cpus: i64| {
        let task = reserving(id, nano_cpus, 0);
        Object::from(Task { service_id: "".into(), spec_version: None, ..task })
    };
    let objects = [
        plain("a").into(),
        plain("b").into(),
        alone("1", 1_500_000_000),
        alone("2", 1_500_000_000),
        alone("3", 500_000_000),
        alone("4", 1_500_000_000),
    ];
    let outcomes = outcome(objects);
    let on_any = |id: &str| outcomes.iter().any(|outcome| outcome.starts_with(&format!("{id}@")));
    let full = "no suitable node (insufficient resources on 2 nodes)".to_owned();
    assert!(["1", "2", "3"].into_iter().all(on_any) && outcomes.contains(&full), "{outcomes:?}");
}

#[test]
fn pass_ends_and_the_next_one_continues() {
    let nodes = (0..50).map(|number| plain(&format!("n{number:02}")).into());
    let tasks = (0..300).map(|number| task(&format!("t{number:03}")).into());
    let mut board = board(with(nodes.chain(tasks)));
    let (mut decided, mut passes) = (BTreeMap::new(), 0);
    while !board.is_idle() {
        let decisions = board.decide(begun(), 20, 200);
        assert!(decisions.len() <= 20, "SCHED-4");
        passes += 1;
        for decision in decisions {
            assert!(decided.insert(decision.task.id.clone(), text(&decision)).is_none());
        }
    }
    assert_eq!(decided.len(), 300);
    assert!(passes >= (300 + 50) / 20);
    for number in 0..50 {
        let node = format!("@n{number:02}");
        let count = decided.values().filter(|outcome| outcome.ends_with(&node)).count();
        assert_eq!(count, 6, "{node}");
    }
}

#[test]
fn a_small_service_does_not_wait_for_a_large_one() {
    let of = |service: &str, id: String, bytes: usize| {
        let mut task = asking(&id, |spec| spec.force_update = 1);
        task.service_id = service.into();
        let labels = [("x".to_owned(), "y".repeat(bytes))].into();
        task.service_annotations = Arc::new(wire::Annotations { labels, ..Default::default() });
        Object::from(task)
    };
    for (count, bytes) in [(100, 0), (10, 200_000)] {
        let large = (0..count).map(|number| of("a", format!("a{number:03}"), bytes));
        let small = ["1", "2"].map(|id| of("z", id.to_owned(), 0));
        let mut board = board(with(large.chain(small).chain([plain("n").into()])));
        let decisions = board.decide(begun(), 1000, 10);
        let services = decisions.iter().map(|decision| decision.task.service_id.as_str());
        assert_eq!(services.clone().take(3).collect::<Vec<_>>(), ["z", "z", "a"]);
        let expected = if bytes == 0 { 10 } else { 3 };
        assert_eq!(services.count(), expected, "a large task counts as several");
    }
}

#[test]
fn pass_makes_no_more_decisions_than_allowed() {
    let tasks = (0..30).map(|number| task(&format!("t{number:02}")).into());
    let mut board = board(with(tasks.chain([plain("a").into()])));
    assert_eq!(board.decide(begun(), 1000, 7).len(), 7);
    assert_eq!(board.decide(begun(), 1000, 0).len(), 0);
    assert_eq!(board.decide(begun(), 1000, 100).len(), 23);
    assert!(board.is_idle());
}

/// A step of a generated scenario.
#[derive(Clone, Debug)]
enum Step {
    Task { id: u8, node: u8, state: u8, size: u8, stops: bool },
    Node { id: u8, ready: bool, rack: u8, size: u8 },
    Remove { id: u8, is_node: bool },
    Decide { steps: usize },
    Fail { id: usize },
    Commit,
    Resync,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0..12u8, 0..4u8, 0..6u8, 0..4u8, any::<bool>())
            .prop_map(|(id, node, state, size, stops)| Step::Task { id, node, state, size, stops }),
        2 => (0..4u8, any::<bool>(), 0..3u8, 0..4u8)
            .prop_map(|(id, ready, rack, size)| Step::Node { id, ready, rack, size }),
        1 => (0..12u8, any::<bool>()).prop_map(|(id, is_node)| Step::Remove { id, is_node }),
        4 => (1..40usize).prop_map(|steps| Step::Decide { steps }),
        1 => (0..4usize).prop_map(|id| Step::Fail { id }),
        3 => Just(Step::Commit),
        1 => Just(Step::Resync),
    ]
}

/// A scheduler state and the store that it follows, with the in-flight decisions between them.
struct Replay {
    board: SchedulerState,
    view: View,
    in_flight: Vec<SchedulingDecision>,
}

impl Replay {
    fn commit(&mut self, write: impl FnOnce(&mut Transaction)) {
        self.view = commit(&mut self.board, &self.view.clone(), write);
    }

    fn put_task(&mut self, id: u8, node: u8, state: u8, size: u8, stops: bool) {
        let id = format!("t{id:02}");
        let state = [
            TaskState::PENDING,
            TaskState::PENDING,
            TaskState::RUNNING,
            TaskState::FAILED,
            TaskState::COMPLETE,
            TaskState::NEW,
        ][usize::from(state)];
        let mut after = match size {
            0 => publishing(&id, 80),
            size => reserving(&id, i64::from(size) * 400_000_000, GIB / 8),
        };
        let spread = wire::SpreadOver { spread_descriptor: "node.labels.rack".to_owned() };
        let preference = Some(wire::placement_preference::Preference::Spread(spread));
        if size == 2 {
            Arc::make_mut(&mut after.spec).placement = Some(wire::Placement {
                preferences: vec![wire::PlacementPreference { preference }],
                max_replicas: 2,
                ..Default::default()
            });
        }
        after.status.state = state;
        if state > TaskState::PENDING {
            after.node_id = ["n0", "n1", "n2", "gone"][usize::from(node)].into();
        }
        if stops {
            after.desired_state = TaskState::SHUTDOWN;
        }
        self.commit(|tx| match tx.task(&after.id).cloned() {
            // The spec of a task never changes, and neither does its node once it has one.
            Some(before) if before.node_id.is_empty() || state >= before.status.state => {
                let node_id = match before.node_id.is_empty() {
                    true => after.node_id.clone(),
                    false => before.node_id.clone(),
                };
                let spec = before.spec.clone();
                let endpoint = before.endpoint.clone();
                let meta = before.meta;
                tx.update(Task { node_id, spec, endpoint, meta, ..after }).unwrap();
            }
            Some(_) => {}
            None => tx.create(after).unwrap(),
        });
    }

    fn put_node(&mut self, id: u8, ready: bool, rack: u8, size: u8) {
        let after = node(&format!("n{id}"), |node| {
            let labels = [("rack".to_owned(), rack.to_string())].into();
            let spec = node.spec.as_mut().expect("a spec");
            spec.annotations = Some(wire::Annotations { labels, ..Default::default() });
            if !ready {
                spec.set_availability(Availability::Drain);
            }
            let description = node.description.as_mut().expect("a description");
            let resources = description.resources.as_mut().expect("resources");
            resources.nano_cpus = i64::from(size) * 1_000_000_000;
        });
        self.commit(|tx| match tx.node(&after.id).map(|node| node.meta) {
            Some(meta) => tx.update(Node { meta, ..after }).unwrap(),
            None => tx.create(after).unwrap(),
        });
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Task { id, node, state, size, stops } => {
                self.put_task(id, node, state, size, stops);
            }
            Step::Node { id, ready, rack, size } => self.put_node(id, ready, rack, size),
            Step::Remove { id, is_node } => self.commit(|tx| {
                let (kind, id) = match is_node {
                    true => (protocol::objects::Kind::Node, format!("n{}", id % 4)),
                    false => (protocol::objects::Kind::Task, format!("t{id:02}")),
                };
                tx.remove(kind, &id.as_str().into()).ok();
            }),
            Step::Decide { steps } => {
                self.in_flight.extend(self.board.decide(begun(), steps, 200));
            }
            Step::Fail { id } if id < self.in_flight.len() => {
                let decision = self.in_flight.remove(id);
                self.board.requeue(&decision);
            }
            Step::Fail { .. } => {}
            Step::Commit => {
                let (decisions, mut failed) = (std::mem::take(&mut self.in_flight), Vec::new());
                self.commit(|tx| failed = write(tx, decisions));
                failed.iter().for_each(|decision| self.board.requeue(decision));
            }
            Step::Resync => self.board.resync(self.view.clone()),
        }
        self.board.verify();
    }

    /// Runs passes until nothing is left to decide. Returns the node of each task, or the reason
    /// that it shows.
    fn rest(mut self) -> BTreeMap<String, String> {
        for _ in 0..20 {
            self.take(Step::Decide { steps: 1000 });
            self.take(Step::Commit);
        }
        assert!(self.board.is_idle() && self.in_flight.is_empty());
        let shown = |task: &Arc<Task>| {
            let text = match task.node_id.is_empty() {
                true => task.status.err.to_string(),
                false => format!("@{}", task.node_id),
            };
            (task.id.to_string(), text)
        };
        self.view.tasks().map(shown).collect()
    }
}

fn three_nodes() -> View {
    with(["n0", "n1", "n2"].map(|id| plain(id).into()))
}

proptest! {
    /// After any sequence of changes, the updated state equals a complete scan of the store
    /// (SCHED-5), and makes the same decisions as a newly loaded one.
    #[test]
    fn updated_state_equals_a_newly_loaded_one(steps in vec(step(), 1..60)) {
        let view = three_nodes();
        let mut replay = Replay { board: board(view.clone()), view, in_flight: Vec::new() };
        steps.into_iter().for_each(|step| replay.take(step));
        replay.take(Step::Commit);
        let fresh = Replay {
            board: board(replay.view.clone()),
            view: replay.view.clone(),
            in_flight: Vec::new(),
        };
        prop_assert_eq!(replay.rest(), fresh.rest());
    }

    /// A second run on the same store decides nothing.
    #[test]
    fn second_run_decides_nothing(steps in vec(step(), 1..40)) {
        let view = three_nodes();
        let mut replay = Replay { board: board(view.clone()), view, in_flight: Vec::new() };
        steps.into_iter().for_each(|step| replay.take(step));
        for _ in 0..20 {
            replay.take(Step::Decide { steps: 1000 });
            replay.take(Step::Commit);
        }
        let mut again = board(replay.view);
        prop_assert_eq!(decide_all(&mut again), []);
    }

    /// No node is overcommitted, and the order in which tasks are created does not matter.
    #[test]
    fn no_node_is_overcommitted(
        sizes in vec((1..4i64, 0..5i64), 1..80),
        count in 1..6usize,
        turn in 0..80usize,
    ) {
        let nodes = || (0..count).map(|id| Object::from(plain(&format!("n{id}"))));
        let tasks: Vec<_> = sizes.iter().enumerate().map(|(number, (cpus, memory))| {
            reserving(&number.to_string(), cpus * 300_000_000, memory * GIB / 4)
        }).collect();
        let objects = nodes().chain(tasks.iter().cloned().map(Object::from));
        let decisions = decide_all(&mut board(with(objects)));
        let (mut used, mut placed) = (BTreeMap::<_, (i64, i64)>::new(), 0);
        for decision in &decisions {
            if let SchedulingOutcome::Assigned { node, .. } = &decision.outcome {
                let number: usize = decision.task.id.as_str().parse().expect("a number");
                let used = used.entry(node.clone()).or_default();
                used.0 += sizes[number].0 * 300_000_000;
                used.1 += sizes[number].1 * GIB / 4;
                placed += 1;
            }
        }
        prop_assert!(
            used.values().all(|(cpus, memory)| *cpus <= 2_000_000_000 && *memory <= 4 * GIB)
        );
        prop_assert_eq!(decisions.len(), tasks.len(), "one decision for each task: {}", placed);

        let mut turned = tasks.clone();
        turned.rotate_left(turn % tasks.len());
        let view = with(nodes());
        let mut one_by_one = board(view.clone());
        commit(&mut one_by_one, &view, |tx| {
            turned.into_iter().for_each(|task| tx.create(task).unwrap());
        });
        let again: Vec<_> = decide_all(&mut one_by_one).iter().map(text).collect();
        prop_assert_eq!(again, decisions.iter().map(text).collect::<Vec<_>>());
    }
}
