//! Finds the paths in volumes that a deployment may hide or leave. Their nodes say which of them have files, so that only
//! those stop the deployment. The same goes for the paths in volumes that a run mounts.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use protocol::{
    anonymous_volume::is_in_series,
    fitness::Fitness,
    image_volume::VolumeOwner,
    swarm::{DataUse, PrepareRequest, ProjectData, data_use::Kind},
    wire::{Mount, ServiceSpec},
};
use rollout::plan::data::{file_targets, mounted_path, normalized};

use super::specs;
use crate::{
    DeployedProject,
    mounts::{outdated::PathInVolume, sources::key_in_folder},
};

/// Returns the paths to ask for, each as `VOLUME/PATH`, by the IDs of their nodes.
pub fn volume_questions(
    request: &PrepareRequest,
    project: &DeployedProject,
) -> BTreeMap<String, BTreeSet<String>> {
    let mut questions = BTreeMap::<String, BTreeSet<String>>::new();
    let mut ask =
        |node_id: &str, path| questions.entry(node_id.to_owned()).or_default().insert(path);
    let wanted = BTreeMap::from_iter(specs(&request.services).map(|spec| (spec.name(), spec)));

    for old in &project.record.uses {
        let Some(node_id) = node_with_all_data(old, project) else { continue };

        if let Some(spec) = wanted.get(old.service.as_str()) {
            for path in newly_covered_paths(old, spec, &project.record) {
                ask(node_id, path);
            }
        }
        if is_given_up(old, request) {
            ask(node_id, old.location.clone());
        }
    }

    for spec in wanted.values() {
        for (node_id, volume) in volumes_on_unsuited_nodes(spec, project) {
            ask(node_id, volume);
        }
    }

    for PathInVolume { volume, path, .. } in paths_of_run(request, project) {
        let node_ids = project.bound_nodes.get(&volume).filter(|node_ids| node_ids.len() == 1);
        if let Some(node_id) = node_ids.and_then(BTreeSet::first) {
            ask(node_id, path);
        }
    }
    questions
}

/// Returns the sources of a run that lie inside volumes.
fn paths_of_run<'p>(
    request: &PrepareRequest,
    project: &'p DeployedProject,
) -> Vec<PathInVolume<'p>> {
    let Some(checkout) = &request.checkout else { return Vec::new() };
    let runs = specs(&request.services).filter(|spec| request.is_for_run || spec.is_placeholder());

    let mut paths = Vec::new();
    for mount in runs.flat_map(ServiceSpec::bind_mounts) {
        let described = checkout.sources.get(&mount.source);
        let key = key_in_folder(&mount.source, described, Path::new(&checkout.folder));

        paths.extend(PathInVolume::of(&request.project, &key, &project.places.places));
    }
    paths
}

/// Returns the node of a use whose data is one copy of one volume. A use also stands for the volumes of further replicas.
fn node_with_all_data<'p>(old: &DataUse, project: &'p DeployedProject) -> Option<&'p str> {
    if !matches!(old.kind(), Kind::Volume | Kind::ImageVolume) {
        return None;
    }

    let owner = VolumeOwner::of_volume(&old.location);
    let is_of_further_replica = |volume: &String| {
        let owners = owner.zip(VolumeOwner::of_volume(volume));
        let is_of_other_slot = owners.is_some_and(|(own, other)| {
            own.service_id == other.service_id && own.slot != other.slot
        });

        is_of_other_slot || (*volume != old.location && is_in_series(&old.location, volume))
    };

    let node_ids = project.bound_nodes.get(&old.location)?;
    if node_ids.len() > 1 || project.bound_nodes.keys().any(is_of_further_replica) {
        return None;
    }
    node_ids.first().map(String::as_str)
}

/// Returns the paths in the volume of a use over which its service begins to mount something.
fn newly_covered_paths(old: &DataUse, spec: &ServiceSpec, record: &ProjectData) -> Vec<String> {
    let covered = record.covered_paths.get(&old.service);
    let is_deployed = |target: &String| {
        covered.is_some_and(|covered| covered.targets.contains(target))
            || record.uses.iter().any(|one| one.service == old.service && one.target == *target)
    };

    let mut paths = Vec::new();
    for target in mounts(spec).map(|mount| mount.target.as_str()).chain(file_targets(spec)) {
        let target = Path::new(target);

        if let Ok(inner) = target.strip_prefix(&old.target)
            && !is_deployed(&normalized(target))
        {
            paths.push(normalized(&mounted_path(old).join(inner)));
        }
    }
    paths
}

/// Whether no service mounts an anonymous volume any more, and its own service or a possible successor is deployed.
fn is_given_up(old: &DataUse, request: &PrepareRequest) -> bool {
    if !old.has_name_in_files(&request.project) {
        return false;
    }

    let in_files = specs(&request.services).chain(specs(&request.unselected_services));
    let is_mounted = in_files.flat_map(mounts).any(|mount| mount.first_volume() == old.location);
    let is_concerned = |spec: &ServiceSpec| {
        spec.name() == old.service || mounts(spec).any(|mount| mount.target == old.target)
    };

    !is_mounted && specs(&request.services).any(is_concerned)
}

/// Returns the volumes that the replicas of a service have from their image on nodes where the spec cannot run.
fn volumes_on_unsuited_nodes<'p>(
    spec: &ServiceSpec,
    project: &'p DeployedProject,
) -> Vec<(&'p str, String)> {
    let service = spec.name();
    let deployed_id = project.service(service).map(|deployed| deployed.id.as_str());
    let Some(id) = deployed_id.or(project.record.next_service_id(service)) else {
        return Vec::new();
    };
    let Some(image) = project.record.images.get(service) else { return Vec::new() };

    let mut volumes = Vec::new();
    for (slot, node_id) in project.slot_nodes.get(service).into_iter().flatten() {
        let node = project.nodes.iter().find(|node| node.id == *node_id);

        if node.is_some_and(|node| node.fitness_for(spec) == Fitness::Unsuited) {
            let owner = VolumeOwner::new(service, *slot, id);
            volumes
                .extend(image.paths.iter().map(|path| (node_id.as_str(), owner.volume_at(path))));
        }
    }
    volumes
}

fn mounts(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    spec.container().into_iter().flat_map(|container| &container.mounts)
}

#[cfg(test)]
mod tests {
    use protocol::{
        anonymous_volume::name_in_files,
        swarm::{ImagePaths, StackService},
        wire::{ContainerSpec, Node, task_spec::Runtime},
    };

    use super::*;

    const WEB: &str = "shop_web";

    /// Returns a project in which `web` has a volume on the node `n1` at `/data`.
    fn project_with(volume: &str) -> DeployedProject {
        let mut project = DeployedProject::default();
        project.bound_nodes.insert(volume.into(), ["n1".to_owned()].into());
        project.record.uses.push(DataUse {
            service: WEB.into(),
            target: "/data".into(),
            location: volume.into(),
            ..Default::default()
        });
        project
    }

    /// Returns the questions if `web` gets these volumes at these paths.
    fn asked(mounts: &[(&str, &str)], project: &DeployedProject) -> Vec<String> {
        let mounts = mounts.iter().map(|(name, path)| Mount::of_project_volume("shop", name, path));
        let container = ContainerSpec { mounts: mounts.collect(), ..Default::default() };
        let mut spec = ServiceSpec::default();
        spec.annotations.get_or_insert_default().name = WEB.into();
        spec.task.get_or_insert_default().runtime = Some(Runtime::Container(container));

        let services = vec![StackService { spec: Some(spec), ..Default::default() }];
        let request = PrepareRequest { project: "shop".into(), services, ..Default::default() };
        volume_questions(&request, project).into_values().flatten().collect()
    }

    #[test]
    fn only_a_new_mount_below_a_volume_is_asked_for() {
        let mut project = project_with("rows");
        project.record.uses[0].subpath = Some("part".into());
        let mounts = [("rows", "/data"), ("cache", "/data/cache/")];
        assert_eq!(asked(&mounts, &project), ["rows/part/cache"]);

        let covered = project.record.covered_paths.entry(WEB.into()).or_default();
        covered.targets.push("/data/cache".into());

        assert!(asked(&mounts, &project).is_empty());
    }

    #[test]
    fn anonymous_volume_is_asked_for_when_it_is_given_up() {
        let volume = name_in_files("shop", "web", "/data");
        let project = project_with(&volume);

        assert!(asked(&[(&volume, "/data")], &project).is_empty());
        assert_eq!(asked(&[], &project), [volume]);
    }

    #[test]
    fn first_replica_does_not_answer_for_the_others() {
        let of_files = name_in_files("shop", "web", "/data");
        let of_image = |slot| VolumeOwner::new(WEB, slot, "x7k").volume_at("/data");

        for (first, second) in
            [(of_files.clone(), format!("{of_files}-2")), (of_image(1), of_image(2))]
        {
            let mut project = project_with(&first);
            project.bound_nodes.insert(second, ["n1".to_owned()].into());

            assert!(asked(&[("cache", "/data/cache")], &project).is_empty());
        }
    }

    #[test]
    fn volume_of_a_replica_is_asked_for_if_its_node_cannot_run_the_service() {
        let without_engine = Node { id: "n2".into(), ..Default::default() };
        let mut project = DeployedProject { nodes: vec![without_engine], ..Default::default() };
        project.slot_nodes.insert(WEB.into(), [(2, "n2".to_owned())].into());
        project.record.reserved_service_ids.insert(WEB.into(), "x7k".into());
        project.record.images.insert(WEB.into(), ImagePaths { paths: vec!["/data".into()] });

        assert_eq!(asked(&[], &project), [VolumeOwner::new(WEB, 2, "x7k").volume_at("/data")]);
    }
}
