//! Lists where services mount volumes and paths of projects. A restore follows these uses, because names change.

use std::{collections::BTreeSet, path::Path, sync::Arc};

use actors_placement::bindings::{VolumeUser, image_volumes, project_paths, record};
use actors_state::store::{Error, Transaction, View};
use protocol::{
    image_volume::VolumeOwner,
    objects::{Service, TaskState},
    project_path::FILE_NAME,
    swarm::{DataUse, PlaceUse, PlaceUses, ProjectPath, data_use::Kind},
    wire::{Mount, TaskSpec},
};
use rollout::NAMESPACE_LABEL;

/// Returns the uses of the deployed services, and those that projects have recorded for their removed services.
pub(crate) fn present(view: &View) -> PlaceUses {
    let mut paths = project_paths::all(view);
    paths.retain(|path| path.is_written);

    let mut listed = PlaceUses::default();
    let is_one_off = |service: &Service| service.runs().is_some_and(|runs| runs.is_one_off());
    for service in view.services().filter(|service| !is_one_off(service)) {
        listed.deployed_services.insert(service.name().to_owned(), project_of(service).to_owned());
        listed.uses.extend(volume_uses(view, service));
        listed.uses.extend(path_uses(service, &paths));
    }

    for (project, stored) in view.projects() {
        let mut recorded = stored.data.unwrap_or_default().uses;
        recorded.retain(|one| !listed.deployed_services.contains_key(&one.service));
        listed.uses.extend(recorded.iter().filter_map(|one| recorded_use(&project, one, &paths)));
    }
    listed
}

fn project_of(service: &Service) -> &str {
    let stack = service.spec.label(NAMESPACE_LABEL);
    stack.filter(|_| service.spec.is_of_project()).unwrap_or_default()
}

/// Returns a use of a deployed service that lacks only its place.
fn deployed_use(service: &Service, slot: u64, target: &str) -> PlaceUse {
    PlaceUse {
        project: project_of(service).to_owned(),
        service: service.name().to_owned(),
        slot,
        target: target.to_owned(),
        is_deployed: true,
        ..Default::default()
    }
}

/// Returns the slots of a service, the lowest first. A service without tasks gets the one that it would start.
fn slots_of(view: &View, service: &Service) -> BTreeSet<u64> {
    if service.spec.replicas().is_none() {
        return BTreeSet::from([0]);
    }

    let tasks = view.tasks_of_service(&service.id);
    let remaining = tasks.filter(|task| task.desired_state != TaskState::REMOVE);
    let mut slots = BTreeSet::from_iter(remaining.map(|task| task.slot));
    if slots.is_empty() {
        slots.insert(1);
    }
    slots
}

/// If several slots mount the same name at a path, the lowest stands for all.
fn volume_uses(view: &View, service: &Arc<Service>) -> Vec<PlaceUse> {
    let Some(spec) = service.task_spec() else { return Vec::new() };
    let slots = slots_of(view, service).into_iter();
    let mut uses = Vec::from_iter(slots.flat_map(|slot| uses_of_slot(view, service, spec, slot)));

    let mut seen = BTreeSet::new();
    uses.retain(|one| seen.insert((one.target.clone(), one.place.clone())));
    uses
}

fn uses_of_slot(view: &View, service: &Arc<Service>, spec: &TaskSpec, slot: u64) -> Vec<PlaceUse> {
    let user = VolumeUser::in_slot(view, service, slot);
    let mut uses = Vec::new();

    for mount in spec.binding_mounts() {
        let expanded = user.as_ref().and_then(|user| user.source_of(mount));
        let place = expanded.unwrap_or_else(|| mount.source.clone());
        if record(view, &place).is_remote {
            continue;
        }

        let subpath = mount.volume_options.as_ref().map_or("", |options| options.subpath.as_str());
        uses.push(PlaceUse {
            place,
            subpath: mounted_part(subpath),
            is_written: !mount.readonly,
            ..deployed_use(service, slot, &mount.target)
        });
    }

    for volume in image_volumes::bound(view, service, spec, slot) {
        uses.push(PlaceUse {
            place: volume.name,
            is_written: true,
            is_of_image: true,
            ..deployed_use(service, slot, &volume.path)
        });
    }
    uses
}

/// The file in the volume of a single file counts as the whole place, as it does when it is mounted directly.
fn mounted_part(subpath: &str) -> String {
    if subpath == FILE_NAME { String::new() } else { subpath.trim_start_matches("./").to_owned() }
}

fn path_uses(service: &Service, paths: &[ProjectPath]) -> Vec<PlaceUse> {
    let Some(node) = service.spec.required_node() else { return Vec::new() };
    let slot = u64::from(service.spec.replicas().is_some());
    let own =
        paths.iter().filter(|path| path.node_id == node && path.project == project_of(service));

    let use_of = |mount: &Mount| {
        let path = own.clone().find(|path| path.provides(&mount.source))?;
        let base = deployed_use(service, slot, &mount.target);

        in_path(path, &mount.source, PlaceUse { is_written: !mount.readonly, ..base })
    };
    service.spec.bind_mounts().filter_map(use_of).collect()
}

/// Completes a use whose `source` lies in a path of its project.
fn in_path(path: &ProjectPath, source: &str, base: PlaceUse) -> Option<PlaceUse> {
    let subpath = Path::new(source).strip_prefix(&path.path).ok()?.display().to_string();

    Some(PlaceUse { place: path.name(), project_path: Some(path.clone()), subpath, ..base })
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
