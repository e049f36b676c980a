//! What a deployment does and says about the service `shop_db`, whose image declares the volume [`PATH`].

use compose::NAMESPACE_LABEL;
use protocol::{
    container_option::Instruction,
    swarm::Sticky,
    wire::{self, mount::Type, service_spec::Mode, task_spec::Runtime, update_config::UpdateOrder},
};
use serde_json::json;

use super::{logic::*, *};

const PATH: &str = "/db/data";

/// Returns the spec that a compose file with the default order of updates gives.
fn spec(replicas: u64) -> ServiceSpec {
    let mut container = wire::ContainerSpec { image: "postgres".into(), ..Default::default() };
    container.add_instruction(Instruction::KeepImageVolumes).unwrap();
    let runtime = Some(Runtime::Container(container));
    let labels = [(NAMESPACE_LABEL.into(), "shop".into())].into();

    ServiceSpec {
        annotations: Some(wire::Annotations {
            name: "shop_db".into(),
            labels,
            ..Default::default()
        }),
        task: Some(wire::TaskSpec { runtime, ..Default::default() }),
        mode: Some(Mode::Replicated(wire::ReplicatedService { replicas })),
        ..Default::default()
    }
}

fn start_first(replicas: u64) -> ServiceSpec {
    let mut spec = spec(replicas);
    spec.container_mut().unwrap().options.clear();
    spec.update.get_or_insert_default().set_order(UpdateOrder::StartFirst);
    spec
}

fn with_volume_at(target: &str) -> ServiceSpec {
    let mut spec = spec(1);
    spec.container_mut().unwrap().mounts.push(wire::Mount {
        r#type: Type::Volume.into(),
        source: "shop_data".into(),
        target: target.into(),
        ..Default::default()
    });
    spec
}

fn running(spec: ServiceSpec) -> DeployedService {
    let anonymous_paths = if spec.has_start_first_order() { vec![PATH.into()] } else { Vec::new() };
    let place = TaskPlace { container_id: "0123456789abcdef".into(), ..Default::default() };
    let running_task = Some(place.clone());
    let report =
        TaskReport { paths: vec![PATH.into()], anonymous_paths, place, ..Default::default() };

    DeployedService { spec, report: Some(report), running_task }
}

#[track_caller]
fn assert_says(findings: &[Finding], text: &str) {
    assert!(format!("{findings:?}").contains(text), "{findings:?}");
}

#[test]
fn plan_says_that_only_a_single_replica_is_bound() {
    assert_says(&describe(&spec(1), &[PATH.into()]), "binds the service");
    assert_says(&describe(&spec(3), &[PATH.into()]), "empty on another node");
}

#[test]
fn plan_names_a_path_below_a_named_volume() {
    let findings = describe(&with_volume_at("/db"), &[PATH.into()]);

    assert_says(&findings, "shop_data at /db does not contain /db/data");
}

#[test]
fn path_with_a_mount_is_no_volume_of_the_image() {
    assert_eq!(describe(&with_volume_at("/db/data/"), &[PATH.into()]), []);
}

#[test]
fn anonymous_volume_is_named_before_its_task_is_replaced() {
    let mut of_project = start_first(1);
    of_project.edit_facts(|facts| facts.project = "shop".into());

    assert_says(&running(of_project).lost_with_task(&[]), "docker cp 0123456789ab:");
}

#[test]
fn anonymous_volume_of_a_stack_is_named_although_its_task_reports_nothing() {
    let mut of_stack = spec(1);
    of_stack.container_mut().unwrap().options.clear();

    // The volumes of a task that reports them are adopted.
    let mut deployed = running(of_stack);
    assert_eq!(deployed.lost_with_task(&[PATH.into()]), []);
    deployed.running_task.as_mut().unwrap().task_id = "unreported".into();

    assert_says(&deployed.lost_with_task(&[PATH.into()]), "docker cp 0123456789ab:");
}

#[test]
fn unknown_image_defers_start_first() {
    let mut volumes = ImageVolumes::default();
    let mut wanted = start_first(1);

    volumes.choose_order(&mut wanted, None);

    assert!(!wanted.has_start_first_order());
    assert!(volumes.deferred_orders.contains_key("shop_db"));
}

#[test]
fn start_first_does_not_take_the_volumes_from_a_single_replica() {
    let mut wanted = start_first(1);
    assert!(may_become_stop_first(&wanted, Some(&running(spec(1)))));

    make_stop_first(&mut wanted);

    assert_eq!(wanted.task, spec(1).task);
    assert_eq!(wanted.update.unwrap().order(), UpdateOrder::StopFirst);
}

#[test]
fn start_first_does_not_take_the_volumes_from_replicas_or_a_global_service() {
    let global = ServiceSpec { mode: Some(Mode::Global(wire::GlobalService {})), ..start_first(1) };

    assert!(may_become_stop_first(&start_first(3), None));
    assert!(may_become_stop_first(&start_first(3), Some(&running(spec(3)))));
    assert!(may_become_stop_first(&global, None));
}

#[test]
fn start_first_stays_if_it_is_deployed_or_the_service_is_stateless() {
    let mut cache = start_first(1);
    cache.task.as_mut().unwrap().placement.get_or_insert_default().set_sticky(Sticky::Prefer);

    assert!(!may_become_stop_first(&cache, None));
    assert!(!may_become_stop_first(&start_first(3), Some(&running(start_first(3)))));
    assert!(!may_become_stop_first(&start_first(1), Some(&running(start_first(1)))));
}

#[test]
fn inspection_without_config_leaves_the_volumes_unknown() {
    let paths = |config| local_images::paths_in(&json!({ "Config": config }));

    assert_eq!(paths(json!(null)), None);
    assert_eq!(paths(json!({ "Cmd": null, "User": "", "Volumes": null })), None);
    assert_eq!(paths(json!({ "Cmd": ["sh"] })), Some(Vec::new()));
}

#[test]
fn service_with_other_data_is_not_advised_to_start_without_it() {
    let advises_prefer = |paths: &[&str]| {
        let paths = Vec::from_iter(paths.iter().map(ToString::to_string));
        describe(&spec(1), &paths).iter().any(|finding| finding.to_string().contains("prefer"))
    };

    assert!(advises_prefer(&["/logs"]));
    assert!(!advises_prefer(&["/logs", PATH]));
}
