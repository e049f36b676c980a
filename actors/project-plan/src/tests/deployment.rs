//! The preparation of a deployment. The tests of `compose` cover its mounts.

use protocol::{
    swarm::{
        ComposeService, CreateVerb, DependencyCondition, MountSource, PrepareRequest,
        ProjectCheckout, ProjectPath, StackService, mount_source::Kind,
    },
    wire::{
        EngineDescription, Mount, Node, NodeDescription, NodeRole, PluginDescription, mount::Type,
    },
};

use super::{service, shop};
use crate::deployment::{NodeQuestions, prepare};

fn request_for(names: &[&str]) -> PrepareRequest {
    let wanted = |name: &&str| StackService { spec: service(name).spec, ..Default::default() };
    let checkout = ProjectCheckout { folder: "/srv/shop".into(), ..Default::default() };

    PrepareRequest {
        project: "shop".into(),
        checkout: Some(checkout),
        services: names.iter().map(wanted).collect(),
        ..Default::default()
    }
}

fn add_read_only_mount(request: &mut PrepareRequest, source: &str) {
    let mount = Mount {
        r#type: Type::Bind.into(),
        source: source.into(),
        readonly: true,
        ..Default::default()
    };
    let spec = request.services[0].spec.as_mut().unwrap();
    spec.container_mut().unwrap().mounts.push(mount);
}

pub(super) fn node_with_engine(id: &str) -> Node {
    let docker = PluginDescription { r#type: "Runtime".into(), name: "docker".into() };
    let engine = EngineDescription { plugins: vec![docker], ..Default::default() };
    let mut description = NodeDescription { engine: Some(engine), ..Default::default() };
    description.set_own_version();

    Node { id: id.into(), description: Some(description), ..Default::default() }
}

#[test]
fn create_stops_new_services_and_keeps_those_that_run() {
    let mut request = request_for(&["db", "worker"]);
    request.create = Some(CreateVerb::default());
    request.services[1].depends_on.insert("db".into(), DependencyCondition::Healthy.into());

    let preparation = prepare(request, &shop()).preparation;

    assert_eq!(preparation.kept_services, ["db"]);
    let [worker] = &preparation.services[..] else { panic!("{preparation:?}") };
    assert!(worker.spec.as_ref().unwrap().is_stopped());
    assert_eq!(worker.depends_on["db"], i32::from(DependencyCondition::Unconditional));
}

#[test]
fn later_plan_keeps_the_services_that_ran_at_the_first() {
    let mut request = request_for(&["db"]);
    request.create = Some(CreateVerb::default());
    request.tasks = prepare(request.clone(), &shop()).preparation.tasks;

    let mut without_tasks = shop();
    without_tasks.tasks.clear();

    assert_eq!(prepare(request, &without_tasks).preparation.kept_services, ["db"]);
}

#[test]
fn typed_service_is_left_out_while_a_manager_would_drop_it() {
    let mut request = request_for(&["db"]);
    let typed = ComposeService { is_unless_stopped: true, ..Default::default() };
    request.services[0].spec.as_mut().unwrap().compose = Some(Box::new(typed));

    let mut project = shop();
    let is_kept = |project: &_| {
        let preparation = prepare(request.clone(), project).preparation;
        preparation.services[0].spec.as_ref().unwrap().compose.is_some()
    };
    assert!(is_kept(&project));

    let docker = Some(EngineDescription::default());
    project.nodes.push(Node {
        role: NodeRole::Manager.into(),
        description: Some(NodeDescription { engine: docker, ..Default::default() }),
        ..Default::default()
    });
    assert!(!is_kept(&project));
}

#[test]
fn bind_mount_without_facts_about_its_source_is_refused() {
    let mut request = request_for(&["web"]);
    add_read_only_mount(&mut request, "/srv/shop/site");

    let preparation = prepare(request, &shop()).preparation;

    assert_eq!(preparation.refusal.unwrap().service, "web");
}

#[test]
fn nodes_are_asked_only_for_paths_outside_of_the_project() {
    let mut request = request_for(&["web"]);
    for source in ["/srv/shop/site", "/srv/shared", "/opt/certificates"] {
        add_read_only_mount(&mut request, source);
    }

    let relative = MountSource { written_path: Some("../shared".into()), ..Default::default() };
    request.checkout.as_mut().unwrap().sources.insert("/srv/shared".into(), relative);

    assert_eq!(
        Vec::from_iter(NodeQuestions::of(&request, &Default::default()).paths),
        ["/opt/certificates"]
    );
}

#[test]
fn mount_of_a_folder_that_another_project_has_moved_is_called_outdated() {
    let mut request = request_for(&["report"]);
    add_read_only_mount(&mut request, "/srv/blog/data");

    let source = MountSource {
        written_path: Some("../blog/data".into()),
        resolved_path: "/srv/blog/data".into(),
        kind: Kind::Folder.into(),
        ..Default::default()
    };
    let checkout = request.checkout.as_mut().unwrap();
    checkout.node_id = "n1".into();
    checkout.sources.insert("/srv/blog/data".into(), source);

    let is_warned_after_move_from = |node_id: &str| {
        let mut project = shop();
        project.nodes.push(node_with_engine("n1"));
        project.moved_paths.push(ProjectPath {
            project: "blog".into(),
            key: "./data".into(),
            node_id: node_id.into(),
            path: "/srv/blog/data".into(),
            ..Default::default()
        });

        let findings = prepare(request.clone(), &project).preparation.findings;
        findings.iter().any(|finding| finding.message.contains("../blog/data is outdated"))
    };
    assert!(is_warned_after_move_from("n1"));
    assert!(!is_warned_after_move_from("n2"));
}
