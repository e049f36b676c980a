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

/// Records a restored volume of an image as `down` would have, so that the next `up` creates its service with that volume.
pub(super) fn record_awaited(tx: &mut Transaction, awaited: &PlaceUse) -> Result<(), Error> {
    let PlaceUse { project, service, target, place, .. } = awaited;
    let mut data = tx.project_data(project).unwrap_or_default();

    let is_recorded = data.uses.iter().any(|one| one.service == *service && one.target == *target);
    let has_other_id = match (data.next_service_id(service), VolumeOwner::of_volume(place)) {
        (Some(id), Some(owner)) => id != owner.service_id,
        (None, _) | (_, None) => false,
    };
    if is_recorded || has_other_id || tx.service_named(service).is_some() {
        return Ok(());
    }

    data.uses.push(DataUse {
        service: service.clone(),
        target: target.clone(),
        kind: Kind::ImageVolume.into(),
        location: place.clone(),
        subpath: Some(String::new()),
    });
    let declared = &mut data.images.entry(service.clone()).or_default().paths;
    if !declared.contains(target) {
        declared.push(target.clone());
    }
    tx.put_project_data(project, Some(&data))
}
