//! Tests of plans for a stack whose deployed service is `a_web`.

use protocol::{
    finding::FindingCode,
    objects::Node,
    swarm::{HttpRoute, LocalVolume, MountedFile, ProjectFacts, ServiceFacts},
    wire::{
        Annotations, ContainerSpec, EngineDescription, Meta, Mount, NodeDescription, NodeRole,
        ReplicatedService, Service, ServiceSpec, Task, TaskSpec,
        TaskState::{self, Failed, Running as Runs, Shutdown},
        TaskStatus, UpdateStatus,
        mount::Type,
        service_spec::Mode,
        task_spec::Runtime,
        update_status::UpdateState,
    },
};
use rollout::{NAMESPACE_LABEL, convergence::Stage, planner::Operation};

use super::*;

const WEB: &str = "a_web";
const SECOND: i64 = 1_000_000_000;

/// When all tasks were created, in seconds.
const TASKS_CREATED_AT: i64 = 100;

fn spec(name: &str) -> ServiceSpec {
    let labels = [(NAMESPACE_LABEL.into(), "a".into())].into();
    let container = ContainerSpec { image: "nginx".into(), ..Default::default() };

    ServiceSpec {
        annotations: Some(Annotations { name: name.into(), labels, ..Default::default() }),
        task: Some(TaskSpec { runtime: Some(Runtime::Container(container)), ..Default::default() }),
        mode: Some(Mode::Replicated(ReplicatedService { replicas: 1 })),
        ..Default::default()
    }
}

fn with_route(mut spec: ServiceSpec) -> ServiceSpec {
    spec.set_http(vec![HttpRoute { host: "a.test".into(), target: 80, ..Default::default() }]);
    spec
}

fn with_volume(mut spec: ServiceSpec) -> ServiceSpec {
    let mount = Mount {
        r#type: Type::Volume.into(),
        source: "data".into(),
        target: "/data".into(),
        ..Default::default()
    };
    spec.container_mut().unwrap().mounts.push(mount);
    spec
}

/// Returns a cluster in which a service has one task in each of these states.
fn cluster<'s>(deployed: &'s ServiceSpec, states: &[TaskState]) -> ClusterFacts<'s> {
    let created_at = Some(prost_types::Timestamp { seconds: TASKS_CREATED_AT, nanos: 0 });
    let task = |(&state, slot): (&TaskState, u64)| Task {
        slot,
        spec: deployed.task.clone(),
        meta: Some(Meta { created_at, ..Default::default() }),
        desired_state: if state > Runs { Shutdown } else { Runs }.into(),
        status: Some(TaskStatus { state: state.into(), ..Default::default() }),
        ..Default::default()
    };
    let service = Service { spec: Some(deployed.clone()), ..Default::default() };

    ClusterFacts {
        running: [(WEB.into(), service)].into(),
        tasks: [(WEB.into(), states.iter().zip(1..).map(task).collect())].into(),
        specs: vec![deployed],
        is_required_by_default: true,
        unix_nanos: 1_000 * SECOND,
        ..Default::default()
    }
}

fn after_failed_update(mut cluster: ClusterFacts<'_>) -> ClusterFacts<'_> {
    let status = UpdateStatus { state: UpdateState::Paused.into(), ..Default::default() };
    cluster.running.get_mut(WEB).unwrap().update_status = Some(status);
    cluster
}

fn request(spec: ServiceSpec, facts: ServiceFacts) -> DeployStackRequest {
    let services = [(spec.name().to_owned(), facts)].into();

    DeployStackRequest {
        facts: Some(ProjectFacts { services, ..Default::default() }),
        services: vec![StackService { spec: Some(spec), ..Default::default() }],
        prune: true,
        ..Default::default()
    }
}

fn plan(spec: ServiceSpec, cluster: &ClusterFacts<'_>) -> Plan {
    Plan::of_deployment(request(spec, ServiceFacts::default()), cluster).unwrap()
}

/// Returns the cause in the plan for the deployed spec.
fn cause_without_change(cluster: &ClusterFacts<'_>) -> ReplaceCause {
    plan(spec(WEB), cluster).steps(&cluster.running)[0].cause()
}

fn has_finding(plan: &Plan, code: FindingCode) -> bool {
    plan.findings.iter().any(|finding| finding.code == code.name())
}

/// Plans and records a deployment whose mounted file has changed after the tasks were created.
fn deploy_file(content: &'static str, cluster: &mut ClusterFacts<'_>) -> ReplaceCause {
    let changed_unix_nanos = (TASKS_CREATED_AT + 1) * SECOND;
    let file = MountedFile { checksum: content.into(), changed_unix_nanos, ..Default::default() };
    let facts = ServiceFacts { files: vec![file], ..Default::default() };

    let plan = Plan::of_deployment(request(spec(WEB), facts), cluster).unwrap();
    cluster.mounted_files = plan.mounted_files.clone();
    plan.steps(&cluster.running)[0].cause()
}

#[test]
fn ended_replica_leaves_the_spec_of_the_others() {
    let deployed = spec(WEB);
    let cluster = cluster(&deployed, &[Runs, Failed]);

    assert_eq!(cause_without_change(&cluster), ReplaceCause::EndedReplicas);
    assert_eq!(plan(spec(WEB), &cluster).planner.spec(WEB), Some(&deployed));
}

#[test]
fn failed_update_is_resumed_only_if_all_replicas_serve() {
    let deployed = spec(WEB);
    let serving = after_failed_update(cluster(&deployed, &[Runs, Runs]));
    let broken = after_failed_update(cluster(&deployed, &[Failed, Runs]));

    assert_eq!(cause_without_change(&serving), ReplaceCause::ResumedUpdate);
    assert_eq!(cause_without_change(&broken), ReplaceCause::FailedUpdate);
}

#[test]
fn deployer_does_not_run_the_ended_service_of_an_admin() {
    let deployed = spec(WEB);
    let mut cluster = cluster(&deployed, &[Failed]);
    cluster.protected_services.insert(WEB.into());

    assert_eq!(cause_without_change(&cluster), ReplaceCause::NoReplacement);
    assert!(has_finding(&plan(spec(WEB), &cluster), FindingCode::NotPermitted));
}

#[test]
fn copied_file_replaces_no_task() {
    let deployed = spec(WEB);
    let mut cluster = cluster(&deployed, &[Runs]);

    assert_eq!(deploy_file("old", &mut cluster), ReplaceCause::NoReplacement);
    assert_eq!(deploy_file("old", &mut cluster), ReplaceCause::NoReplacement);
}

#[test]
fn edited_file_stays_a_cause_until_the_task_is_replaced() {
    let deployed = spec(WEB);
    let mut cluster = cluster(&deployed, &[Runs]);
    deploy_file("old", &mut cluster);

    assert_eq!(deploy_file("new", &mut cluster), ReplaceCause::EditedFile);
    assert_eq!(deploy_file("new", &mut cluster), ReplaceCause::EditedFile);
}

#[test]
fn renamed_service_is_removed_once_its_successor_serves() {
    let deployed = with_route(spec(WEB));
    let cluster = cluster(&deployed, &[Runs]);
    let plan = plan(with_route(spec("a_site")), &cluster);
    let mut steps = plan.steps(&cluster.running);
    let due = |steps: &[RolloutStep], reached| {
        plan.planner.due(steps, Wait::All, |_, stage| stage <= reached)
    };

    assert_eq!(due(&steps, Stage::Written), [Operation::Apply(1)]);

    steps[1].is_done = true;
    assert_eq!(due(&steps, Stage::Running), []);
    assert_eq!(due(&steps, Stage::Converged), [Operation::Apply(0)]);
}

#[test]
fn renamed_service_with_data_is_removed_first() {
    let deployed = with_volume(with_route(spec(WEB)));
    let cluster = cluster(&deployed, &[Runs]);

    let plan = plan(with_volume(with_route(spec("a_site"))), &cluster);

    assert_eq!(plan.steps(&cluster.running)[0].successor, "");
    assert!(has_finding(&plan, FindingCode::RouteGap));
}

#[test]
fn second_writer_is_refused_without_any_facts_of_the_client() {
    let deployed = with_volume(spec(WEB));
    let renaming = request(with_volume(spec("a_site")), ServiceFacts::default());
    let request = DeployStackRequest { prune: false, facts: None, ..renaming };

    let refusal = Plan::of_deployment(request, &cluster(&deployed, &[Runs])).unwrap_err();

    assert!(refusal.contains("a_web would go on writing"), "{refusal}");
}

#[test]
fn run_is_no_second_writer_if_it_has_a_command_of_its_own() {
    let deployed = with_volume(spec(WEB));

    for has_run_command in [true, false] {
        let mut request = request(with_volume(spec("a_tool")), ServiceFacts::default());
        request.inactive_services = vec![WEB.into()];
        request.facts.as_mut().unwrap().has_run_command = has_run_command;

        let outcome = writers::check(&request, &cluster(&deployed, &[Runs]));
        assert_eq!(outcome.is_ok(), has_run_command);
    }
}

#[test]
fn renewal_is_refused_while_a_manager_could_not_continue_it() {
    let deployed = spec(WEB);
    let engine = Some(EngineDescription::default());
    let docker = Node::from(protocol::wire::Node {
        role: NodeRole::Manager.into(),
        description: Some(NodeDescription { engine, ..Default::default() }),
        ..Default::default()
    });
    let cluster = ClusterFacts { nodes: vec![&docker], ..cluster(&deployed, &[Runs]) };
    let facts =
        ServiceFacts { renewed_volumes: vec![LocalVolume::default()], ..Default::default() };

    let refusal = Plan::of_deployment(request(spec(WEB), facts), &cluster).unwrap_err();

    assert!(refusal.contains("while Docker is a manager"), "{refusal}");
}

#[test]
fn password_that_is_lost_in_a_rename_is_named() {
    let mut deployed = with_route(spec(WEB));
    deployed.http[0].auth_secret = "users".into();

    let plan = plan(with_route(spec("a_site")), &cluster(&deployed, &[Runs]));

    assert!(has_finding(&plan, FindingCode::RestrictionRemoved));
}

#[test]
fn constraint_without_a_node_is_named() {
    let deployed = spec(WEB);
    let node = Node::from(protocol::wire::Node::default());
    let cluster = ClusterFacts { nodes: vec![&node], ..cluster(&deployed, &[Runs]) };
    let mut wanted = spec(WEB);
    let placement = wanted.task.as_mut().unwrap().placement.get_or_insert_default();
    placement.constraints.push("node.labels.disk==ssd".into());

    assert!(has_finding(&plan(wanted, &cluster), FindingCode::ServiceStops));
}

#[test]
fn rollback_names_the_service_that_it_removes() {
    let deployed = spec(WEB);

    let plan = Plan::of_rollback(
        Vec::new(),
        vec![WEB.into()],
        Vec::new(),
        None,
        &cluster(&deployed, &[Runs]),
    );

    assert!(has_finding(&plan, FindingCode::ServiceStops));
}
