//! Which volumes `down --volumes` deletes.

use protocol::{
    anonymous_volume::name_in_files,
    image_volume::VolumeOwner,
    local_volume::SLOT_SUFFIX,
    swarm::{
        CommandRequest, DataUse, LocalVolume, Project, ProjectData, ProjectService, RemoveVerb,
        UnansweredNodes, command_request::Verb, data_use::Kind, project::Protection,
        remove_verb::Scope,
    },
    wire::Mount,
};

use super::{
    messages,
    remove::{active_run, removal},
    request, service, shop,
};
use crate::{DeployedProject, plan, protection::protected_volumes};

/// Returns `down -v` for files in which `db` has an own, an external and an anonymous volume, and `api` shares one.
fn down(scope: Scope, services: &[&str]) -> CommandRequest {
    let user = |volumes: Vec<String>| ProjectService { volumes, ..Default::default() };
    let anonymous = format!("cache{SLOT_SUFFIX}");
    let db = user(vec!["data".into(), "uploads".into(), "external".into(), anonymous]);
    let api = user(vec!["uploads".into()]);

    let verb = RemoveVerb { deletes_volumes: true, ..removal(scope) };
    let mut request = request(Verb::Remove(verb), services);
    request.files = Some(Project {
        services: [("db".into(), db), ("api".into(), api)].into(),
        external_volumes: vec!["external".into()],
        protection: None,
    });
    request
}

fn shop_with(volumes: &[&str]) -> DeployedProject {
    let copy = |name: &&str| LocalVolume { name: name.to_string(), ..Default::default() };

    let mut project = shop();
    project.volumes.volumes = volumes.iter().map(copy).collect();
    project
}

fn deleted(request: &CommandRequest, project: &DeployedProject) -> Vec<String> {
    let command = plan(request, project).unwrap();
    command.deleted_volumes().map(|copy| copy.name.clone()).collect()
}

#[test]
fn declared_anonymous_and_image_volumes_are_deleted() {
    let of_image = VolumeOwner::new("shop_db", 1, "db").volume_at("/var");
    let volumes = ["data", "cache", "cache-2", &of_image];

    assert_eq!(deleted(&down(Scope::WholeProject, &[]), &shop_with(&volumes)), volumes);
}

#[test]
fn external_volumes_and_similar_names_stay() {
    let of_earlier_service = VolumeOwner::new("shop_db", 1, "s0").volume_at("/var");
    let project = shop_with(&["external", "data-2", "cache-x", &of_earlier_service]);

    assert_eq!(deleted(&down(Scope::WholeProject, &[]), &project), Vec::<String>::new());
}

#[test]
fn volume_of_a_service_that_stays_in_the_files_is_kept() {
    let project = shop_with(&["data", "uploads"]);

    let command = plan(&down(Scope::NamedServices, &["db"]), &project).unwrap();

    assert_eq!(command.deleted_volumes().count(), 1);
    assert_eq!(messages(&command), ["volume uploads stays, because api uses it"]);
}

#[test]
fn volume_that_another_stack_mounts_is_kept() {
    let mut other = service("backup");
    let container = other.spec.as_mut().and_then(|spec| spec.container_mut()).unwrap();
    container.mounts.push(Mount { source: "data".into(), ..Default::default() });
    let mut project = shop_with(&["data"]);
    project.other_services.push(other);

    assert_eq!(deleted(&down(Scope::WholeProject, &[]), &project), Vec::<String>::new());
}

#[test]
fn volume_that_another_project_has_created_is_kept() {
    for label in [rollout::NAMESPACE_LABEL, "com.docker.compose.project"] {
        let mut project = shop_with(&["data", "uploads"]);
        project.volumes.volumes[0].labels.insert(label.into(), "production".into());
        project.volumes.volumes[1].labels.insert(label.into(), "shop".into());

        assert_eq!(deleted(&down(Scope::WholeProject, &[]), &project), ["uploads"], "{label}");
    }
}

#[test]
fn deployer_deletes_only_what_its_disposable_project_has_created() {
    let mut project = shop_with(&["data", "uploads", "sent-folder"]);
    project.may_delete_any_volume = false;
    project.record.disposable_by = "key".into();
    project.record.own_volumes = vec!["data".into(), "sent-folder".into()];

    assert_eq!(deleted(&down(Scope::WholeProject, &[]), &project), ["data", "sent-folder"]);
}

#[test]
fn protection_in_the_record_or_in_the_files_refuses_the_command() {
    let mut protected = shop_with(&["data"]);
    protected.record.is_protected = true;
    let refusal = plan(&down(Scope::WholeProject, &[]), &protected).unwrap_err();
    assert!(refusal.contains("shop is protected"), "{refusal}");

    let mut request = down(Scope::WholeProject, &[]);
    request.files.as_mut().unwrap().protection = Some(Protection::ProtectingFile("a.yml".into()));
    let refusal = plan(&request, &shop_with(&["data"])).unwrap_err();
    assert!(refusal.contains("protected by a.yml"), "{refusal}");
}

#[test]
fn silent_node_refuses_the_command() {
    let mut project = shop_with(&["data"]);
    project.volumes.unanswered = Some(UnansweredNodes { ids: vec!["n2".into()] });

    let refusal = plan(&down(Scope::WholeProject, &[]), &project).unwrap_err();

    assert!(refusal.contains("not all volumes are known"), "{refusal}");
}

#[test]
fn active_run_refuses_the_command() {
    let mut project = shop_with(&["data"]);
    project.other_services.push(active_run("db"));

    let refusal = plan(&down(Scope::WholeProject, &[]), &project).unwrap_err();

    assert!(refusal.contains("the run db-run-1 is active"), "{refusal}");
}

#[test]
fn protected_project_protects_the_volumes_that_it_has_created_or_writes_to() {
    let data_use = |kind: Kind, location: &str| DataUse {
        kind: kind.into(),
        location: location.into(),
        ..Default::default()
    };
    let mut record = ProjectData {
        uses: vec![data_use(Kind::Volume, "external"), data_use(Kind::NodePath, "/srv")],
        own_volumes: vec!["data".into()],
        ..Default::default()
    };
    assert_eq!(protected_volumes(&record), Vec::<&str>::new());

    record.is_protected = true;
    assert_eq!(protected_volumes(&record), ["external", "data"]);
}

#[test]
fn image_volume_that_the_next_up_would_mount_is_deleted() {
    let left_by_down = VolumeOwner::new("shop_db", 1, "s0").volume_at("/var");
    let mut project = shop_with(&[&left_by_down]);
    project.services.clear();
    project.record.reserved_service_ids.insert("shop_db".into(), "s0".into());

    let mut request = down(Scope::WholeProject, &[]);
    request.files.as_mut().unwrap().services.insert("shop_db".into(), ProjectService::default());

    assert_eq!(deleted(&request, &project), [left_by_down]);
}

#[test]
fn anonymous_volume_of_a_replica_that_was_scaled_away_is_deleted() {
    let first = name_in_files("shop", "web", "/data");
    let second = format!("{first}-2");
    let mut project = shop_with(&[&second]);
    project.services.push(service("shop_web"));
    project.record.uses.push(DataUse {
        service: "shop_web".into(),
        target: "/data".into(),
        location: first,
        ..Default::default()
    });

    assert_eq!(deleted(&down(Scope::WholeProject, &[]), &project), [second]);
}

#[test]
fn volume_of_a_service_that_the_files_lack_is_deleted_only_on_request() {
    let of_orphan = VolumeOwner::new("shop_web", 1, "web").volume_at("/var");
    let project = shop_with(&["data", &of_orphan]);
    let mut request = down(Scope::WholeProject, &[]);
    assert_eq!(deleted(&request, &project), ["data", of_orphan.as_str()]);

    let Some(Verb::Remove(verb)) = &mut request.verb else { panic!("no removal") };
    verb.keeps_data_of_orphans = true;

    assert_eq!(deleted(&request, &project), ["data"]);
}

#[test]
fn anonymous_volume_that_was_taken_over_from_compose_is_deleted() {
    let volume = "a".repeat(64);
    let mut project = shop_with(&[&volume]);
    project.services.push(service("shop_web"));
    project.record.uses.push(DataUse {
        service: "shop_web".into(),
        target: "/data".into(),
        location: volume.clone(),
        ..Default::default()
    });
    let request = down(Scope::WholeProject, &[]);
    assert_eq!(deleted(&request, &project), Vec::<String>::new());

    project.record.own_volumes.push(volume.clone());

    assert_eq!(deleted(&request, &project), [volume]);
}
