//! The plans of `stop`, `start` and `restart`.

use protocol::{
    swarm::{
        CommandStep, Project, ProjectService, StartVerb, StopVerb, command_request::Verb,
        command_step::Action, start_verb::Companions,
    },
    wire::{ContainerStatus, UpdateConfig, task_status::RuntimeStatus, update_config::UpdateOrder},
};
use rollout::object::mode::scale_spec;

use super::{messages, outline, request, shop, spec_mut};
use crate::{DeployedProject, edited_spec, plan};

const ALL: [&str; 3] = ["api", "db", "web"];

const STOP: Verb = Verb::Stop(StopVerb {});

fn start(companions: Companions) -> Verb {
    Verb::Start(StartVerb { companions: companions.into(), ..Default::default() })
}

fn restart(companions: Companions) -> Verb {
    Verb::Start(StartVerb { companions: companions.into(), is_restart: true, ..Default::default() })
}

/// Returns a project whose three services are the members of a group, without dependencies.
fn group() -> DeployedProject {
    let mut project = shop();
    project.dependencies.clear();

    for name in ALL {
        spec_mut(&mut project, name).edit_facts(|facts| facts.group = "etcd".into());
    }
    project
}

#[test]
fn stop_takes_dependents_first_even_across_a_service_that_it_leaves() {
    let command = plan(&request(STOP, &["db", "web"]), &shop()).unwrap();

    assert_eq!(outline(&command), ["stop service web", "stop service db"]);
}

#[test]
fn service_that_no_other_depends_on_stops_in_the_first_stage() {
    let mut project = shop();
    project.dependencies.remove("api");

    let command = plan(&request(STOP, &ALL), &project).unwrap();

    assert_eq!(outline(&command), ["stop service db, stop service web", "stop service api"]);
}

#[test]
fn dependencies_in_the_files_count_beside_those_of_the_revision() {
    let mut project = shop();
    project.dependencies.remove("api");
    let db = ProjectService { depends_on: vec!["web".into()], ..Default::default() };
    let mut request = request(STOP, &ALL);
    request.files = Some(Project { services: [("db".into(), db)].into(), ..Default::default() });

    let command = plan(&request, &project).unwrap();

    assert_eq!(outline(&command), ["stop service db", "stop service web", "stop service api"]);
}

#[test]
fn services_of_a_cycle_share_a_stage() {
    let mut project = shop();
    project.dependencies.insert("api".into(), vec!["db".into(), "web".into()]);

    let command = plan(&request(STOP, &ALL), &project).unwrap();

    assert_eq!(outline(&command), ["stop service api, stop service web", "stop service db"]);
}

#[test]
fn start_includes_the_dependencies_and_changes_only_what_is_stopped() {
    let mut project = shop();
    spec_mut(&mut project, "api").stop();

    let command = plan(&request(start(Companions::Dependencies), &["api"]), &project).unwrap();

    assert_eq!(outline(&command), ["keep service db", "start service api"]);
}

#[test]
fn start_keeps_replicas_that_were_set_after_the_stop() {
    let mut project = shop();
    spec_mut(&mut project, "db").stop();
    scale_spec(spec_mut(&mut project, "db"), 3).unwrap();

    let command = plan(&request(start(Companions::None), &["db"]), &project).unwrap();

    let started = edited_spec(command.steps().next().unwrap(), spec_mut(&mut project, "db"));
    assert_eq!(started.unwrap().replicas(), Some(3));
}

#[test]
fn restart_includes_the_services_that_restart_with_the_named_one() {
    let mut project = shop();
    let api = spec_mut(&mut project, "api");
    api.edit_facts(|facts| facts.restarting_dependencies = vec!["db".into()]);

    let command = plan(&request(restart(Companions::Followers), &["db"]), &project).unwrap();

    assert_eq!(outline(&command), ["start service db", "start service api"]);
}

#[test]
fn repeated_step_restarts_the_tasks_only_once() {
    let mut project = shop();
    let command = plan(&request(restart(Companions::None), &["db"]), &project).unwrap();
    let step = command.steps().next().unwrap();

    let once = edited_spec(step, spec_mut(&mut project, "db")).unwrap();
    let twice = edited_spec(step, &once).unwrap();

    assert_eq!(once.task.as_ref().unwrap().force_update, 1);
    assert_eq!(twice, once);
}

#[test]
fn serving_members_of_a_group_restart_one_at_a_time_after_the_stopped_ones() {
    let mut project = group();
    project.tasks.retain(|task| task.service_id != "web");

    let command = plan(&request(restart(Companions::None), &ALL), &project).unwrap();

    assert_eq!(outline(&command), ["start service web", "start service api", "start service db"]);
    assert!(command.findings.is_empty(), "{:?}", command.findings);
}

#[test]
fn unhealthy_member_restarts_before_the_serving_ones() {
    let mut project = group();
    let container = ContainerStatus { is_unhealthy: true, ..Default::default() };
    project.tasks[1].status.get_or_insert_default().runtime_status =
        Some(RuntimeStatus::Container(container));

    let command = plan(&request(restart(Companions::None), &["api", "db"]), &project).unwrap();

    assert_eq!(outline(&command), ["start service db", "start service api"]);
}

#[test]
fn restart_of_a_member_names_the_outage_if_another_member_stays_down() {
    let mut project = group();
    project.tasks.retain(|task| task.service_id != "web");

    let command = plan(&request(restart(Companions::None), &["db"]), &project).unwrap();

    assert_eq!(command.findings[0].code, "group-outage");
    assert!(messages(&command)[0].contains("while web is not ready"), "{:?}", command.findings);
}

#[test]
fn restart_with_start_first_says_that_it_replaces_the_containers() {
    let mut project = shop();
    let order = UpdateOrder::StartFirst.into();
    spec_mut(&mut project, "web").update = Some(UpdateConfig { order, ..Default::default() });

    let command = plan(&request(restart(Companions::None), &["web"]), &project).unwrap();

    assert!(messages(&command)[0].contains("gets new containers"), "{:?}", command.findings);
}

/// Returns the services whose dependents need not wait for their health.
fn ready_when_started(project: &DeployedProject, verb: Verb) -> Vec<String> {
    let command = plan(&request(verb, &ALL), project).unwrap();
    let is_ready = |step: &&CommandStep| matches!(&step.action, Some(Action::Start(start)) if start.is_ready_when_started);

    command.steps().filter(is_ready).map(|step| step.name.clone()).collect()
}

#[test]
fn start_awaits_the_health_of_a_dependency_only_for_those_that_ask() {
    let mut project = shop();
    assert_eq!(ready_when_started(&project, start(Companions::None)), ["db", "api", "web"]);

    let api = spec_mut(&mut project, "api");
    api.edit_facts(|facts| facts.healthy_dependencies = vec!["db".into()]);
    project.needed_healthy.insert("api".into());
    assert_eq!(ready_when_started(&project, start(Companions::None)), ["web"]);
}

#[test]
fn restart_awaits_the_health_of_each_dependency() {
    assert!(ready_when_started(&shop(), restart(Companions::None)).is_empty());
}
