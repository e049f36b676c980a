//! The content of a new task.

use std::sync::Arc;

use actors_placement::allocator::{needs_no_allocation, pending_status};
use actors_state::store::View;
use prost_types::Timestamp;
use protocol::{
    docker_api::{DEFAULT_ROLE_LABEL, SocketRole},
    http::readiness::SUCCESSOR_LABEL,
    id::{NodeId, TaskId},
    objects::{Service, Task, TaskState, TaskStatus},
    swarm::{ComposeService, JobRun},
    wire::{Annotations, Driver, Endpoint, TaskSpec},
    workload::{SCHEDULED_AT, TaskRole, VersionedSpec, utc},
};

use super::{
    attempts::limited,
    instance::Instance,
    only_try,
    task::{is_job, job_iteration},
};

/// The content that all tasks of one service version share.
#[derive(Debug)]
pub(super) struct TaskTemplate {
    spec: Arc<TaskSpec>,
    annotations: Arc<Annotations>,
    facts: Option<Arc<ComposeService>>,
    endpoint: Option<Arc<Endpoint>>,
    log_driver: Option<Arc<Driver>>,
    service: Arc<Service>,
    spec_version: Option<u64>,
}

impl TaskTemplate {
    /// Returns the template for tasks that are not canaries. It shares equal parts with an `existing` task,
    /// to save memory. Tests can inject the bug of using the canaries' spec, to check that they notice it.
    pub(super) fn new(
        view: &View,
        service: &Arc<Service>,
        existing: Option<&Arc<Task>>,
        now: Timestamp,
    ) -> Self {
        let role =
            if injected_bug!(UnpromotedSpecUsed) { TaskRole::Canary } else { TaskRole::Regular };
        Self::for_role(view, service, role, existing, now)
    }

    /// Returns the template for canaries or for regular tasks, whose specs differ during a trial, completed
    /// with the defaults of the cluster. It shares equal parts with an `existing` task, to save memory.
    pub(super) fn for_role(
        view: &View,
        service: &Arc<Service>,
        role: TaskRole,
        existing: Option<&Arc<Task>>,
        now: Timestamp,
    ) -> Self {
        let VersionedSpec { spec: source, version: spec_version, .. } = service.spec_for(role);
        let mut spec = source.task.clone().unwrap_or_default();
        if let Some(run) = service.active_run() {
            adapt_to_run(&mut spec, run);
        }

        let mut blank = source.blank_task();
        if only_try::applies(view, &service.id, source, now) {
            blank.edit_facts(|facts| facts.is_tried_once = true);
        }
        let mut annotations = Arc::unwrap_or_clone(blank.service_annotations);
        let facts = blank.service_facts.map(Arc::unwrap_or_clone);
        let existing_facts = existing.and_then(|task| task.service_facts.as_ref());

        let cluster = view.default_cluster();
        if cluster.is_some_and(|cluster| cluster.spec.task_docker_api == Some(false)) {
            // The cluster does not replace a mounted Docker socket by its own API. This label tells the
            // node to give the task the engine's real socket by default.
            let socket_role = SocketRole::Engine.name().to_owned();
            annotations.labels.insert(DEFAULT_ROLE_LABEL.to_owned(), socket_role);
        }

        let defaults = cluster.and_then(|cluster| cluster.spec.task_defaults.as_ref());
        let default = defaults.and_then(|defaults| defaults.log_driver.as_ref());
        let log_driver = log_driver(spec.log_driver.as_ref(), default).map(Arc::new);

        let endpoint = source.endpoint.as_ref().map(|endpoint| {
            Arc::new(Endpoint { spec: Some(endpoint.clone()), ..Default::default() })
        });
        Self {
            spec: shared(existing.map(|task| &task.spec), spec),
            annotations: shared(existing.map(|task| &task.service_annotations), annotations),
            facts: facts.map(|facts| shared(existing_facts, facts)),
            endpoint,
            log_driver,
            service: service.clone(),
            spec_version,
        }
    }

    /// A new task. It is a first attempt; the creator of a restart clears that.
    pub(super) fn task(
        &self,
        id: TaskId,
        instance: &Instance,
        desired_state: TaskState,
        now: Timestamp,
    ) -> Task {
        let (slot, node_id) = match instance {
            Instance::Slot(slot) => (*slot, NodeId::default()),
            Instance::Node(node_id) => (0, node_id.clone()),
        };
        Task {
            annotations: (*instance == Instance::Slot(0))
                .then(|| Task::slot_zero_annotations(&self.annotations.name, &id)),
            id,
            slot,
            node_id,
            desired_state,
            spec: self.spec.clone(),
            spec_version: self.spec_version,
            service_id: self.service.id.clone(),
            service_annotations: self.annotations.clone(),
            service_facts: self.facts.clone(),
            endpoint: self.endpoint.clone(),
            log_driver: self.log_driver.clone(),
            job_iteration: is_job(&self.service).then(|| Arc::new(job_iteration(&self.service))),
            status: self.first_status(now),
            first_attempt: limited(&self.spec).is_some(),
            ..Task::default()
        }
    }

    /// NEW for a task that must pass the allocator, and otherwise PENDING.
    fn first_status(&self, now: Timestamp) -> TaskStatus {
        if needs_no_allocation(&self.service, &self.spec) {
            return pending_status(now);
        }
        TaskStatus {
            timestamp: Some(now),
            state: TaskState::NEW,
            message: "created".into(),
            ..TaskStatus::default()
        }
    }
}

/// Marks a task beside which another one serves, so that it does not count as running before its routes reach it.
pub(super) fn as_successor(mut task: Task) -> Task {
    if task.spec.is_proxied_container() {
        let labels = &mut Arc::make_mut(&mut task.service_annotations).labels;
        labels.insert(SUCCESSOR_LABEL.to_owned(), String::new());
    }
    task
}

fn shared<T: PartialEq>(existing: Option<&Arc<T>>, new: T) -> Arc<T> {
    existing.filter(|existing| ***existing == new).cloned().unwrap_or_else(|| Arc::new(new))
}

/// Adapts the task spec of a scheduled or one-off job to `run`: passes the due time in an environment
/// variable, and turns restarts off unless the user has set a restart policy.
fn adapt_to_run(spec: &mut TaskSpec, run: &JobRun) {
    // An empty policy has the condition NONE.
    spec.restart.get_or_insert_default();

    if let Some(container) = spec.container_mut() {
        container.env.push(format!("{SCHEDULED_AT}={}", utc(run.due_at)));
    }
}

/// Returns the log driver of a task. Options without a driver apply to the default of the cluster.
fn log_driver(own: Option<&Driver>, default: Option<&Driver>) -> Option<Driver> {
    match (own, default) {
        (Some(own), Some(default)) if own.name.is_empty() => {
            let mut driver = default.clone();
            driver.options.extend(own.options.clone());
            Some(driver)
        }
        _ => own.or(default).cloned(),
    }
}

#[cfg(test)]
mod tests {
    use protocol::wire::{EndpointSpec, PortConfig};

    use super::{
        super::testing::{GLOBAL_JOB, JOB, service, service_in},
        *,
    };

    #[test]
    fn log_options_without_a_driver_keep_the_default_of_the_cluster() {
        let driver = |name: &str, keys: &[&str]| Driver {
            name: name.into(),
            options: keys.iter().map(|key| ((*key).into(), String::new())).collect(),
        };
        let merged = |own| log_driver(Some(&own), Some(&driver("syslog", &["a"])));
        assert_eq!(merged(driver("", &["b"])), Some(driver("syslog", &["a", "b"])));
        assert_eq!(merged(driver("local", &["b"])), Some(driver("local", &["b"])));
    }

    #[test]
    fn first_task_of_a_replicated_job_has_slot_0_in_its_templates() {
        for (mode, instance, slot) in
            [(JOB, Instance::Slot(0), "0"), (GLOBAL_JOB, Instance::Node("n1".into()), "n1")]
        {
            let service = Arc::new(service_in(mode, &TaskSpec::default()));
            let template =
                TaskTemplate::new(&View::default(), &service, None, Timestamp::default());
            let new = template.task("t".into(), &instance, TaskState::READY, Timestamp::default());
            let task = Task { node_id: "n1".into(), ..new };
            let context =
                protocol::template::Context::of_task(&(&task).into(), &Default::default());
            assert_eq!((context.task_slot.as_str(), task.has_slot()), (slot, slot == "0"));
            assert_eq!([&*context.task_name, &*task.name()], [&*format!("web.{slot}.t"); 2]);
        }
    }

    fn first_state(service: Service) -> TaskState {
        let template =
            TaskTemplate::new(&View::default(), &Arc::new(service), None, Timestamp::default());
        let slot = Instance::Slot(1);
        template.task("t".into(), &slot, TaskState::RUNNING, Timestamp::default()).status.state
    }

    #[test]
    fn task_without_networks_and_ports_skips_the_allocator() {
        assert_eq!(first_state(service(1, &TaskSpec::default())), TaskState::PENDING);
    }

    #[test]
    fn task_with_a_network_waits_for_the_allocator() {
        let spec = TaskSpec { networks: vec![Default::default()], ..TaskSpec::default() };
        assert_eq!(first_state(service(1, &spec)), TaskState::NEW);
    }

    #[test]
    fn task_waits_for_the_allocator_while_its_service_wants_or_has_a_port() {
        let ports = vec![PortConfig::default()];
        let mut wanting = service(1, &TaskSpec::default());
        let mut having = wanting.clone();
        Arc::make_mut(&mut wanting.spec).endpoint =
            Some(EndpointSpec { ports: ports.clone(), ..Default::default() });
        having.endpoint = Some(Arc::new(Endpoint { ports, ..Default::default() }));

        assert_eq!(first_state(wanting), TaskState::NEW);
        assert_eq!(first_state(having), TaskState::NEW);
    }
}
