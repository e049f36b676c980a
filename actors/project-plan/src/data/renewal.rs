//! Renews an anonymous volume that would hide the files of a new image, as `/node_modules` does.
//!
//! Compose gives a service new anonymous volumes after `down` or `rm`. Here they may hold the only copy of some data,
//! so one is renewed only if the new image has files for it. Its earlier files are set aside.

use protocol::{
    injected_bug,
    local_volume::DOCKER,
    swarm::{
        DataFacts, DataUse, LocalVolume, ProjectData, ProjectFacts, VolumeRenewal, data_use::Kind,
    },
    wire::{ServiceSpec, service_spec::Mode},
};
use rollout::{plan::data::DataSnapshot, planner::Running};

/// Stands for the image that has filled a volume in a lost deployment. It differs from every image.
const UNKNOWN_IMAGE: &str = "";

/// Returns the copies to empty before a service starts. Only a service that is created again has any.
pub fn renewal_of(
    spec: &ServiceSpec,
    facts: &ProjectFacts,
    running: &Running,
    cluster: &DataSnapshot,
) -> Option<VolumeRenewal> {
    let service = spec.name();
    let filled_paths = &facts.services.get(service)?.filled_paths;
    if filled_paths.is_empty() || with_containers(running).any(|other| other.name() == service) {
        return None;
    }

    let image = facts.data.as_ref().and_then(|data| data.images.get(service));
    let mut volumes = Vec::new();
    for mount in spec.mounts_of_earlier_image(&cluster.record) {
        let volume = mount.first_volume();
        let is_declared = image.is_some_and(|image| image.declares(&mount.target));
        let is_in_use = cluster.foreign_volumes.contains(volume)
            || with_containers(running).any(|other| mounts_volume(other, volume));

        if filled_paths.contains(&mount.target) && !is_declared && !is_in_use {
            volumes.extend(cluster.anonymous_copies.get(volume).into_iter().flatten().cloned());
            volumes.extend(unbound_copies(facts, volume));
        }
    }
    let is_due = !volumes.is_empty() && !injected_bug!(AnonymousVolumeNotRenewed);
    is_due.then(|| VolumeRenewal { service: service.to_owned(), volumes })
}

/// Returns the copies of a volume that only the nodes know, as those of a global service.
fn unbound_copies(facts: &ProjectFacts, volume: &str) -> Vec<LocalVolume> {
    let Some(found) = facts.data.as_ref().and_then(|data| data.found.as_ref()) else {
        return Vec::new();
    };

    let mut copies = Vec::new();
    for copy in found.volumes.iter().filter(|copy| copy.name == volume) {
        copies.push(LocalVolume {
            name: copy.name.clone(),
            node_id: copy.node_id.clone(),
            executor: DOCKER.to_owned(),
            ..Default::default()
        });
    }
    copies
}

/// Records the image that fills each anonymous volume which is new, or among the `renewals`.
///
/// A volume that only the nodes know may have the files of any image. It stays as it is for now, because its service may
/// never have been removed, and is renewed after the next removal.
pub fn record_first_images(
    record: &mut ProjectData,
    wanted: &[&ServiceSpec],
    renewals: &[VolumeRenewal],
    facts: &DataFacts,
    cluster: &DataSnapshot,
) {
    let is_renewed = |volume: &str| {
        renewals.iter().flat_map(|renewal| &renewal.volumes).any(|copy| copy.name == volume)
    };
    let is_found = |volume: &str| {
        facts.found.iter().flat_map(|found| &found.volumes).any(|copy| copy.name == volume)
    };

    for spec in wanted.iter().filter(|spec| !spec.is_placeholder()) {
        for (volume, image) in images_by_volume(spec) {
            let exists = cluster.bound_volumes.contains_key(&volume)
                || record.per_node_uses.iter().any(|one| one.location == volume);
            let is_unrecorded = is_found(&volume);

            if is_renewed(&volume) || (!exists && !is_unrecorded) {
                record.first_images.insert(volume, image);
            } else {
                let presumed = if is_unrecorded { UNKNOWN_IMAGE.to_owned() } else { image };
                record.first_images.entry(volume).or_insert(presumed);
            }
        }
        record_per_node_uses(record, spec);
    }
}

/// Takes the deployed image for the first one where none is recorded, and forgets the volumes that are no longer used.
pub(super) fn complete_first_images(record: &mut ProjectData, running: &Running) {
    for spec in with_containers(running) {
        for (volume, image) in images_by_volume(spec) {
            record.first_images.entry(volume).or_insert(image);
        }
        record_per_node_uses(record, spec);
    }

    let uses = Vec::from_iter(record.uses.iter().chain(&record.per_node_uses));
    record.first_images.retain(|volume, _| uses.iter().any(|one| one.location == *volume));
}

/// Lists the anonymous volumes of a global service. A preview lists none, because its deployer could never delete them.
fn record_per_node_uses(record: &mut ProjectData, spec: &ServiceSpec) {
    record.per_node_uses.retain(|one| one.service != spec.name());
    if !matches!(spec.mode, Some(Mode::Global(_))) || record.is_disposable() {
        return;
    }

    let facts = spec.facts();
    let mounts = spec.task.iter().flat_map(|task| task.binding_mounts());
    for mount in mounts.filter(|mount| spec.has_as_anonymous(&facts.project, mount)) {
        record.per_node_uses.push(DataUse {
            service: spec.name().to_owned(),
            target: mount.target.trim_end_matches('/').to_owned(),
            kind: Kind::Volume.into(),
            location: mount.source.clone(),
            subpath: None,
        });
    }
    record.per_node_uses.sort_by(|one, other| one.service.cmp(&other.service));
}

fn images_by_volume(spec: &ServiceSpec) -> Vec<(String, String)> {
    let Some(container) = spec.container() else { return Vec::new() };
    let written = spec.mounts_named_by_files().into_iter().filter(|mount| !mount.readonly);

    written.map(|mount| (mount.first_volume().to_owned(), container.image.clone())).collect()
}

/// Returns the deployed specs, except the placeholders that runs have left.
fn with_containers(running: &Running) -> impl Iterator<Item = &ServiceSpec> {
    let specs = running.values().filter_map(|service| service.spec.as_ref());
    specs.filter(|spec| !spec.is_placeholder())
}

fn mounts_volume(spec: &ServiceSpec, volume: &str) -> bool {
    let mut mounts = spec.task.iter().flat_map(|task| task.binding_mounts());
    mounts.any(|mount| mount.first_volume() == volume)
}

#[cfg(test)]
mod tests {
    use protocol::{
        anonymous_volume::name_in_files,
        swarm::{FoundVolume, ImagePaths, ServiceFacts},
        wire::{ContainerSpec, GlobalService, Mount, Service, task_spec::Runtime},
    };

    use super::*;
    use crate::data::record_after_removal;

    const PATH: &str = "/node_modules";

    fn web(image: &str) -> ServiceSpec {
        let volume = name_in_files("shop", "web", PATH);
        let mounts = vec![Mount::of_project_volume("shop", &volume, PATH)];
        let container = ContainerSpec { image: image.into(), mounts, ..Default::default() };

        let mut spec = ServiceSpec::default();
        spec.annotations.get_or_insert_default().name = "shop_web".into();
        spec.task.get_or_insert_default().runtime = Some(Runtime::Container(container));
        spec.edit_facts(|facts| facts.project = "shop".into());
        spec
    }

    /// Returns a cluster in which `app:1` has filled the volume.
    fn cluster() -> DataSnapshot {
        let volume = name_in_files("shop", "web", PATH);
        let mut cluster = DataSnapshot::default();
        cluster.record.first_images.insert(volume.clone(), "app:1".into());
        cluster.bound_volumes.insert(volume.clone(), "m1".into());

        let copy = LocalVolume { name: volume.clone(), ..Default::default() };
        cluster.anonymous_copies.insert(volume, vec![copy]);
        cluster
    }

    fn is_renewed(image: &str, filled: &str, running: &Running, cluster: &DataSnapshot) -> bool {
        let of_web = ServiceFacts { filled_paths: vec![filled.into()], ..Default::default() };
        let services = [("shop_web".to_owned(), of_web)].into();
        let facts = ProjectFacts { services, ..Default::default() };

        renewal_of(&web(image), &facts, running, cluster).is_some()
    }

    #[test]
    fn volume_is_renewed_only_for_another_image_with_files() {
        assert!(is_renewed("app:2", PATH, &Running::new(), &cluster()));
        assert!(!is_renewed("app:1", PATH, &Running::new(), &cluster()));
        assert!(!is_renewed("app:2", "/other", &Running::new(), &cluster()));
    }

    #[test]
    fn deployed_service_keeps_its_volume() {
        let deployed = Service { spec: Some(web("app:1")), ..Default::default() };
        let running = Running::from([("shop_web".to_owned(), deployed)]);

        assert!(!is_renewed("app:2", PATH, &running, &cluster()));
    }

    #[test]
    fn path_that_the_image_has_declared_keeps_its_volume() {
        let mut cluster = cluster();
        cluster.record.images.insert("shop_web".into(), ImagePaths { paths: vec![PATH.into()] });

        assert!(!is_renewed("app:2", PATH, &Running::new(), &cluster));
    }

    #[test]
    fn global_service_is_renewed_on_each_node_that_has_its_volume() {
        let global =
            |image| ServiceSpec { mode: Some(Mode::Global(GlobalService {})), ..web(image) };
        let deployed = Service { spec: Some(global("app:1")), ..Default::default() };
        let running = Running::from([("shop_web".to_owned(), deployed)]);
        let record = record_after_removal(&running, &DataSnapshot::default()).unwrap();
        let cluster = DataSnapshot { record, ..Default::default() };

        let mut data = DataFacts::default();
        data.found.get_or_insert_default().volumes.extend(["m1", "w1"].map(|node| FoundVolume {
            name: name_in_files("shop", "web", PATH),
            node_id: node.into(),
            ..Default::default()
        }));
        let of_web = ServiceFacts { filled_paths: vec![PATH.into()], ..Default::default() };
        let services = [("shop_web".to_owned(), of_web)].into();
        let facts = ProjectFacts { services, data: Some(data.into()), ..Default::default() };

        let renewal = renewal_of(&global("app:2"), &facts, &Running::new(), &cluster);

        assert_eq!(renewal.unwrap().volumes.len(), 2);
    }

    #[test]
    fn volume_of_a_lost_deployment_is_renewed_after_the_next_removal() {
        let copy = FoundVolume { name: name_in_files("shop", "web", PATH), ..Default::default() };
        let mut facts = DataFacts::default();
        facts.found.get_or_insert_default().volumes.push(copy);
        let mut record = ProjectData::default();

        record_first_images(&mut record, &[&web("app:2")], &[], &facts, &DataSnapshot::default());

        let removed = DataSnapshot { record, ..cluster() };
        assert!(is_renewed("app:2", PATH, &Running::new(), &removed));
    }

    #[test]
    fn update_does_not_change_the_first_image() {
        let cluster = cluster();
        let mut record = cluster.record.clone();

        record_first_images(&mut record, &[&web("app:2")], &[], &DataFacts::default(), &cluster);

        assert_eq!(record, cluster.record);
    }
}
