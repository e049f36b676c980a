//! Small clusters, described in one line, for the tests of all orchestrators.

use std::{sync::Arc, time::Duration};

use actors_runtime::{
    environment::testing::BEGINNING,
    supervision::{ActorRegistry, RestartBudget, Tree},
};
use actors_state::store::{Changes, Transaction, View};
use prost_types::Timestamp;
use protocol::{
    id::NodeId,
    objects::{Cluster, Node, Object, Service, Task, TaskState, TaskStatus},
    wire::{
        self, Annotations, GlobalJob, GlobalService, JobStatus, Placement, ReplicatedJob,
        ReplicatedService, RestartPolicy, ServiceSpec, TaskSpec, Version, node_spec::Availability,
        node_status::State, restart_policy::RestartCondition, service_spec::Mode,
        update_config::UpdateOrder,
    },
};
use tokio::task::LocalSet;

use super::task::{is_job, job_iteration};

/// The spec version of the service, and of its tasks unless they are outdated.
const VERSION: u64 = 7;

/// The current iteration of a job.
const ITERATION: u64 = 2;

/// The mode of a global service.
pub(super) const GLOBAL: Mode = Mode::Global(GlobalService {});

/// The mode of a global job.
pub(super) const GLOBAL_JOB: Mode = Mode::GlobalJob(GlobalJob {});

/// The mode of a replicated job with nine tasks.
pub(super) const JOB: Mode =
    Mode::ReplicatedJob(ReplicatedJob { max_concurrent: 9, total_completions: 9 });

/// A time in seconds since the start of a test.
pub(super) fn at(seconds: i64) -> Timestamp {
    Timestamp { seconds: BEGINNING + seconds, nanos: 0 }
}

/// A task spec with a restart policy.
pub(crate) fn spec(condition: RestartCondition, max_attempts: u64) -> TaskSpec {
    let restart = RestartPolicy { condition: condition.into(), max_attempts, ..Default::default() };
    TaskSpec { restart: Some(restart), ..Default::default() }
}

/// A task spec with a placement constraint.
pub(super) fn constrained(constraint: &str) -> TaskSpec {
    let constraints = vec![constraint.to_owned()];
    let placement = Some(Placement { constraints, ..Default::default() });
    TaskSpec { placement, ..Default::default() }
}

/// The service `s`.
pub(crate) fn service(replicas: u64, task: &TaskSpec) -> Service {
    service_in(Mode::Replicated(ReplicatedService { replicas }), task)
}

/// The service `s` in any mode. A job is in its second iteration.
pub(super) fn service_in(mode: Mode, task: &TaskSpec) -> Service {
    let spec = ServiceSpec {
        annotations: Some(Annotations { name: "web".to_owned(), ..Default::default() }),
        task: Some(task.clone()),
        mode: Some(mode),
        ..Default::default()
    };
    let service = wire::Service { id: "s".to_owned(), spec: Some(spec), ..Default::default() };
    let mut service = Service { spec_version: Some(VERSION), ..Service::from(service) };
    let status =
        JobStatus { job_iteration: Some(Version { index: ITERATION }), last_execution: None };
    service.job_status = is_job(&service).then_some(status);
    service
}

/// The service with the update order START_FIRST.
pub(super) fn starting_first(mut service: Service) -> Service {
    let order = UpdateOrder::StartFirst.into();
    let update = wire::UpdateConfig { order, ..Default::default() };
    Arc::make_mut(&mut service.spec).update = Some(update);
    service
}

/// The tasks of the service `s`, oldest first, with the IDs `t1`, `t2` and so on. Each word is one task:
/// `slot[!~][+][#iteration]:observed[>desired][@node]`. `!` is a task with an older spec, `~` one with
/// only an older spec version, because something else in the service has changed. `+` is a first
/// attempt. The iteration is that of the update that has created the task.
pub(crate) fn tasks(words: &str, spec: &TaskSpec) -> Vec<Task> {
    let words = words.split_whitespace().zip(1..);
    words.map(|(word, number)| task(word, number, spec)).collect()
}

/// The same tasks for a service in any mode. Those of a job should complete, and the iteration is that of
/// the job: the current one unless the word contains another.
pub(super) fn tasks_of(service: &Service, words: &str) -> Vec<Task> {
    let mut tasks = tasks(words, service.task_spec().unwrap());
    for task in tasks.iter_mut().filter(|_| is_job(service)) {
        let iteration = match std::mem::take(&mut task.update_iteration) {
            0 => job_iteration(service),
            named => named.into(),
        };
        task.job_iteration = Some(Arc::new(iteration));
        if task.desired_state == TaskState::RUNNING {
            task.desired_state = TaskState::COMPLETE;
        }
    }
    tasks
}

fn task(word: &str, number: i64, spec: &TaskSpec) -> Task {
    let (word, node) = word.split_once('@').unwrap_or((word, ""));
    let (slot, states) = word.split_once(':').expect("a colon after the slot");
    let (observed, desired) = states.split_once('>').unwrap_or((states, "running"));
    let (slot, iteration) = slot.split_once('#').unwrap_or((slot, "0"));
    let (slot, first_attempt) = slot.strip_suffix('+').map_or((slot, false), |slot| (slot, true));
    let (is_dirty, is_older) = (slot.ends_with('!'), slot.ends_with(['!', '~']));
    let mut spec = spec.clone();
    spec.force_update = is_dirty.into();
    let mut task = Task {
        id: format!("t{number}").as_str().into(),
        service_id: "s".into(),
        slot: slot.trim_end_matches(['!', '~']).parse().expect("the number of a slot"),
        node_id: node.into(),
        desired_state: state(desired),
        spec: Arc::new(spec),
        spec_version: Some(VERSION - u64::from(is_older)),
        status: TaskStatus {
            state: state(observed),
            timestamp: Some(at(number)),
            ..TaskStatus::default()
        },
        update_iteration: iteration.parse().expect("the number of an iteration"),
        first_attempt,
        ..Task::default()
    };
    task.meta.created_at = Some(at(number));
    task
}

/// A state by its name in lower case.
pub(crate) fn state(name: &str) -> TaskState {
    let state = wire::TaskState::from_str_name(&name.to_uppercase());
    TaskState::from(i32::from(state.expect("the name of a state")))
}

pub(super) fn node(id: &str, state: State, availability: Availability) -> Node {
    let spec = wire::NodeSpec { availability: availability.into(), ..Default::default() };
    let status = wire::NodeStatus { state: state.into(), ..Default::default() };
    wire::Node { id: id.to_owned(), spec: Some(spec), status: Some(status), ..Default::default() }
        .into()
}

/// `n1` and `n2` are ready and active. `down` and `drained` are in the state of their name.
pub(crate) fn nodes() -> Vec<Node> {
    vec![
        node("n1", State::Ready, Availability::Active),
        node("n2", State::Ready, Availability::Active),
        node("down", State::Down, Availability::Active),
        node("drained", State::Ready, Availability::Drain),
    ]
}

/// A cluster object with a history limit.
pub(super) fn cluster(history_limit: i64) -> Cluster {
    let orchestration = wire::OrchestrationConfig {
        task_history_retention_limit: history_limit,
        ..Default::default()
    };
    let spec = wire::ClusterSpec {
        annotations: Some(Annotations { name: "default".to_owned(), ..Default::default() }),
        orchestration: Some(orchestration),
        ..Default::default()
    };
    wire::Cluster { id: "c".to_owned(), spec: Some(spec), ..Default::default() }.into()
}

/// A view with the nodes and other objects.
pub(super) fn view(objects: impl IntoIterator<Item = Object>) -> View {
    let nodes = nodes().into_iter().map(Object::from);
    let objects: Vec<_> = nodes.chain(objects).collect();
    commit(&View::default(), 100, |tx| {
        objects.into_iter().for_each(|object| tx.create(object).unwrap());
    })
}

/// A view with a service and its tasks.
pub(super) fn served(service: &Service, words: &str) -> View {
    let tasks = tasks_of(service, words).into_iter().map(Object::from);
    view(tasks.chain([service.clone().into()]))
}

/// The view after a transaction. `seconds` is its time since the start of the test.
pub(super) fn commit(view: &View, seconds: i64, write: impl FnOnce(&mut Transaction)) -> View {
    let mut transaction = Transaction::begin(view);
    write(&mut transaction);
    transaction.seal(view.index() + 1, at(seconds)).view
}

/// The view after two transactions, and their changes as one store event.
pub(super) fn merged(
    view: &View,
    first: impl FnOnce(&mut Transaction),
    second: impl FnOnce(&mut Transaction),
) -> (View, Changes) {
    let mut transaction = Transaction::begin(view);
    first(&mut transaction);
    let mut one = transaction.seal(view.index() + 1, at(9));
    let mut transaction = Transaction::begin(&one.view);
    second(&mut transaction);
    let two = transaction.seal(view.index() + 2, at(9));
    one.changes.then(&two.changes);
    (two.view, one.changes)
}

/// Changes a task in a transaction.
pub(super) fn change(tx: &mut Transaction, id: &str, change: impl FnOnce(&mut Task)) {
    let mut task = tx.task(&id.into()).expect("the task exists").as_ref().clone();
    change(&mut task);
    tx.update(task).unwrap();
}

/// Changes a node in a transaction.
pub(super) fn change_node(tx: &mut Transaction, id: &str, change: impl FnOnce(&mut Node)) {
    let mut node = tx.node(&id.into()).expect("the node exists").as_ref().clone();
    change(&mut node);
    tx.update(node).unwrap();
}

/// Sets the availability of a node.
pub(super) fn set_availability(node: &mut Node, availability: Availability) {
    Arc::make_mut(&mut node.spec).set_availability(availability);
}

/// Sets a label of a node.
pub(super) fn label(node: &mut Node, name: &str, value: &str) {
    let annotations = Arc::make_mut(&mut node.spec).annotations.get_or_insert_default();
    annotations.labels.insert(name.to_owned(), value.to_owned());
}

/// Sets the resources that a node offers.
pub(super) fn offer(node: &mut Node, resources: wire::Resources) {
    let description = node.description.get_or_insert_default();
    Arc::make_mut(description).resources = Some(resources);
}

/// The number of tasks with a desired state up to RUNNING.
pub(super) fn runnable(view: &View) -> usize {
    let tasks = view.tasks_of_service(&"s".into());
    tasks.filter(|task| task.desired_state <= TaskState::RUNNING).count()
}

/// Sets the node and the observed state of a task.
pub(super) fn observe(task: &mut Task, node: &str, observed: &str) {
    task.node_id = NodeId::from(node);
    task.status.state = state(observed);
}

/// Runs a test on a paused clock.
pub(super) fn run<T>(test: impl AsyncFnOnce(&Tree) -> T) -> T {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    LocalSet::new().block_on(&runtime.expect("a runtime"), async {
        let budget = RestartBudget { restarts: 0, window: Duration::from_secs(60) };
        let tree = Tree::root("test", budget, ActorRegistry::default(), |lost| panic!("{lost}"));
        let result = test(&tree).await;
        tree.stop().await;
        result
    })
}
