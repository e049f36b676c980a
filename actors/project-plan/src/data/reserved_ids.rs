//! Reserves the IDs of removed services, so that they find the volumes of their images again.

use protocol::{
    image_volume::VolumeOwner,
    swarm::{ProjectData, data_use::Kind},
};
use rollout::{plan::data::DataSnapshot, planner::Running};

/// Reserves the IDs after which the recorded volumes of removed services are named. A plan may replace those uses.
pub(super) fn reserve_ids_of_uses(record: &mut ProjectData, running: &Running) {
    let of_removed = record.uses.iter().filter(|one| !running.contains_key(&one.service));

    for one in of_removed.filter(|one| one.kind() == Kind::ImageVolume) {
        if let Some(owner) = VolumeOwner::of_volume(&one.location) {
            record.reserved_service_ids.insert(one.service.clone(), owner.service_id.to_owned());
        }
    }
}

/// Reserves the IDs of the services that are about to be removed, and have volumes of their image which no use records,
/// as with several replicas. A preview leaves no such reservation, because its deployer could never end it.
pub(super) fn reserve_ids_of_removed(
    record: &mut ProjectData,
    running: &Running,
    cluster: &DataSnapshot,
) {
    let has_volumes = |service: &str| {
        record.images.get(service).is_some_and(|image| !image.paths.is_empty())
            && record.image_uses(service).next().is_none()
            && record.disposable_by.is_empty()
    };

    let mut reserved = record.reserved_service_ids.clone();
    for (name, service) in running {
        if cluster.image_volumes.contains_key(name) {
            reserved.insert(name.clone(), service.id.clone());
        }
    }
    reserved.retain(|service, _| has_volumes(service));
    record.reserved_service_ids = reserved;
}
