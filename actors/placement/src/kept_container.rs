//! Decides whether a new task of a project takes over the container of an earlier task in its slot, as after `stop`,
//! `restart` or a backup (`docs/internals/design/lasting-containers.md#takeovers`).

use std::sync::Arc;

use actors_state::store::View;
use protocol::{
    docker_api::SocketRole,
    id::TaskId,
    objects::{Node, Service, Task, TaskState},
    release::{NodeProgram, ReleaseAge},
    swarm::RestartCounters,
    wire::{ContainerSpec, TaskSpec},
};
use rollout::{NAMESPACE_LABEL, payload::versions::without_number};

use crate::bindings::{VolumeUser, copies, pinned::pinned_service, record};

/// Whether a task of a project has, or has had, a container that a successor could take over.
pub fn has_container(task: &Task) -> bool {
    let container = task.status.container.as_ref();

    task.is_of_project() && container.is_some_and(|container| !container.container_id.is_empty())
}

/// Whether the tasks of a service pass their containers on. Under Compose too, each run and each hook gets a new one.
fn passes_containers_on(service: &Service) -> bool {
    service.runs().is_none() && service.spec.hook_owner().is_none()
}

/// Returns the [`predecessor`] of the task of a job. Any other task learns of it from its permit.
pub fn job_predecessor(view: &View, task: &Task) -> Option<TaskId> {
    if task.job_iteration.is_none() || !task.is_of_project() {
        return None;
    }
    predecessor(view, task).map(|earlier| earlier.id.clone())
}

/// Returns the task whose container a task takes over when it starts. `None` if it gets a new container.
pub fn predecessor<'v>(view: &'v View, task: &Task) -> Option<&'v Task> {
    if task.status.state > TaskState::STARTING {
        return None;
    }
    let service = view.service(&task.service_id).filter(|service| passes_containers_on(service))?;
    let earlier = last_with_container(view, task)?;

    let is_taken_for_damaged = injected_bug!(CrashingContainerReplaced)
        && earlier.restarts().is_some_and(|restarts| restarts.is_in_progress());
    let is_kept = earlier.desired_state < TaskState::REMOVE
        && is_same_container(earlier, task)
        && !task.spec.container().is_some_and(names_its_task)
        && !is_forced_to_change(view, service, earlier, task)
        && !runs_beside(service, earlier, task)
        && !may_be_damaged_unnoticed(view, earlier, task)
        && !is_taken_for_damaged
        && !has_new_data(view, earlier, task);
    is_kept.then_some(earlier)
}

/// Returns the ended task whose container a pending task can take over, provided that it gets the same node.
pub(crate) fn with_waiting_container<'v>(view: &'v View, task: &Task) -> Option<&'v Task> {
    if !task.is_of_project() || !task.has_slot() {
        return None;
    }
    let earlier = last_with_container(view, task)?;

    let has_ended = earlier.status.state > TaskState::RUNNING;
    (has_ended && awaits_takeover(view, earlier)).then_some(earlier)
}

/// Whether the container of an ended task is the one that the next start of its slot would use, if nothing changes.
pub fn awaits_takeover(view: &View, ended: &Task) -> bool {
    let is_in_place = |other: &Task| ended.has_slot() || other.node_id == ended.node_id;
    let mut in_slot = view.tasks_in_slot(&ended.service_id, ended.slot);
    let is_replaced = in_slot.any(|other| {
        other.created_index > ended.created_index && is_in_place(other) && has_container(other)
    });

    let service = view.service(&ended.service_id).filter(|service| passes_containers_on(service));
    let next_spec = service.and_then(|service| service.task_spec());
    let keeps_settings = next_spec.is_some_and(|next| has_same_settings(next, &ended.spec));
    let is_always_new = ended
        .spec
        .container()
        .is_some_and(|container| names_its_task(container) || container.has_mac_address());

    has_container(ended)
        && ended.desired_state < TaskState::REMOVE
        && keeps_settings
        && !is_always_new
        && !is_replaced
        && !has_new_data(view, ended, ended)
}

/// Whether the container of an ended task still mounts data that the service has since got from another place, as after a
/// move. Data that was restored in place does not count, because the container shows it.
pub fn shows_outdated_data(view: &View, ended: &Task) -> bool {
    let used = VolumeUser::of(view, ended).map(|user| user.volumes).unwrap_or_default();
    let mut volumes = Vec::from_iter(used.into_iter().map(|volume| volume.name));
    volumes.extend(ended.spec.binding_mounts().map(|mount| mount.source.clone()));

    let is_superseded = |name: &String| copies::is_superseded(view, name, ended.node_id.as_str());
    volumes.iter().any(is_superseded) || has_replaced_mount(view, ended)
}

/// Whether the service now mounts another source at a path of a task, as it does once a folder has moved into a volume.
fn has_replaced_mount(view: &View, task: &Task) -> bool {
    let next_spec = view.service(&task.service_id).and_then(|service| service.task_spec());
    let Some(next) = next_spec.and_then(|spec| spec.container()) else { return false };
    let Some(own) = task.spec.container() else { return false };

    own.mounts.iter().any(|old| {
        next.mounts.iter().any(|new| new.target == old.target && new.source != old.source)
    })
}

/// Whether the tasks of two specs can have the same container.
pub fn has_same_settings(one: &TaskSpec, other: &TaskSpec) -> bool {
    container_settings(one) == container_settings(other)
}

/// Returns the parts of a spec that shape a container. The counter of forced updates, the constraints and the credentials
/// of a registry do not. Nor do the versions of secrets, configs and sent folders, which the node writes before each start.
fn container_settings(spec: &TaskSpec) -> TaskSpec {
    let mut settings = TaskSpec { force_update: 0, placement: None, ..spec.clone() };
    let Some(container) = settings.container_mut() else { return settings };

    container.pull_options = None;
    for secret in &mut container.secrets {
        secret.secret_id.clear();
        secret.secret_name = without_number(&secret.secret_name).to_owned();
    }
    for config in &mut container.configs {
        config.config_id.clear();
        config.config_name = without_number(&config.config_name).to_owned();
    }
    for fill in spec.instructions().volume_fills() {
        container.remove_volume_fill(fill.volume);
    }
    settings
}

/// Returns the newest earlier task with a container in the slot of a task or, for a global service, on its node.
fn last_with_container<'v>(view: &'v View, task: &Task) -> Option<&'v Task> {
    let is_in_place = |other: &Task| task.has_slot() || other.node_id == task.node_id;
    let in_slot = view.tasks_in_slot(&task.service_id, task.slot).map(|other| &**other);

    in_slot
        .filter(|other| other.created_index < task.created_index)
        .filter(|other| is_in_place(other) && has_container(other))
        .max_by_key(|other| other.created_index)
}

/// Whether two tasks would get the same container from the same engine.
fn is_same_container(earlier: &Task, task: &Task) -> bool {
    let ports = |task: &Task| task.endpoint.as_ref().map(|endpoint| endpoint.ports.clone());
    let socket_role = |task: &Task| SocketRole::of(Some(&task.service_annotations));

    earlier.node_id == task.node_id
        && has_same_settings(&earlier.spec, &task.spec)
        && ports(earlier).unwrap_or_default() == ports(task).unwrap_or_default()
        && socket_role(earlier) == socket_role(task)
        && earlier.log_driver == task.log_driver
        && earlier.assigned_generic_resources == task.assigned_generic_resources
        && earlier.volumes == task.volumes
}

/// Whether a template puts the ID or the name of the task into the settings of its container.
fn names_its_task(container: &ContainerSpec) -> bool {
    let mut texts = vec![&container.hostname];
    texts.extend(&container.env);

    for mount in &container.mounts {
        texts.extend([&mount.source, &mount.target]);
    }
    texts.iter().any(|text| text.contains(".Task.ID") || text.contains(".Task.Name"))
}

/// Returns the values of a service's counter of forced updates that come from restarts.
pub fn recorded_restarts(view: &View, project: &str, service: &Service) -> Option<RestartCounters> {
    let record = view.shared_project(project)?;

    record.data.as_ref()?.restarts.get(service.id.as_str()).copied()
}

/// Whether something other than a restart has forced the new task, such as `up --force-recreate`.
fn is_forced_to_change(view: &View, service: &Service, earlier: &Task, task: &Task) -> bool {
    let counters = [earlier.spec.force_update, task.spec.force_update];
    if counters[0] == counters[1] {
        return false;
    }

    let project = service.spec.label(NAMESPACE_LABEL).unwrap_or_default();
    let Some(restarts) = recorded_restarts(view, project, service) else { return true };

    !counters.iter().all(|counter| (restarts.first..=restarts.last).contains(counter))
}

/// Whether the earlier task still needs its container when the new one starts, as with the order start-first.
fn runs_beside(service: &Service, earlier: &Task, task: &Task) -> bool {
    let is_earlier_wanted = earlier.desired_state <= TaskState::RUNNING;
    let may_start = task.desired_state >= TaskState::RUNNING;

    is_earlier_wanted && (may_start || service.spec.has_overlapping_tasks())
}

/// Whether the restart policy replaces a failed task on a node of the previous release, which would take over even a
/// damaged container again and again.
fn may_be_damaged_unnoticed(view: &View, earlier: &Task, task: &Task) -> bool {
    let has_failed = [TaskState::FAILED, TaskState::REJECTED].contains(&earlier.status.state);
    let is_requested =
        earlier.is_stopped_with_service() || earlier.spec.force_update != task.spec.force_update;
    let is_previous =
        |node: &Arc<Node>| node.program() == NodeProgram::Swarmd(ReleaseAge::Previous);

    has_failed && !is_requested && view.node(&task.node_id).is_some_and(is_previous)
}

/// Whether an import, a restore or a move has replaced data of a task since the earlier one began. A journal in the old
/// container would damage the new data.
fn has_new_data(view: &View, earlier: &Task, task: &Task) -> bool {
    let mut names = Vec::from_iter(task.spec.binding_mounts().map(|mount| mount.source.clone()));

    if let Some(user) = VolumeUser::of(view, task) {
        names.extend(user.volumes.into_iter().map(|volume| volume.name));
    }
    if let Some(pinned) =
        view.service(&task.service_id).and_then(|service| pinned_service(view, service))
    {
        names.extend(pinned.paths.iter().map(|path| path.name()));
    }

    names.iter().any(|name| record(view, name).filled_at_index > earlier.created_index)
}

#[cfg(test)]
mod tests {
    use actors_state::store::Transaction;
    use prost_types::Timestamp;
    use protocol::{
        swarm::{
            ContainerExit, ContainerRestarts, CopyExpectation, CopyIdentity, CopyRecord,
            ProjectData, VolumeRecord, container_exit::Cause, container_restarts::Phase,
        },
        wire::{
            self, Annotations, ContainerStatus, Mount, ServiceSpec, UpdateConfig, mount::Type,
            service_spec::Mode, task_spec::Runtime, update_config::UpdateOrder,
        },
    };

    use super::*;

    /// The index of the transaction that creates the old task.
    const OLD_TASK_INDEX: u64 = 1;

    /// A service whose task `old` has stopped, and whose task `new` is about to start on the same node.
    struct Succession {
        spec: ServiceSpec,
        old: Task,
        new: Task,
        restarts: Option<RestartCounters>,
        filled_at_index: u64,
    }

    impl Succession {
        fn new() -> Self {
            let labels = [(NAMESPACE_LABEL.into(), "shop".into())].into();
            let annotations = Annotations { name: "shop_db".into(), labels, ..Default::default() };
            let mut of_project =
                ServiceSpec { annotations: Some(annotations), ..Default::default() };
            of_project.edit_facts(|facts| facts.project = "shop".into());

            let data =
                Mount { r#type: Type::Volume.into(), source: "data".into(), ..Default::default() };
            let container = ContainerSpec { mounts: vec![data], ..Default::default() };
            let task_spec =
                TaskSpec { runtime: Some(Runtime::Container(container)), ..Default::default() };

            let task = |id: &str, created_index: u64| Task {
                id: id.into(),
                service_id: "db".into(),
                slot: 1,
                node_id: "n1".into(),
                spec: Arc::new(task_spec.clone()),
                desired_state: TaskState::RUNNING,
                created_index,
                ..of_project.blank_task()
            };

            let mut old =
                Task { desired_state: TaskState::SHUTDOWN, ..task("old", OLD_TASK_INDEX) };
            old.status.state = TaskState::SHUTDOWN;
            old.status.container =
                Some(Arc::new(ContainerStatus { container_id: "c1".into(), ..Default::default() }));
            let new = task("new", 20);

            let spec = ServiceSpec {
                task: Some(task_spec),
                mode: Some(Mode::Replicated(Default::default())),
                ..of_project
            };
            Self { spec, old, new, restarts: None, filled_at_index: 0 }
        }

        fn force_new_task(&mut self, counter: u64) {
            Arc::make_mut(&mut self.new.spec).force_update = counter;
        }

        fn keeps_container(&self) -> bool {
            predecessor(&self.view(), &self.new).is_some()
        }

        fn view(&self) -> View {
            let service = wire::Service {
                id: "db".into(),
                spec: Some(self.spec.clone()),
                ..Default::default()
            };
            let restarts = self.restarts.map(|counters| ("db".to_owned(), counters));
            let project =
                ProjectData { restarts: restarts.into_iter().collect(), ..Default::default() };
            let volume =
                VolumeRecord { filled_at_index: self.filled_at_index, ..Default::default() };

            let mut tx = Transaction::begin(&View::default());
            tx.create(Service::from(service)).unwrap();
            tx.create(self.old.clone()).unwrap();
            tx.put_project_data("shop", Some(&project)).unwrap();
            tx.put_state("data", &volume).unwrap();
            tx.seal(OLD_TASK_INDEX, Timestamp::default()).view
        }
    }

    #[test]
    fn unchanged_task_keeps_the_container() {
        assert!(Succession::new().keeps_container());
    }

    #[test]
    fn container_on_a_superseded_copy_shows_outdated_data() {
        let succession = Succession::new();
        let identity = CopyIdentity { is_superseded: true, ..Default::default() };
        let expected = Some(CopyExpectation::chosen(identity));
        let copy = CopyRecord { expected, ..Default::default() };

        let mut tx = Transaction::begin(&succession.view());
        tx.put_state(&crate::bindings::key("data", "n1"), &copy).unwrap();

        assert!(shows_outdated_data(&tx, &succession.old));
    }

    #[test]
    fn container_whose_mount_was_replaced_shows_outdated_data() {
        let mut succession = Succession::new();
        succession.spec.container_mut().unwrap().mounts[0].source = "moved".into();

        assert!(shows_outdated_data(&succession.view(), &succession.old));
    }

    #[test]
    fn container_shows_data_that_was_restored_in_place() {
        let succession = Succession { filled_at_index: OLD_TASK_INDEX + 1, ..Succession::new() };

        assert!(!shows_outdated_data(&succession.view(), &succession.old));
    }

    #[test]
    fn changed_spec_gets_a_new_container() {
        let mut succession = Succession::new();
        Arc::make_mut(&mut succession.new.spec).log_driver = Some(Default::default());

        assert!(!succession.keeps_container());
    }

    #[test]
    fn task_on_another_node_gets_a_new_container() {
        let mut succession = Succession::new();
        succession.new.node_id = "n2".into();

        assert!(!succession.keeps_container());
    }

    #[test]
    fn only_the_forced_updates_of_restarts_keep_the_container() {
        let mut succession = Succession::new();
        succession.force_new_task(2);
        assert!(!succession.keeps_container(), "no restart is recorded");

        succession.restarts = Some(RestartCounters { first: 0, last: 2 });
        assert!(succession.keeps_container(), "two restarts");

        succession.restarts = Some(RestartCounters { first: 1, last: 2 });
        assert!(!succession.keeps_container(), "a forced update, and then a restart");
    }

    #[test]
    fn task_that_starts_first_gets_a_new_container() {
        let mut succession = Succession::new();
        succession.old.desired_state = TaskState::RUNNING;
        succession.new.desired_state = TaskState::READY;
        assert!(succession.keeps_container(), "the old task stops first");

        let order = UpdateOrder::StartFirst.into();
        succession.spec.update = Some(UpdateConfig { order, ..Default::default() });
        assert!(!succession.keeps_container());
    }

    #[test]
    fn failed_task_keeps_its_container() {
        let mut succession = Succession::new();
        succession.old.status.state = TaskState::FAILED;

        assert!(succession.keeps_container());
    }

    #[test]
    fn only_another_version_of_the_same_secret_keeps_the_container() {
        for (name, is_kept) in [("key.2", true), ("other", false)] {
            let mut succession = Succession::new();

            for (task, name) in [(&mut succession.old, "key"), (&mut succession.new, name)] {
                let secret = wire::SecretReference {
                    secret_id: name.into(),
                    secret_name: name.into(),
                    target: None,
                };
                Arc::make_mut(&mut task.spec).container_mut().unwrap().secrets.push(secret);
            }
            assert_eq!(succession.keeps_container(), is_kept, "{name}");
        }
    }

    #[test]
    fn new_registry_credentials_keep_the_container() {
        let mut succession = Succession::new();
        let container = Arc::make_mut(&mut succession.new.spec).container_mut().unwrap();
        container.pull_options.get_or_insert_default().registry_auth = "token".into();

        assert!(succession.keeps_container());
    }

    #[test]
    fn container_that_keeps_crashing_is_kept() {
        let mut succession = Succession::new();
        let exit = ContainerExit { cause: Cause::Crash.into(), ..Default::default() };
        let restarts = ContainerRestarts {
            phase: Phase::Waiting.into(),
            last_exit: Some(exit),
            ..Default::default()
        };
        let container = succession.old.status.container.as_mut().unwrap();
        Arc::make_mut(container).restarts = Some(Box::new(restarts));

        assert!(succession.keeps_container());
    }

    #[test]
    fn container_is_replaced_after_a_restore_of_its_data() {
        let mut succession = Succession::new();
        succession.filled_at_index = OLD_TASK_INDEX;
        assert!(succession.keeps_container());

        succession.filled_at_index = OLD_TASK_INDEX + 1;
        assert!(!succession.keeps_container());
    }

    #[test]
    fn container_of_a_removed_slot_is_not_kept() {
        let mut succession = Succession::new();
        succession.old.desired_state = TaskState::REMOVE;

        assert!(!succession.keeps_container());
    }

    #[test]
    fn container_with_the_name_of_its_task_as_hostname_is_replaced() {
        let mut succession = Succession::new();

        for task in [&mut succession.old, &mut succession.new] {
            let Some(Runtime::Container(container)) = &mut Arc::make_mut(&mut task.spec).runtime
            else {
                unreachable!("the task is a container")
            };
            container.hostname = "{{.Task.Name}}".into();
        }
        assert!(!succession.keeps_container());
    }
}
