//! Explanations of tasks that do not run, and plans of service changes.

use std::time::{Duration, Instant};

use actors_state::store;
use protocol::{
    objects::{Node, Task, TaskState, TaskStatus, Volume},
    swarm::{ExplainRequest, PlanRequest, PlannedTask, planned_task::Action},
    wire::{
        self, NodeSpec, NodeStatus, Placement, ReplicatedService, Resources, ServiceSpec,
        UpdateConfig, Version, node_spec::Availability, node_status::State, service_spec::Mode,
        update_config::UpdateOrder,
    },
};
use rand::{SeedableRng, rngs::StdRng};

use super::{NOW, View, refusal, spec, task, write};
use crate::control::{
    Error,
    logic::{
        explain,
        plan::{self, PlanTime},
        service,
    },
    validate::ValidService,
};

pub(super) fn node(id: &str, memory_bytes: i64, availability: Availability) -> Node {
    wire::Node {
        id: id.to_owned(),
        spec: Some(NodeSpec { availability: availability.into(), ..NodeSpec::default() }),
        description: Some(wire::NodeDescription {
            hostname: id.to_owned(),
            resources: Some(Resources { memory_bytes, ..Resources::default() }),
            ..wire::NodeDescription::default()
        }),
        status: Some(NodeStatus { state: State::Ready.into(), ..NodeStatus::default() }),
        ..wire::Node::default()
    }
    .into()
}

pub(super) const MIB: i64 = 1 << 20;

/// A drained node, and a small node that accepts tasks.
pub(super) fn nodes() -> View {
    write(&View::default(), |transaction| {
        transaction.create(node("drained", 64 * MIB, Availability::Drain))?;
        transaction.create(node("small", 32 * MIB, Availability::Active))
    })
    .unwrap()
}

pub(super) fn wanted(replicas: u64, memory_bytes: i64) -> ServiceSpec {
    let mut spec = task(|task| {
        let reservations = Some(Resources { memory_bytes, ..Resources::default() });
        let resources = wire::ResourceRequirements { reservations, ..Default::default() };
        task.resources = Some(resources);
        // Nodes that report no runtimes run every image except `host`.
        if let Some(wire::task_spec::Runtime::Container(container)) = &mut task.runtime {
            container.image = "redis".to_owned();
        }
    });
    spec.mode = Some(Mode::Replicated(ReplicatedService { replicas }));
    spec
}

/// The planned tasks, and how many others stay and are left out.
type PlanOutcome = Result<(Vec<PlannedTask>, u64, u64), Error>;

fn ask(view: &View, request: PlanRequest) -> PlanOutcome {
    #[expect(clippy::disallowed_methods, reason = "any point in time will do")]
    let instant = Instant::now() + Duration::from_secs(60);
    let mut random = StdRng::seed_from_u64(1);
    let answer = plan::answer(view, request, PlanTime { wall: NOW, instant }, &mut random)?;
    Ok((answer.tasks, answer.kept, answer.left_out))
}

pub(super) fn plan_new(view: &View, spec: ServiceSpec) -> PlanOutcome {
    ask(view, PlanRequest { spec: Some(spec), ..PlanRequest::default() })
}

pub(super) fn planned(slot: u64, action: Action, node: &str, reason: &str) -> PlannedTask {
    let (node_id, reason) = (node.to_owned(), reason.to_owned());
    PlannedTask { slot, action: action.into(), node_id, reason, ..PlannedTask::default() }
}

/// The service `web`, whose tasks run on the small node.
fn running(replicas: u64) -> View {
    running_as(replicas, &wanted(replicas, 0))
}

fn running_as(replicas: u64, spec: &ServiceSpec) -> View {
    let valid = ValidService::try_from(Some(spec.clone())).unwrap();
    let view =
        write(&nodes(), |transaction| service::create(transaction, "s1".into(), &valid, NOW));
    write(&view.unwrap(), |transaction| {
        (1..=replicas).try_for_each(|slot| {
            let status = TaskStatus { state: TaskState::RUNNING, ..TaskStatus::default() };
            transaction.create(Task {
                id: format!("t{slot}").as_str().into(),
                service_id: "s1".into(),
                slot,
                node_id: "small".into(),
                spec_version: Some(0),
                spec: spec.task.clone().unwrap().into(),
                desired_state: TaskState::RUNNING,
                status,
                ..Task::default()
            })
        })
    })
    .unwrap()
}

pub(super) fn plan_update(view: &View, spec: ServiceSpec) -> PlanOutcome {
    let service_version = Some(Version { index: 2 });
    ask(view, PlanRequest { spec: Some(spec), service_id: "s1".to_owned(), service_version })
}

#[test]
fn new_service_is_scheduled_until_resources_run_out() {
    let (tasks, kept, left_out) = plan_new(&nodes(), wanted(3, 16 * MIB)).unwrap();
    let reason = "no suitable node (insufficient resources on 1 node; \
                  1 node not available for new tasks)";
    let short = |task: &PlannedTask| (task.node_id.clone(), task.reason.clone());
    assert_eq!(tasks.len(), 3);
    assert!(tasks.iter().all(|task| task.action() == Action::Create));
    let placed = tasks.iter().filter(|task| task.node_id == "small").count();
    assert_eq!((placed, kept, left_out), (2, 0, 0));
    let waiting = tasks.iter().find(|task| task.node_id.is_empty()).map(short).unwrap();
    let same_words = |text: &str| {
        let mut words: Vec<_> = text.split(['(', ')', ';', ' ']).map(str::to_owned).collect();
        words.sort();
        words
    };
    assert_eq!(same_words(&waiting.1), same_words(reason));
}

#[test]
fn an_update_says_which_slots_it_replaces_stops_and_keeps() {
    let view = running(2);
    assert_eq!(plan_update(&view, wanted(2, 0)).unwrap(), (vec![], 2, 0));
    let more = vec![planned(3, Action::Create, "small", "")];
    assert_eq!(plan_update(&view, wanted(3, 0)).unwrap(), (more, 2, 0));
    let less = vec![planned(2, Action::Stop, "small", "")];
    assert_eq!(plan_update(&view, wanted(1, 0)).unwrap(), (less, 1, 0));
    let (tasks, kept, _) = plan_update(&view, wanted(2, 4 * MIB)).unwrap();
    let replaced = |slot| planned(slot, Action::Replace, "small", "");
    assert_eq!((tasks, kept), (vec![replaced(1), replaced(2)], 0));
}

#[test]
fn old_tasks_make_room_for_new_ones() {
    let spec = |memory_mib: i64, order: UpdateOrder| {
        let update = Some(UpdateConfig { order: order.into(), ..UpdateConfig::default() });
        ServiceSpec { update, ..wanted(1, memory_mib * MIB) }
    };
    let (stop_first, start_first) = (UpdateOrder::StopFirst, UpdateOrder::StartFirst);
    let planned_for = |used_mib, memory_mib, order| {
        let view = running_as(1, &spec(used_mib, order));
        let (mut tasks, ..) = plan_update(&view, spec(memory_mib, order)).unwrap();
        let task = tasks.remove(0);
        (task.node_id, task.reason.split(" (").next().unwrap_or_default().to_owned())
    };
    // The node has 32 MiB.
    for (used_mib, memory_mib, order, node, reason) in [
        (32, 31, stop_first, "small", ""),
        (32, 33, stop_first, "", "no suitable node"),
        (16, 15, start_first, "small", ""),
        (32, 31, start_first, "small", "stops first: no room"),
        (32, 33, start_first, "", "no suitable node"),
    ] {
        let expected = (node.to_owned(), reason.to_owned());
        let row = format!("{used_mib} MiB, then {memory_mib} MiB, {order:?}");
        assert_eq!(planned_for(used_mib, memory_mib, order), expected, "{row}");
    }
}

#[test]
fn old_tasks_that_have_stopped_leave_room_for_later_new_ones() {
    let spec = |memory_mib: i64, parallelism| {
        let order = UpdateOrder::StartFirst.into();
        let update = Some(UpdateConfig { order, parallelism, ..UpdateConfig::default() });
        ServiceSpec { update, ..wanted(4, memory_mib * MIB) }
    };
    // The node has 32 MiB. The last number is that of the tasks that stop first.
    for (used_mib, memory_mib, parallelism, expected) in
        [(6, 5, 1, 0), (6, 5, 2, 0), (6, 5, 0, 0), (8, 7, 1, 4), (8, 4, 1, 1)]
    {
        let view = running_as(4, &spec(used_mib, parallelism));
        let (tasks, ..) = plan_update(&view, spec(memory_mib, parallelism)).unwrap();
        let placed = tasks.iter().filter(|task| task.node_id == "small").count();
        let first = tasks.iter().filter(|task| task.reason == "stops first: no room").count();
        let row = format!("{used_mib} MiB, then {memory_mib} MiB, {parallelism} at a time");
        assert_eq!((placed, first), (4, expected), "{row}");
    }
}

#[test]
fn room_that_later_slots_would_leave_does_not_hide_a_stuck_update() {
    for order in [UpdateOrder::StartFirst, UpdateOrder::StopFirst].map(i32::from) {
        let spec = |memory_mib: i64| {
            let update = Some(UpdateConfig { order, parallelism: 1, ..UpdateConfig::default() });
            ServiceSpec { update, ..wanted(3, memory_mib * MIB) }
        };
        // The slots 2 and 3 fill the only node that accepts tasks.
        let view = write(&running_as(3, &spec(16)), |transaction| {
            let first = Task::clone(transaction.task(&"t1".into()).expect("it exists"));
            transaction.update(Task { node_id: "drained".into(), ..first })
        });
        let (tasks, ..) = plan_update(&view.unwrap(), spec(4)).unwrap();
        let nodes: Vec<_> = tasks.iter().map(|task| task.node_id.as_str()).collect();
        assert_eq!(nodes, ["", "small", "small"]);
        assert!(tasks[0].reason.starts_with("no suitable node"), "{tasks:?}");
    }
}

#[test]
fn slot_that_waits_for_room_is_replaced_last_and_a_volume_changes_nothing() {
    let view = write(&running_as(3, &wanted(3, 16 * MIB)), |transaction| {
        let mut first = Task::clone(transaction.task(&"t1".into()).expect("it exists"));
        first.node_id = Default::default();
        (first.status.state, first.status.err) = (TaskState::PENDING, "no suitable node".into());
        transaction.update(first)?;
        let annotations = Some(wire::Annotations { name: "data".into(), ..Default::default() });
        let spec = Some(wire::VolumeSpec { annotations, ..Default::default() });
        let volume_info = Some(wire::VolumeInfo { volume_id: "made".into(), ..Default::default() });
        let volume = wire::Volume { id: "v".into(), spec, volume_info, ..Default::default() };
        transaction.create(Volume::from(volume))
    });
    let (tasks, ..) = plan_update(&view.unwrap(), wanted(3, 4 * MIB)).unwrap();
    let nodes: Vec<_> = tasks.iter().map(|task| task.node_id.as_str()).collect();
    assert_eq!(nodes, ["small"; 3], "{tasks:?}");
}

#[test]
fn plan_is_rejected_like_the_change_itself() {
    let view = running(1);
    let text = |outcome: Result<_, Error>| refusal(&outcome.expect_err("refused"));
    let unnamed = spec(|spec| spec.annotations = None);
    assert_eq!(text(plan_new(&view, unnamed)), "IA: meta: name must be provided");
    let taken = "AE: name conflicts with an existing object: service web already exists";
    assert_eq!(text(plan_new(&view, wanted(1, 0))), taken);
    let service_version = Some(Version { index: 9 });
    let stale =
        PlanRequest { spec: Some(wanted(1, 0)), service_id: "s1".to_owned(), service_version };
    assert_eq!(text(ask(&view, stale)), "UK: update out of sequence");
}

#[test]
fn large_plan_is_truncated() {
    let (tasks, _, left_out) = plan_new(&View::default(), wanted(1500, 0)).unwrap();
    assert_eq!((tasks.len(), left_out), (1000, 500));
    assert!(tasks.iter().all(|task| task.reason == "no suitable node"));
    let (_, kept, left_out) = plan_update(&running(30), wanted(1530, 0)).unwrap();
    assert_eq!((kept, left_out), (30, 500), "new tasks replace none");
}

#[test]
fn pending_task_is_compared_with_every_node() {
    let view = running(1);
    let view = write(&view, |transaction| {
        let mut spec = wanted(1, 48 * MIB).task.unwrap();
        let constraints = vec!["node.hostname==drained".to_owned()];
        spec.placement = Some(Placement { constraints, ..Placement::default() });
        transaction.create(Task {
            id: "t2".into(),
            service_id: "s1".into(),
            slot: 2,
            spec: spec.into(),
            desired_state: TaskState::RUNNING,
            status: TaskStatus {
                state: TaskState::PENDING,
                err: "no suitable node".into(),
                timestamp: Some(NOW),
                ..TaskStatus::default()
            },
            ..Task::default()
        })?;
        Ok::<_, store::Error>(())
    })
    .unwrap();
    let request = ExplainRequest { service_id: "s1".to_owned(), ..ExplainRequest::default() };
    let answer = explain::answer(&view, &request).unwrap();
    let [task] = &answer.tasks[..] else { panic!("one task waits: {:?}", answer.tasks) };
    assert_eq!((&*task.task_id, &*task.reason, task.since), ("t2", "no suitable node", Some(NOW)));
    let failed: Vec<_> = task.failed.iter().map(|one| (&*one.filter, one.nodes)).collect();
    assert_eq!(failed.len(), 2);
    assert!(failed.contains(&("ready", 1)) && failed.contains(&("resources", 1)), "{failed:?}");
    let nearest = task.nearest.as_ref().unwrap();
    assert_eq!(nearest.node_id, "drained");
    let lacks: Vec<_> = nearest.lacks.iter().map(|lack| (&*lack.text, &*lack.remedy)).collect();
    assert_eq!(lacks, [("its availability is DRAIN", "activate the node")]);
    let request = ExplainRequest { task_id: "t1".to_owned(), ..ExplainRequest::default() };
    let answer = explain::answer(&view, &request).unwrap();
    assert_eq!((&*answer.tasks[0].node_id, answer.tasks[0].failed.len()), ("small", 0));
}

#[test]
fn invalid_explain_requests_are_rejected() {
    let check = |service: &str, task: &str, expected: &str| {
        let request = ExplainRequest { service_id: service.to_owned(), task_id: task.to_owned() };
        let error = explain::answer(&nodes(), &request).expect_err("refused");
        assert_eq!(refusal(&error), expected);
    };
    check("", "", "IA: invalid argument");
    check("s9", "", "NF: service s9 not found");
    check("", "t9", "NF: task t9 not found");
    check("s9", "t9", "IA: a service or a task can be explained, not both at once");
}
