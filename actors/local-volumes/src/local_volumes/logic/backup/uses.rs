//! Lists where services mount volumes and paths of projects. A restore follows these uses, because names change.

use std::sync::Arc;

use actors_placement::bindings::{VolumeUser, image_volumes, project_paths, record};
use actors_state::store::{Error, Transaction, View};
use protocol::{
    image_volume::VolumeOwner,
    objects::{Service, TaskState},
    restore_plan::spec_uses::{
        distinct, image_use, in_path, mounted_part, path_uses, project_of, slots_of, volume_use,
    },
    swarm::{DataUse, PlaceUse, PlaceUses, ProjectPath, data_use::Kind},
    wire::TaskSpec,
};

/// Returns the uses of the deployed services, and those that projects have recorded for their removed services.
pub(crate) fn present(view: &View) -> PlaceUses {
    let mut paths = project_paths::all(view);
    paths.retain(|path| path.is_written);

    let mut listed = PlaceUses::default();
    let is_one_off = |service: &Service| service.runs().is_some_and(|runs| runs.is_one_off());
    for service in view.services().filter(|service| !is_one_off(service)) {
        let project = project_of(&service.spec).to_owned();
        listed.deployed_services.insert(service.name().to_owned(), project);
        listed.uses.extend(volume_uses(view, service));
        listed.uses.extend(path_uses(&service.spec, &paths));
    }

    for (project, stored) in view.projects() {
        let mut recorded = stored.data.unwrap_or_default().uses;
        recorded.retain(|one| !listed.deployed_services.contains_key(&one.service));
        listed.uses.extend(recorded.iter().filter_map(|one| recorded_use(&project, one, &paths)));
    }
    listed
}

fn volume_uses(view: &View, service: &Arc<Service>) -> Vec<PlaceUse> {
    let Some(spec) = service.task_spec() else { return Vec::new() };
    let tasks = view.tasks_of_service(&service.id);
    let remaining = tasks.filter(|task| task.desired_state != TaskState::REMOVE);
    let slots = slots_of(&service.spec, remaining.map(|task| task.slot).collect());

    distinct(slots.into_iter().flat_map(|slot| uses_of_slot(view, service, spec, slot)))
}

fn uses_of_slot(view: &View, service: &Arc<Service>, spec: &TaskSpec, slot: u64) -> Vec<PlaceUse> {
    let user = VolumeUser::in_slot(view, service, slot);
    let mut uses = Vec::new();

    for mount in spec.binding_mounts() {
        let expanded = user.as_ref().and_then(|user| user.source_of(mount));
        let place = expanded.unwrap_or_else(|| mount.source.clone());
        if !record(view, &place).is_remote {
            uses.push(volume_use(&service.spec, slot, mount, place));
        }
    }

    for volume in image_volumes::bound(view, service, spec, slot) {
        uses.push(image_use(&service.spec, slot, &volume.path, volume.name));
    }
    uses
}

/// Returns the use that a removed service gets when it is deployed again.
fn recorded_use(project: &str, recorded: &DataUse, paths: &[ProjectPath]) -> Option<PlaceUse> {
    let base = PlaceUse {
        project: project.to_owned(),
        service: recorded.service.clone(),
        slot: 1,
        target: recorded.target.clone(),
        is_written: true,
        is_of_image: recorded.kind() == Kind::ImageVolume,
        ..Default::default()
    };

    let location = &recorded.location;
    if recorded.kind() == Kind::NodePath {
        let path = paths.iter().find(|path| path.project == project && path.provides(location))?;
        return in_path(path, location, base);
    }

    // The volume of an image has no name until its service has an ID.
    let subpath = mounted_part(recorded.subpath());
    (!location.is_empty()).then(|| PlaceUse { place: location.clone(), subpath, ..base })
}

/// Fails if the next `up` would not mount a restored anonymous volume: its service has had other data at that path, or will
/// get another ID than the one in the name of the volume.
pub(super) fn check_awaited(view: &View, awaited: &PlaceUse) -> Result<(), String> {
    let restored = awaited.to_volume_use();
    let DataUse { service, target, location, .. } = &restored;
    let data = view.project_data(&awaited.project).unwrap_or_default();

    let mut at_path = data.uses.iter().filter(|one| has_same_path(one, &restored));
    let has_other_data = at_path.any(|one| !one.location.is_empty() && one.location != *location);

    let owner = VolumeOwner::of_volume(location).filter(|_| awaited.is_of_image);
    let has_other_id = match (data.next_service_id(service), owner) {
        (Some(id), Some(owner)) => id != owner.service_id,
        (None, _) | (_, None) => false,
    };

    if !has_other_data && !has_other_id {
        return Ok(());
    }
    Err(format!(
        "{service} would get other data at {target}: deploy {service} with one replica and a volume \
         there, and repeat the command with --replace"
    ))
}

fn has_same_path(one: &DataUse, other: &DataUse) -> bool {
    one.service == other.service && one.target == other.target
}

/// Records a restored anonymous volume as `down` would have, so that the next `up` creates its service with that volume.
pub(super) fn record_awaited(tx: &mut Transaction, awaited: &PlaceUse) -> Result<(), Error> {
    let restored = awaited.to_volume_use();
    if tx.service_named(&restored.service).is_some() {
        return Ok(());
    }
    let mut data = tx.project_data(&awaited.project).unwrap_or_default();

    // The files may not name the path. Until the new image is known, it is therefore taken to declare it.
    let declared = &mut data.images.entry(restored.service.clone()).or_default().paths;
    if !declared.contains(&restored.target) {
        declared.push(restored.target.clone());
    }

    data.uses.retain(|one| !has_same_path(one, &restored));
    data.uses.push(restored);
    tx.put_project_data(&awaited.project, Some(&data))
}
