//! Decides which volumes `down --volumes` deletes, and which runs are in its way.

use compose::{NAMESPACE_LABEL, Stack};
use protocol::{
    finding::{Finding, FindingCode},
    image_volume::VolumeOwner,
    local_volume::SLOT_SUFFIX,
    swarm::{LocalVolume, ProjectData, data_use::Kind},
    wire::{Service, ServiceSpec},
};
use swarm_client::{Error, object::service::name};

/// The label in which Docker Compose records the project that created a volume.
const COMPOSE_PROJECT_LABEL: &str = "com.docker.compose.project";

/// Names the recorded places of a project that are of no kind which `down --volumes` deletes, and that none of the
/// `others` mounts.
pub(super) fn kept_places(
    record: &ProjectData,
    listed: &[LocalVolume],
    is_own: impl Fn(&str) -> bool,
    others: &[ServiceSpec],
) -> Vec<Finding> {
    let (staying, left): (Vec<_>, Vec<_>) =
        record.uses.iter().partition(|one| others.iter().any(|spec| spec.name() == one.service));
    let is_left =
        |location: &str| !is_own(location) && staying.iter().all(|one| one.location != location);

    let mut findings = Vec::new();
    for path in left.iter().filter(|one| one.kind() == Kind::NodePath).map(|one| &one.location) {
        findings.push(FindingCode::VolumeKept.about(path, format!("{path} stays on its node")));
    }

    for LocalVolume { name, node_id, .. } in listed.iter().filter(|copy| is_left(&copy.name)) {
        let finding = FindingCode::VolumeKept.about(name, format!("volume {name} stays"));

        if record.own_volumes.contains(name) {
            findings.push(finding.with_remedy(format!(
                "to delete it, run `swarmctl volume rm {name} --node {node_id}`"
            )));
        } else if left.iter().any(|one| one.location == *name) {
            findings.push(finding);
        }
    }
    findings
}

/// Returns the copies that belong to the project alone, and warns of related copies that stay.
pub(super) fn deletable(
    listed: Vec<LocalVolume>,
    project: &str,
    is_own: impl Fn(&str) -> bool,
    others: &[ServiceSpec],
    findings: &mut Vec<Finding>,
) -> Vec<LocalVolume> {
    let mut copies = Vec::new();
    for copy in listed {
        let name = &copy.name;
        let original = name.rsplit_once(".before-").map(|(original, _)| original);
        let removal = format!("swarmctl volume rm {name} --node {}", copy.node_id);

        if !is_own(name) {
            if original.is_some_and(&is_own) {
                let message = format!("volume {name} stays");
                let remedy = format!("if no project needs its data, delete it with `{removal}`");
                findings.push(FindingCode::VolumeKept.about(name, message).with_remedy(remedy));
            }
        } else if let Some(user) = other_user(&copy, others) {
            let message = format!("volume {name} stays, because {user} uses it");
            findings.push(FindingCode::VolumeKept.about(name, message));
        } else if let Some(creator) = creating_project(&copy)
            && creator != project
        {
            let message = format!("volume {name} stays, because project {creator} created it");
            let remedy = format!("if no project needs its data, delete it with `{removal}`");
            findings.push(FindingCode::VolumeKept.about(name, message).with_remedy(remedy));
        } else {
            copies.push(copy);
        }
    }
    copies
}

/// Fails while a one-off run of one of the project's services is active, because it has their volumes and networks.
pub(super) fn check_no_active_run(all: &[Service], of_project: &[Service]) -> Result<(), Error> {
    let is_active_run = |job: &&Service| {
        let active = job.runs().filter(|runs| runs.active.is_some());
        active.is_some_and(|runs| of_project.iter().any(|service| service.id == runs.source_id))
    };
    let Some(job) = all.iter().find(is_active_run).map(name) else { return Ok(()) };

    Err(Error::Failed(format!(
        "nothing was removed, because the run {job} is active: wait for it, or run \
         `swarmctl service stop-run {job}`"
    )))
}

/// Returns the jobs of the project's one-off runs that have ended. After an earlier `down`, the service of a run is gone,
/// and only the name of the job tells where it belongs.
pub(super) fn ended_runs(all: &[Service], stack: &Stack, of_project: &[Service]) -> Vec<Service> {
    let is_ended_run = |job: &&Service| {
        let Some(runs) = job.runs().filter(|runs| runs.is_one_off() && !runs.results.is_empty())
        else {
            return false;
        };
        let is_source = |service: &Service| service.id == runs.source_id;
        if all.iter().any(is_source) {
            return of_project.iter().any(is_source);
        }

        let source_name = name(job).rsplit_once("-run-").map(|(source, _)| source);
        stack.services.iter().any(|service| Some(service.spec.name()) == source_name)
    };

    all.iter().filter(is_ended_run).cloned().collect()
}

/// Whether the files declare a volume as their own, or the image of a deployed service does. The files are read as
/// they are written, so a volume that stands for a bind mount is not among theirs.
pub(super) fn is_own(volume: &str, stack: &Stack, deployed: &[Service]) -> bool {
    if stack.external_volumes.contains_key(volume) {
        return false;
    }

    let is_of_image = VolumeOwner::of_volume(volume)
        .is_some_and(|owner| deployed.iter().any(|service| service.id == owner.service_id));
    // After `up --scale`, the deployed service can have more slots than the files.
    let mut deployed_specs = deployed.iter().filter_map(|service| service.spec.as_ref());
    let is_of_slot = deployed_specs.any(|spec| mounts_for_a_slot(spec, volume));

    is_of_image || is_of_slot || stack.services.iter().any(|service| mounts(&service.spec, volume))
}

/// Returns the project that created a copy, if its labels name one. The compose files cannot tell, because a volume with
/// `name:` has the same name in every project.
fn creating_project(copy: &LocalVolume) -> Option<&String> {
    copy.labels.get(NAMESPACE_LABEL).or(copy.labels.get(COMPOSE_PROJECT_LABEL))
}

/// Returns a service that stays, or a container outside the cluster, that uses a copy.
fn other_user<'u>(copy: &'u LocalVolume, others: &'u [ServiceSpec]) -> Option<&'u str> {
    let service = others.iter().find(|spec| mounts(spec, &copy.name)).map(ServiceSpec::name);
    service.or(copy.outside_containers.first().map(String::as_str))
}

fn mounts(spec: &ServiceSpec, volume: &str) -> bool {
    has_source(spec, volume) || mounts_for_a_slot(spec, volume)
}

/// Whether a volume is an anonymous one of a service with several replicas. Those after the first slot end in its number.
fn mounts_for_a_slot(spec: &ServiceSpec, volume: &str) -> bool {
    let without_slot = match volume.rsplit_once('-') {
        Some((name, slot)) if slot.parse::<u64>().is_ok() => name,
        Some(_) | None => volume,
    };

    [volume, without_slot].iter().any(|name| has_source(spec, &format!("{name}{SLOT_SUFFIX}")))
}

fn has_source(spec: &ServiceSpec, source: &str) -> bool {
    let mut mounts = spec.container().into_iter().flat_map(|container| &container.mounts);
    mounts.any(|mount| mount.source == source)
}

#[cfg(test)]
mod tests {
    use protocol::container_option::volume_name;

    use super::*;

    fn stack() -> Stack {
        let file =
            "{services: {a: {image: a, scale: 2, volumes: [data:/a, shared:/b, ./dir:/c, /d]}},
                     volumes: {data: {}, shared: {external: true}}}";
        let read = |path: &std::path::Path| {
            Ok(if path.ends_with("a.yml") { file.into() } else { Vec::new() })
        };
        let options = compose::Options { files: vec!["a.yml".into()], ..Default::default() };
        compose::convert(compose::load_as_compose(&options, Some("p"), &read).unwrap(), "p")
            .unwrap()
    }

    #[test]
    fn declared_anonymous_and_image_volumes_are_the_projects_own() {
        let deployed = [Service { id: "s1".into(), ..Default::default() }];
        let anonymous = format!("p_{}", volume_name("a", "/d"));
        let of_image = VolumeOwner::new("p_a", 1, "s1").volume_at("/var");

        for volume in ["p_data", &anonymous, &format!("{anonymous}-2"), &of_image] {
            assert!(is_own(volume, &stack(), &deployed), "{volume}");
        }
    }

    #[test]
    fn external_volumes_sent_folders_and_similar_names_stay() {
        let of_earlier_image = VolumeOwner::new("p_a", 1, "s0").volume_at("/var");

        for volume in ["shared", &volume_name("p", "dir"), "p_data-2", &of_earlier_image] {
            assert!(!is_own(volume, &stack(), &[]), "{volume}");
        }
    }

    #[test]
    fn project_deletes_only_the_copy_that_it_has_created() {
        for label in [NAMESPACE_LABEL, COMPOSE_PROJECT_LABEL] {
            let created_by = |project: &str| LocalVolume {
                name: "orders".into(),
                labels: [(label.into(), project.into())].into(),
                ..Default::default()
            };
            let copies = vec![created_by("production"), created_by("staging")];

            let deleted = deletable(copies, "staging", |_| true, &[], &mut Vec::new());

            assert_eq!(deleted, [created_by("staging")], "{label}");
        }
    }

    #[test]
    fn volume_that_another_stack_mounts_has_another_user() {
        let copy = LocalVolume { name: "p_data".into(), ..Default::default() };
        let others = [stack().services.remove(0).spec];

        assert_eq!(other_user(&copy, &others), Some("p_a"));
        assert_eq!(other_user(&copy, &[]), None);
    }
}
