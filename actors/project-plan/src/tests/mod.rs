//! A small project for the tests of plans and of their execution.

mod deployment;
mod execute;
mod keys;
mod order;
mod outdated;
mod remove;
mod replicas;
mod volumes;

use protocol::{
    swarm::{CommandRequest, ProjectCommand, command_request::Verb, command_step::Action},
    wire::{
        Annotations, ContainerSpec, ReplicatedService, Service, ServiceSpec, Task, TaskSpec,
        TaskState, service_spec::Mode, task_spec::Runtime,
    },
};

use crate::DeployedProject;

/// Returns a server with one replica, whose ID is its name.
fn service(name: &str) -> Service {
    let container = Runtime::Container(ContainerSpec::default());
    let spec = ServiceSpec {
        annotations: Some(Annotations { name: name.into(), ..Default::default() }),
        task: Some(TaskSpec { runtime: Some(container), ..Default::default() }),
        mode: Some(Mode::Replicated(ReplicatedService { replicas: 1 })),
        ..Default::default()
    };

    Service { id: name.into(), spec: Some(spec), ..Default::default() }
}

fn running_task(service: &Service) -> Task {
    let spec = service.spec.clone().unwrap_or_default();
    let mut task = Task {
        id: format!("{}.1", service.id),
        service_id: service.id.clone(),
        service_annotations: spec.annotations,
        spec: spec.task,
        slot: 1,
        node_id: "n1".into(),
        ..Default::default()
    };

    task.set_desired_state(TaskState::Running);
    task.status.get_or_insert_default().set_state(TaskState::Running);
    task
}

/// Returns a project in which all run: `web` depends on `api`, and `api` on `db`.
fn shop() -> DeployedProject {
    let services = Vec::from(["api", "db", "web"].map(service));

    DeployedProject {
        name: "shop".into(),
        tasks: services.iter().map(running_task).collect(),
        services,
        dependencies: [("web".into(), vec!["api".into()]), ("api".into(), vec!["db".into()])]
            .into(),
        may_delete_any_volume: true,
        ..Default::default()
    }
}

fn spec_mut<'p>(project: &'p mut DeployedProject, name: &str) -> &'p mut ServiceSpec {
    let service = project.services.iter_mut().find(|service| service.id == name);
    service.and_then(|service| service.spec.as_mut()).expect("the project has the service")
}

fn request(verb: Verb, services: &[&str]) -> CommandRequest {
    CommandRequest {
        project: "shop".into(),
        services: services.iter().map(ToString::to_string).collect(),
        verb: Some(verb),
        ..Default::default()
    }
}

/// Describes each stage, such as `stop service a, stop service b`.
fn outline(command: &ProjectCommand) -> Vec<String> {
    let mut stages = Vec::new();

    for stage in &command.stages {
        let steps = stage.steps.iter().map(|step| {
            let verb = match step.action {
                _ if step.changes_nothing => "keep",
                Some(Action::Stop(_)) => "stop",
                Some(Action::Start(_)) => "start",
                Some(Action::Remove(_) | Action::DeleteVolume(_)) | None => "remove",
            };
            format!("{verb} {}", step.describe_object())
        });
        stages.push(Vec::from_iter(steps).join(", "));
    }
    stages
}

fn messages(command: &ProjectCommand) -> Vec<&str> {
    command.findings.iter().map(|finding| finding.message.as_str()).collect()
}
