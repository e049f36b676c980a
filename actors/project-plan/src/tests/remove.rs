//! The plans of `down` and `rm`, apart from volumes.

use protocol::{
    swarm::{
        JobRuns, PlacedMount, RemoveVerb, ServicePlaces, StopManner, command_request::Verb,
        command_step::RemovedKind, remove_verb::Scope,
    },
    wire::{Mount, Service, mount::Type},
};

use super::{messages, outline, request, service, shop, spec_mut};
use crate::{DeployedProject, FormerFolder, NamedObject, plan};

pub(super) fn removal(scope: Scope) -> RemoveVerb {
    RemoveVerb { scope: scope.into(), ..Default::default() }
}

/// Returns an active run of the service with an ID.
pub(super) fn active_run(source_id: &str) -> Service {
    let mut job = service(&format!("{source_id}-run-1"));
    let active = Some(Default::default());
    let runs = JobRuns { source_id: source_id.into(), active, ..Default::default() };

    job.workload.get_or_insert_default().runs = Some(runs);
    job
}

#[test]
fn whole_project_loses_its_revisions_first_and_its_networks_last() {
    let mut project = shop();
    let network = NamedObject { kind: RemovedKind::Network, id: "n".into(), name: "net".into() };
    project.objects.push(network);

    let command = plan(&request(Verb::Remove(removal(Scope::WholeProject)), &[]), &project);

    let expected = [
        "remove stack shop",
        "remove service web",
        "remove service api",
        "remove service db",
        "remove network net",
    ];
    assert_eq!(outline(&command.unwrap()), expected);
}

#[test]
fn removal_with_a_timeout_begins_only_after_a_successful_stop() {
    let mut request = request(Verb::Remove(removal(Scope::NamedServices)), &["web"]);
    request.manner = Some(StopManner { grace_seconds: Some(1), is_kill: false });

    let command = plan(&request, &shop()).unwrap();

    assert_eq!(outline(&command), ["stop service web", "remove service web"]);
    assert!(command.stages[1].needs_success);
}

#[test]
fn runs_end_before_their_service_if_the_user_asks() {
    let mut project = shop();
    project.other_services.push(active_run("web"));
    let verb = RemoveVerb { ends_runs: true, ..removal(Scope::NamedServices) };

    let command = plan(&request(Verb::Remove(verb), &["web"]), &project).unwrap();

    assert_eq!(outline(&command), ["remove service web-run-1", "remove service web"]);
}

#[test]
fn rm_leaves_running_services_and_those_with_an_active_run() {
    let mut project = shop();
    spec_mut(&mut project, "api").stop();
    spec_mut(&mut project, "web").stop();
    project.other_services.push(active_run("web"));
    let verb = Verb::Remove(removal(Scope::EndedServices));

    let command = plan(&request(verb, &["api", "db", "web"]), &project).unwrap();

    assert_eq!(outline(&command), ["remove service api"]);
    assert_eq!(messages(&command), ["Keeping the service of the active run web-run-1"]);
}

/// Returns a project whose `db` mounts the volume that `./pg` has become.
fn shop_after_move(is_back: bool) -> DeployedProject {
    let mut project = shop();
    let mount = Mount { source: "shop_pg".into(), ..Default::default() };
    spec_mut(&mut project, "db").container_mut().unwrap().mounts.push(mount);

    project.former_folders.push(FormerFolder {
        key: "./pg".into(),
        volume: "shop_pg".into(),
        is_back,
        ..Default::default()
    });
    project
}

#[test]
fn down_stops_if_a_folder_has_come_back_as_a_volume() {
    let project = shop_after_move(true);
    let down = removal(Scope::WholeProject);
    let accepting = RemoveVerb { accepted: vec!["mount-elsewhere".into()], ..down.clone() };

    let refusal = plan(&request(Verb::Remove(down), &[]), &project).unwrap_err();

    assert!(refusal.contains("swarmctl volume export shop_pg"), "{refusal}");
    plan(&request(Verb::Remove(accepting), &[]), &project).unwrap();
    plan(&request(Verb::Remove(removal(Scope::NamedServices)), &["web"]), &project).unwrap();
}

#[test]
fn down_warns_of_an_original_whose_data_is_on_another_node() {
    let down = request(Verb::Remove(removal(Scope::WholeProject)), &[]);

    let command = plan(&down, &shop_after_move(false)).unwrap();

    assert_eq!(command.findings[0].subject, "./pg");
    assert!(command.findings[0].remedy.contains("swarmctl volume export shop_pg"));
}

#[test]
fn down_warns_that_the_path_of_a_renamed_original_is_empty() {
    let down = request(Verb::Remove(removal(Scope::WholeProject)), &[]);
    let mut project = shop_after_move(false);
    project.former_folders[0].is_renamed = true;

    let findings = plan(&down, &project).unwrap().findings;

    assert!(format!("{findings:?}").contains("Compose would start empty"), "{findings:?}");
}

#[test]
fn down_on_a_node_warns_of_a_sent_folder() {
    let mut project = shop();
    let spec = spec_mut(&mut project, "db");
    let mount =
        Mount { r#type: Type::Volume.into(), source: "shop_pg".into(), ..Default::default() };
    spec.container_mut().unwrap().mounts.push(mount);
    let mounts = vec![PlacedMount { key: "./pg".into(), ..Default::default() }];
    spec.set_places(ServicePlaces { mounts, ..Default::default() });

    for (is_from_node, count) in [(true, 1), (false, 0)] {
        let down = RemoveVerb { is_from_node, ..removal(Scope::WholeProject) };
        let findings = plan(&request(Verb::Remove(down), &[]), &project).unwrap().findings;

        assert_eq!(findings.iter().filter(|finding| finding.subject == "./pg").count(), count);
    }
}
