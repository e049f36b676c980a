//! A mount of a path inside or around a folder whose data is in a volume.

use protocol::{
    project_path::volume_of,
    swarm::{
        MountPlace, MountSource, NodeAnswers, PrepareRequest, ProjectCheckout, ProjectPath,
        StackService,
        mount_source::{Declaration, Kind},
    },
    wire::{Mount, Service, ServiceSpec, mount::Type, node_status::State},
};

use super::{deployment::node_with_engine, service};
use crate::{
    DeployedProject,
    deployment::{prepare, volume_questions},
};

/// Returns a project without services on `n1`, whose engine cannot mount a folder within a volume.
fn empty_project() -> DeployedProject {
    let mut node = node_with_engine("n1");
    node.spec.get_or_insert_default();
    node.status.get_or_insert_default().set_state(State::Ready);

    DeployedProject { nodes: vec![node], ..Default::default() }
}

/// Returns a project whose folder `./` is a volume with data.
fn project_in_volume() -> DeployedProject {
    let mut project = empty_project();
    project.places.places.insert("./".into(), MountPlace::default());
    project.bound_nodes.insert(volume_of("shop", "./"), ["n1".to_owned()].into());
    project
}

/// Returns a project beside `blog`, whose `/srv/blog/data` has moved away from a node. Without a node, it was sent.
fn project_beside_blog(node_id: &str) -> DeployedProject {
    let mut project = empty_project();
    project.moved_paths.push(ProjectPath {
        project: "blog".into(),
        key: "./data".into(),
        node_id: node_id.into(),
        path: "/srv/blog/data".into(),
        is_written: true,
        ..Default::default()
    });
    project
}

/// Returns a request from `/srv/shop` on a node, for a service that reads the folder at `path`.
fn request(node_id: &str, key: &str, path: &str) -> PrepareRequest {
    let source = MountSource {
        written_path: key.starts_with(['.', '~']).then(|| key.into()),
        resolved_path: path.into(),
        kind: Kind::Folder.into(),
        ..Default::default()
    };
    let checkout = ProjectCheckout {
        folder: "/srv/shop".into(),
        node_id: node_id.into(),
        sources: [(path.into(), source)].into(),
        ..Default::default()
    };

    let mut spec = service("reader").spec.unwrap();
    spec.container_mut().unwrap().mounts.push(Mount {
        r#type: Type::Bind.into(),
        source: path.into(),
        target: "/p".into(),
        readonly: true,
        ..Default::default()
    });
    PrepareRequest {
        project: "shop".into(),
        checkout: Some(checkout),
        services: vec![StackService { spec: Some(spec), ..Default::default() }],
        ..Default::default()
    }
}

fn run_with_inner_folder() -> PrepareRequest {
    PrepareRequest { is_for_run: true, ..request("", "./up", "/srv/shop/up") }
}

fn source_mut(request: &mut PrepareRequest) -> &mut MountSource {
    request.checkout.as_mut().unwrap().sources.values_mut().next().unwrap()
}

fn planned_spec(request: PrepareRequest, project: &DeployedProject) -> Option<ServiceSpec> {
    prepare(request, project).preparation.services.remove(0).spec
}

fn stops(request: PrepareRequest, project: &DeployedProject) -> bool {
    let preparation = prepare(request, project).preparation;

    assert_eq!(preparation.refusal, None);
    preparation.findings.iter().any(|finding| finding.is_harm)
}

#[test]
fn new_mount_at_inside_or_around_the_moved_folder_of_another_project_stops() {
    let project = project_beside_blog("n1");

    for inner in ["blog/data", "blog/data/sub", "blog"] {
        let path = format!("/srv/{inner}");
        assert!(stops(request("n1", &format!("../{inner}"), &path), &project), "{inner}");
        assert!(stops(request("n1", &path, &path), &project), "{path}");
    }
}

#[test]
fn paths_apart_from_a_moved_folder_and_the_root_folder_do_not_stop() {
    let project = project_beside_blog("n1");

    assert!(!stops(request("n1", "../blog/site", "/srv/blog/site"), &project));
    assert!(!stops(request("n1", "/", "/"), &project));
    assert!(!stops(request("", "../blog/data", "/srv/blog/data"), &project));
}

#[test]
fn deployed_mount_around_the_moved_folder_of_another_project_only_warns() {
    let wanted = request("n1", "../blog", "/srv/blog");
    let mut project = project_beside_blog("n1");
    let spec = planned_spec(wanted.clone(), &project);
    project.services.push(Service { spec, ..Default::default() });

    let findings = prepare(wanted, &project).preparation.findings;

    assert!(findings.iter().any(|one| one.message.contains("the project blog")), "{findings:?}");
    assert!(findings.iter().all(|one| !one.is_harm), "{findings:?}");
}

#[test]
fn second_project_with_a_sent_folder_stops() {
    let mut wanted = request("", "../blog/data", "/srv/blog/data");
    wanted.services[0].spec.as_mut().unwrap().container_mut().unwrap().mounts[0].readonly = false;

    assert!(stops(wanted, &project_beside_blog("")));
}

#[test]
fn sent_home_folder_of_another_project_does_not_stop() {
    let mut wanted = request("", "~/data", "/home/bob/data");
    wanted.services[0].spec.as_mut().unwrap().container_mut().unwrap().mounts[0].readonly = false;
    let mut project = project_beside_blog("");
    project.moved_paths[0].key = "~/data".into();
    project.moved_paths[0].path = "~/data".into();

    assert!(!stops(wanted, &project));
}

#[test]
fn run_stops_before_it_reads_a_copy_of_a_folder_in_a_volume() {
    assert!(stops(run_with_inner_folder(), &project_in_volume()));
}

#[test]
fn placeholder_of_such_a_run_is_not_deployed() {
    let mut wanted = request("", "./up", "/srv/shop/up");
    assert!(!stops(wanted.clone(), &project_in_volume()));

    wanted.services[0].spec.as_mut().unwrap().make_placeholder();

    assert!(stops(wanted, &project_in_volume()));
}

#[test]
fn run_gets_a_copy_of_source_and_of_settings() {
    let mut declared = run_with_inner_folder();
    source_mut(&mut declared).set_declaration(Declaration::Source);
    assert!(!stops(declared, &project_in_volume()));

    let mut script = request("", "./job.sh", "/srv/shop/job.sh");
    script.is_for_run = true;
    source_mut(&mut script).set_kind(Kind::File);
    assert!(!stops(script, &project_in_volume()));
}

#[test]
fn run_gets_a_copy_of_a_path_that_the_volume_lacks() {
    let project = project_in_volume();
    let mut wanted = run_with_inner_folder();
    let path = format!("{}/up", volume_of("shop", "./"));
    let questions = volume_questions(&wanted, &project);
    assert!(questions.get("n1").is_some_and(|paths| paths.contains(&path)), "{questions:?}");

    wanted.answers =
        Some(NodeAnswers { volume_paths: [(path, false)].into(), ..Default::default() });

    assert!(!stops(wanted, &project));
}
