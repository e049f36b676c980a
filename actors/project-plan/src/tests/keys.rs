//! Which folder a key such as `./data` stands for, after the files or the folders have changed.

use std::path::Path;

use protocol::{
    project_path::volume_of,
    swarm::{
        DataUse, FolderState, FoundPath, MountPlace, MountSource, NodeAnswers, PrepareRequest,
        ProjectCheckout, ProjectOrigin, StackService, mount_source::Kind,
    },
    wire::{Mount, mount::Type, node_status::State},
};

use super::{deployment::node_with_engine, service};
use crate::{
    DeployedProject,
    deployed::FormerFolder,
    deployment::{NodeQuestions, PreparedDeployment, prepare},
};

const DATA: &str = "/shop/data";

/// Returns a project whose service `db` writes to `./data` in `/shop`.
fn project() -> DeployedProject {
    let mut node = node_with_engine("n1");
    node.spec.get_or_insert_default();
    node.status.get_or_insert_default().set_state(State::Ready);

    let mut project = DeployedProject { nodes: vec![node], ..Default::default() };
    let place = MountPlace {
        node_id: "n1".into(),
        path: DATA.into(),
        id: "first".into(),
        ..Default::default()
    };
    project.places.places.insert("./data".into(), place);
    project.places.folder = "/shop".into();

    project.record.programs.insert("db".into(), "db".into());
    project.record.uses.push(DataUse {
        service: "db".into(),
        target: "/data".into(),
        location: DATA.into(),
        ..Default::default()
    });
    project
}

/// Returns a request from a folder on `n1`. Each service has the image of its name, and mounts a key that leads to an empty
/// folder at a path.
fn request(folder: &str, mounts: &[(&str, &str, &str)]) -> PrepareRequest {
    let origin = ProjectOrigin {
        folder: folder.into(),
        folder_identity: folder.into(),
        ..Default::default()
    };
    let mut checkout = ProjectCheckout {
        folder: folder.into(),
        node_id: "n1".into(),
        origin: Some(origin),
        found_paths: [(DATA.into(), FoundPath::default())].into(),
        ..Default::default()
    };

    let mut services = Vec::new();
    for &(name, key, path) in mounts {
        let source = match key.strip_prefix("./") {
            Some(inner) => Path::new(folder).join(inner).display().to_string(),
            None => path.to_owned(),
        };
        let described = MountSource {
            written_path: Some(key.into()),
            resolved_path: path.into(),
            kind: Kind::Folder.into(),
            is_empty: true,
            ..Default::default()
        };
        checkout.sources.insert(source.clone(), described);

        let mut spec = service(name).spec.unwrap();
        let container = spec.container_mut().unwrap();
        container.image = name.into();
        container.mounts.push(Mount {
            r#type: Type::Bind.into(),
            source,
            target: "/data".into(),
            ..Default::default()
        });
        services.push(StackService { spec: Some(spec), ..Default::default() });
    }
    PrepareRequest {
        project: "shop".into(),
        checkout: Some(checkout),
        services,
        ..Default::default()
    }
}

#[test]
fn key_is_free_once_the_writer_names_its_folder_in_another_way() {
    let mounts = [("db", "../data", DATA), ("proxy", "./data", "/shop/deploy/data")];

    let places = prepare(request("/shop/deploy", &mounts), &project()).record.places;

    assert_eq!(places["../data"].id, "first");
    assert_eq!(places["./data"].path, "/shop/deploy/data");
}

#[test]
fn key_keeps_its_place_in_a_clone_while_the_writer_uses_it() {
    let mounts = [("db", "./data", "/clone/data"), ("backup", "../shop/data", DATA)];

    let places = prepare(request("/clone", &mounts), &project()).record.places;

    assert_eq!(places["./data"].path, DATA);
}

#[test]
fn service_of_unrelated_files_does_not_get_the_data_of_another_folder() {
    let prepared = prepare(request("/cache", &[("cache", "./data", "/cache/data")]), &project());

    let reason = prepared.preparation.refusal.unwrap().reason;
    assert!(reason.contains("has the data of db"), "{reason}");
}

#[test]
fn folder_that_is_renamed_out_of_the_project_folder_keeps_its_id() {
    let project = project();
    let mut request = request("/shop", &[("db", "../moved", "/moved")]);
    assert!(NodeQuestions::of(&request, &project.places).folders["n1"].contains("/moved"));

    let mut answers = NodeAnswers::default();
    for (path, state) in [(DATA, FolderState::Deleted), ("/moved", FolderState::Intact)] {
        answers.folder_states.insert(path.into(), state.into());
        answers.folder_identities.insert(path.into(), "7-1".into());
    }
    request.answers = Some(answers);
    let prepared = prepare(request, &project);

    assert_eq!(prepared.moved_folders[DATA], "/moved");
    assert_eq!(prepared.record.places["../moved"].id, "first");
}

#[test]
fn link_to_an_empty_folder_is_followed_without_counting_as_a_move() {
    let mut project = project();
    let place = project.places.places.get_mut("./data").unwrap();
    place.path = "/disk".into();
    place.link_folder_identity = "/shop".into();

    let prepared = prepare(request("/shop", &[("db", "./data", "/fresh")]), &project);

    assert_eq!(prepared.record.places["./data"].path, "/fresh");
    assert!(prepared.moved_folders.is_empty());
}

fn sources_mut(request: &mut PrepareRequest) -> impl Iterator<Item = &mut MountSource> {
    request.checkout.as_mut().unwrap().sources.values_mut()
}

/// Returns a request from `/web`, whose only service reads `./data`.
fn request_of_reader() -> PrepareRequest {
    let mut request = request("/web", &[("web", "./data", "/web/data")]);
    let spec = request.services[0].spec.as_mut().unwrap();
    spec.container_mut().unwrap().mounts[0].readonly = true;
    request
}

fn first_source(prepared: &PreparedDeployment) -> &str {
    assert_eq!(prepared.preparation.refusal, None);

    let spec = prepared.preparation.services[0].spec.as_ref().unwrap();
    &spec.container().unwrap().mounts[0].source
}

#[test]
fn reader_of_unrelated_files_gets_its_own_folder() {
    let mut request = request_of_reader();
    for source in sources_mut(&mut request) {
        source.is_empty = false;
    }

    let prepared = prepare(request, &project());

    assert_eq!(first_source(&prepared), "/web/data");
    assert_eq!(prepared.record.places["./data"].id, "first");
    assert!(prepared.preparation.findings.iter().all(|one| !one.message.contains(DATA)));
}

#[test]
fn reader_without_files_gets_the_data_only_in_a_clone() {
    let mut request = request_of_reader();
    assert!(prepare(request.clone(), &project()).preparation.refusal.is_some());

    request.checkout.as_mut().unwrap().cloned_folders.push("/shop".into());

    assert_eq!(first_source(&prepare(request, &project())), DATA);
}

#[test]
fn inner_folder_of_unrelated_files_stays_out_of_the_data_of_another_folder() {
    let request = request("/cache", &[("cache", "./data/cache", "/cache/data/cache")]);

    assert_eq!(first_source(&prepare(request, &project())), "/cache/data/cache");
}

#[test]
fn service_with_the_same_program_takes_over_the_data_only_in_a_clone() {
    let mut project = project();
    project.record.programs.insert("db".into(), "users".into());
    let mut request = request("/users", &[("users", "./data", "/users/data")]);
    assert!(prepare(request.clone(), &project).preparation.refusal.is_some());

    request.checkout.as_mut().unwrap().cloned_folders.push("/shop".into());

    assert_eq!(first_source(&prepare(request, &project)), DATA);
}

/// Returns the plan of another folder in which `db` is called `store`, and `web` has kept its name.
fn plan_with_renamed_writer(file_of_db: &str, file_of_web: &str) -> PreparedDeployment {
    let mut project = project();
    project.record.programs.insert("db".into(), "store".into());
    project.record.service_files.insert("db".into(), file_of_db.into());
    project.record.service_files.insert("web".into(), file_of_web.into());

    let mounts = [("store", "./data", "/next/data"), ("web", "./logs", "/next/logs")];
    prepare(request("/next", &mounts), &project)
}

#[test]
fn renamed_writer_keeps_its_data_in_a_release_folder_without_git() {
    let prepared = plan_with_renamed_writer("/shop/compose.yaml", "/shop/compose.yaml");

    assert_eq!(first_source(&prepared), DATA);
}

#[test]
fn service_from_another_file_does_not_make_a_folder_a_release() {
    let of_other_folder = plan_with_renamed_writer("/shop/compose.yaml", "/next/compose.yaml");
    let of_any_repository = plan_with_renamed_writer("compose.yaml", "compose.yaml");

    assert!(of_other_folder.preparation.refusal.is_some());
    assert!(of_any_repository.preparation.refusal.is_some());
}

#[test]
fn data_outside_its_project_folder_is_foreign_too() {
    let mut project = project();
    let place = project.places.places.remove("./data").unwrap();
    project.places.places.insert("../data".into(), place);

    let prepared = prepare(request("/cache/app", &[("cache", "../data", "/cache/data")]), &project);

    assert!(prepared.preparation.refusal.is_some());
}

/// Returns the plan after `mv data store; mv logs data` and the edit of both mounts. The record has these paths.
fn plan_after_two_renames(path_of_db: &str, path_of_cache: &str) -> PreparedDeployment {
    let mut project = project();
    let logs = MountPlace {
        path: "/shop/logs".into(),
        id: "second".into(),
        ..project.places.places["./data"].clone()
    };
    project.places.places.insert("./logs".into(), logs);
    project.record.uses[0].location = path_of_db.into();
    let of_cache = DataUse {
        service: "cache".into(),
        location: path_of_cache.into(),
        ..project.record.uses[0].clone()
    };
    project.record.uses.push(of_cache);

    let mut request =
        request("/shop", &[("db", "./store", "/shop/store"), ("cache", "./data", DATA)]);
    for source in sources_mut(&mut request) {
        source.identity = if source.resolved_path == DATA { "8-2" } else { "7-1" }.into();
    }

    let answers = request.answers.get_or_insert_default();
    for (path, state, identity) in [
        (DATA, FolderState::Replaced, "7-1"),
        ("/shop/logs", FolderState::Deleted, "8-2"),
        ("/shop/store", FolderState::Intact, "7-1"),
    ] {
        answers.folder_states.insert(path.into(), state.into());
        answers.folder_identities.insert(path.into(), identity.into());
    }
    prepare(request, &project)
}

#[test]
fn folder_may_take_the_name_that_another_has_given_up() {
    let prepared = plan_after_two_renames(DATA, "/shop/logs");

    assert_eq!(prepared.moved_folders[DATA], "/shop/store");
    assert_eq!(prepared.moved_folders["/shop/logs"], DATA);
    assert_eq!(prepared.record.places["./store"].id, "first");
    assert_eq!(prepared.record.places["./data"].id, "second");
}

#[test]
fn rename_is_not_followed_twice_before_a_task_starts() {
    let prepared = plan_after_two_renames("/shop/store", DATA);

    assert_eq!(prepared.preparation.refusal, None);
    assert!(!prepared.moved_folders.contains_key(DATA));
}

#[test]
fn moved_folder_keeps_its_volume_when_the_files_name_it_in_another_way() {
    let mut project = project();
    project.places.places.insert("./data".into(), MountPlace::default());
    project.former_folders.push(FormerFolder {
        key: "./data".into(),
        node_id: "n1".into(),
        path: DATA.into(),
        ..Default::default()
    });

    let prepared = prepare(request("/shop/deploy", &[("db", "../data", DATA)]), &project);

    assert_eq!(first_source(&prepared), volume_of("shop", "./data"));
}

#[test]
fn snapshot_with_the_identity_of_an_intact_folder_is_no_rename() {
    let mut request = request("/shop", &[("db", "./snapshot", "/shop/snapshot")]);
    let answers = request.answers.get_or_insert_default();
    for path in [DATA, "/shop/snapshot"] {
        answers.folder_states.insert(path.into(), FolderState::Intact.into());
        answers.folder_identities.insert(path.into(), "256-1".into());
    }

    let prepared = prepare(request, &project());

    assert_eq!(first_source(&prepared), "/shop/snapshot");
    assert!(prepared.moved_folders.is_empty());
}

#[test]
fn path_of_a_node_around_moved_data_causes_a_warning() {
    let mut project = project();
    project.places.places.insert("./data".into(), MountPlace::default());
    project.former_folders.push(FormerFolder {
        key: "./data".into(),
        node_id: "n1".into(),
        path: "/srv/shop/data".into(),
        ..Default::default()
    });
    let mut request = request("/srv/shop", &[("backup", "/srv", "/srv")]);
    for source in sources_mut(&mut request) {
        source.written_path = None;
    }

    let findings = prepare(request, &project).preparation.findings;

    let is_named = |message: &str| message.contains("/data/shop/data lacks the live data");
    assert!(findings.iter().any(|one| is_named(&one.message)), "{findings:?}");
}

#[test]
fn nodes_are_asked_for_a_writable_absolute_path_until_it_has_a_place() {
    let mut request = request("/shop", &[("db", "/srv/db", "/srv/db")]);
    request.checkout.as_mut().unwrap().node_id.clear();
    for source in sources_mut(&mut request) {
        source.written_path = None;
    }
    let mut record = project().places;
    assert!(NodeQuestions::of(&request, &record).paths.contains("/srv/db"));

    record.places.insert("/srv/db".into(), MountPlace::default());

    assert!(NodeQuestions::of(&request, &record).paths.is_empty());
}
