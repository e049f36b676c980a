//! Renews an anonymous volume that would hide the files of a new image, as `/node_modules` does.
//!
//! Compose gives a replica new anonymous volumes when it is created again, as after `down`, `rm` or scaling down. Here
//! they may hold the only copy of some data, so one is renewed only if the new image has files for it. Its earlier files
//! are set aside. Any other volume that hides the files of a new image is named once.

use protocol::{
    anonymous_volume::is_in_series,
    injected_bug,
    local_volume::DOCKER,
    swarm::{
        DataFacts, DataUse, LocalVolume, ProjectData, ProjectFacts, VolumeRenewal, data_use::Kind,
    },
    wire::{Mount, ServiceSpec, service_spec::Mode},
};
use rollout::{plan::data::DataSnapshot, planner::Running};

/// Stands for the image that has filled a volume in a lost deployment. It differs from every image.
const UNKNOWN_IMAGE: &str = "";

/// Returns the copies to empty before a service starts. Only a replica that is created again has any. A copy that other
/// services share is among them if the deployment `can_restart` each of those.
pub fn renewal_of(
    spec: &ServiceSpec,
    facts: &ProjectFacts,
    running: &Running,
    cluster: &DataSnapshot,
    can_restart: impl Fn(&str) -> bool,
) -> Option<VolumeRenewal> {
    let service = spec.name();
    let filled_paths = &facts.services.get(service)?.filled_paths;
    let deployed = with_containers(running).find(|other| other.name() == service);
    let image = facts.data.as_ref().and_then(|data| data.images.get(service));

    let mut volumes = Vec::new();
    for mount in spec.renewable_mounts(&cluster.record) {
        let first = mount.first_volume();
        let is_declared = image.is_some_and(|image| image.declares(&mount.target));
        if !filled_paths.contains(&mount.target) || is_declared {
            continue;
        }

        let bound_copies = cluster.anonymous_copies.get(first).into_iter().flatten().cloned();
        for copy in bound_copies.chain(unbound_copies(facts, first)) {
            let is_outdated =
                spec.is_outdated_for_new_replica(mount, &copy.name, &cluster.record, deployed);
            let is_free = !cluster.foreign_volumes.contains(&copy.name)
                && users_of(&copy.name, running).into_iter().all(&can_restart);

            if is_outdated && is_free {
                volumes.push(copy);
            }
        }
    }

    let is_due = !volumes.is_empty() && !injected_bug!(AnonymousVolumeNotRenewed);
    is_due.then(|| VolumeRenewal { service: service.to_owned(), volumes, keeps_running: true })
}

/// Returns the names of the deployed services that have a volume in one of their replicas.
pub(crate) fn users_of<'r>(volume: &str, running: &'r Running) -> Vec<&'r str> {
    let users = with_containers(running).filter(|spec| spec.has_replica_with(volume));
    users.map(|spec| spec.name()).collect()
}

/// Returns the paths at which a volume that is not `renewed` hides the files of an image that is new to its service.
pub(crate) fn hidden_paths(
    spec: &ServiceSpec,
    facts: &ProjectFacts,
    renewed: &[LocalVolume],
    running: &Running,
    cluster: &DataSnapshot,
) -> Vec<String> {
    let service = spec.name();
    let Some(of_service) = facts.services.get(service) else { return Vec::new() };
    let Some(container) = spec.container() else { return Vec::new() };
    let deployed = with_containers(running).find(|other| other.name() == service);
    let image = facts.data.as_ref().and_then(|data| data.images.get(service));

    let has_earlier_files = |path: &str| {
        let Some(mount) = container.mounts.iter().find(|mount| mount.target == path) else {
            let is_declared = image.is_none_or(|image| image.declares(path));
            return is_declared && has_image_volumes(service, cluster);
        };

        spec.volumes_in_slots(mount).iter().any(|volume| {
            exists(volume, &cluster.record, cluster)
                && renewed.iter().all(|copy| copy.name != *volume)
                && cluster.record.first_image(mount, volume) != Some(&container.image)
        })
    };

    let mut paths = spec.paths_under_new_image(&cluster.record, deployed);
    paths.retain(|path| of_service.filled_paths.contains(path) && has_earlier_files(path));
    paths
}

/// Whether a service has volumes of its image, or gets them back when it is created.
fn has_image_volumes(service: &str, cluster: &DataSnapshot) -> bool {
    cluster.image_volumes.contains_key(service)
        || cluster
            .record
            .image_uses(service)
            .any(|one| exists(&one.location, &cluster.record, cluster))
        || cluster.record.unbound_uses_of(service).next().is_some()
}

fn exists(volume: &str, record: &ProjectData, cluster: &DataSnapshot) -> bool {
    cluster.bound_volumes.contains_key(volume)
        || record.per_node_uses.iter().any(|one| one.location == volume)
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

    // The loop overwrites the entry of a renewed first slot, which stands for the other slots.
    let before = record.clone();

    for spec in wanted.iter().filter(|spec| !spec.is_placeholder()) {
        let Some(container) = spec.container() else { continue };

        for mount in written_mounts(spec) {
            // The replicas that were scaled away must not pass for filled by the image of a renewed first slot.
            let copies = cluster.anonymous_copies.get(mount.first_volume()).into_iter().flatten();
            let mut volumes = spec.volumes_in_slots(mount);
            volumes.extend(copies.map(|copy| copy.name.clone()));

            for volume in volumes {
                let is_new = !exists(&volume, &before, cluster) && !is_found(&volume);

                if is_new || is_renewed(&volume) {
                    record.first_images.insert(volume, container.image.clone());
                } else {
                    let guess =
                        if is_found(&volume) { UNKNOWN_IMAGE } else { container.image.as_str() };
                    let presumed = before.first_image(mount, &volume).map_or(guess, String::as_str);
                    record.first_images.entry(volume).or_insert_with(|| presumed.to_owned());
                }
            }
        }
        record_last_image(record, spec);
        record_per_node_uses(record, spec);
    }
}

/// Takes the deployed image for the first one where none is recorded, and forgets the volumes that are no longer used.
pub(super) fn complete_first_images(record: &mut ProjectData, running: &Running) {
    for spec in with_containers(running) {
        let Some(container) = spec.container() else { continue };

        for mount in written_mounts(spec) {
            let volume = mount.first_volume().to_owned();
            record.first_images.entry(volume).or_insert_with(|| container.image.clone());
        }
        record_last_image(record, spec);
        record_per_node_uses(record, spec);
    }

    let uses = Vec::from_iter(record.uses.iter().chain(&record.per_node_uses));
    record
        .first_images
        .retain(|volume, _| uses.iter().any(|one| is_in_series(&one.location, volume)));
    record.last_images.retain(|service, _| {
        running.contains_key(service)
            || record.reserved_service_ids.contains_key(service)
            || uses.iter().any(|one| one.service == *service)
    });
}

fn record_last_image(record: &mut ProjectData, spec: &ServiceSpec) {
    let Some(container) = spec.container() else { return };

    if container.instructions().keeps_image_volumes() || !written_mounts(spec).is_empty() {
        record.last_images.insert(spec.name().to_owned(), container.image.clone());
    }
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

fn written_mounts(spec: &ServiceSpec) -> Vec<&Mount> {
    spec.mounts_named_by_files().into_iter().filter(|mount| !mount.readonly).collect()
}

/// Returns the deployed specs, except the placeholders that runs have left.
fn with_containers(running: &Running) -> impl Iterator<Item = &ServiceSpec> {
    let specs = running.values().filter_map(|service| service.spec.as_ref());
    specs.filter(|spec| !spec.is_placeholder())
}

#[cfg(test)]
mod tests {
    use protocol::{
        anonymous_volume::name_in_files,
        compose_project::keep_image_volumes,
        local_volume::SLOT_SUFFIX,
        swarm::{FoundVolume, ImagePaths, ServiceFacts},
        wire::{ContainerSpec, GlobalService, ReplicatedService, Service, task_spec::Runtime},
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

    fn facts_with_files_at(path: &str) -> ProjectFacts {
        let of_web = ServiceFacts { filled_paths: vec![path.into()], ..Default::default() };
        ProjectFacts { services: [("shop_web".to_owned(), of_web)].into(), ..Default::default() }
    }

    fn is_renewed(image: &str, filled: &str, running: &Running, cluster: &DataSnapshot) -> bool {
        renewal_of(&web(image), &facts_with_files_at(filled), running, cluster, |_| true).is_some()
    }

    fn scaled(image: &str, replicas: u64) -> ServiceSpec {
        let mut spec = web(image);
        spec.mode = Some(Mode::Replicated(ReplicatedService { replicas }));
        spec.container_mut().unwrap().mounts[0].source.push_str(SLOT_SUFFIX);
        spec
    }

    fn running(spec: ServiceSpec) -> Running {
        let name = spec.name().to_owned();
        Running::from([(name, Service { spec: Some(spec), ..Default::default() })])
    }

    /// Returns a cluster in which `app:1` has filled the volumes of two slots, and the name of the second volume.
    fn cluster_with_second_slot() -> (DataSnapshot, String) {
        let first = name_in_files("shop", "web", PATH);
        let second = format!("{first}-2");

        let mut cluster = cluster();
        cluster.bound_volumes.insert(second.clone(), "m1".into());
        let copy = LocalVolume { name: second.clone(), ..Default::default() };
        cluster.anonymous_copies.entry(first).or_default().push(copy);
        (cluster, second)
    }

    #[test]
    fn only_the_replica_that_is_created_again_is_renewed() {
        let (mut cluster, second) = cluster_with_second_slot();
        let facts = facts_with_files_at(PATH);
        let wanted = scaled("app:2", 2);
        let single = scaled("app:2", 1);
        assert_eq!(wanted.paths_to_search(&cluster.record, Some(&single)), [PATH]);
        let deployed = running(single);

        let renewal = renewal_of(&wanted, &facts, &deployed, &cluster, |_| true).unwrap();

        assert!(renewal.keeps_running);
        assert_eq!(Vec::from_iter(renewal.volumes.iter().map(|copy| &copy.name)), [&second]);

        let mut record = cluster.record.clone();
        record_first_images(&mut record, &[&wanted], &[renewal], &DataFacts::default(), &cluster);
        cluster.record = record;
        assert_eq!(renewal_of(&wanted, &facts, &deployed, &cluster, |_| true), None);
    }

    #[test]
    fn stopped_replicas_keep_their_volumes() {
        let (cluster, _) = cluster_with_second_slot();
        let mut stopped = scaled("app:1", 2);
        stopped.stop();
        let facts = facts_with_files_at(PATH);

        let renewal =
            renewal_of(&scaled("app:2", 2), &facts, &running(stopped), &cluster, |_| true);

        assert_eq!(renewal, None);
    }

    #[test]
    fn shared_volume_is_renewed_if_its_sharer_can_be_restarted() {
        let mut sharer = web("proxy");
        sharer.annotations.get_or_insert_default().name = "shop_proxy".into();
        let deployed = running(sharer);
        let facts = facts_with_files_at(PATH);

        for can_restart in [true, false] {
            let renewal = renewal_of(&web("app:2"), &facts, &deployed, &cluster(), |_| can_restart);
            assert_eq!(renewal.is_some(), can_restart);
        }
    }

    #[test]
    fn volume_that_hides_the_files_of_a_new_image_is_named_once() {
        let cluster = cluster();
        let facts = facts_with_files_at(PATH);
        let hidden = |deployed: &str, renewed: &[LocalVolume]| {
            hidden_paths(&web("app:2"), &facts, renewed, &running(web(deployed)), &cluster)
        };
        let copies = &cluster.anonymous_copies[&name_in_files("shop", "web", PATH)];

        assert_eq!(hidden("app:1", &[]), [PATH]);
        assert!(hidden("app:1", copies).is_empty());
        assert!(hidden("app:2", &[]).is_empty());
        assert!(hidden("app:2@sha256:1", &[]).is_empty());
    }

    #[test]
    fn volume_of_the_image_is_named_when_its_service_returns_with_another_image() {
        let without_mounts = |image: &str| {
            let mut spec = web(image);
            spec.container_mut().unwrap().mounts.clear();
            keep_image_volumes(&mut spec);
            spec
        };
        let mut cluster = cluster();
        record_last_image(&mut cluster.record, &without_mounts("app:1"));
        cluster.record.images.insert("shop_web".into(), ImagePaths { paths: vec![PATH.into()] });
        cluster.bound_volumes.insert("of-image".into(), "m1".into());
        cluster.record.uses.push(DataUse {
            service: "shop_web".into(),
            kind: Kind::ImageVolume.into(),
            location: "of-image".into(),
            ..Default::default()
        });
        let facts = facts_with_files_at(PATH);
        let hidden = |image: &str| {
            hidden_paths(&without_mounts(image), &facts, &[], &Running::new(), &cluster)
        };

        assert_eq!(hidden("app:2"), [PATH]);
        assert!(hidden("app:1").is_empty());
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

        let renewal = renewal_of(&global("app:2"), &facts, &Running::new(), &cluster, |_| true);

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
    fn first_record_takes_the_deployed_image_for_all_slots() {
        let (mut cluster, second) = cluster_with_second_slot();
        let mut record = std::mem::take(&mut cluster.record);

        let wanted = scaled("app:2", 2);
        record_first_images(&mut record, &[&wanted], &[], &DataFacts::default(), &cluster);

        assert_eq!(record.first_images[&second], "app:1");
    }

    #[test]
    fn update_does_not_change_the_first_image() {
        let cluster = cluster();
        let mut record = cluster.record.clone();

        record_first_images(&mut record, &[&web("app:2")], &[], &DataFacts::default(), &cluster);

        assert_eq!(record.first_images, cluster.record.first_images);
    }
}
