//! Reads from the store what is known about the data of a project.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use actors_loops::orchestrator::task::is_wanted;
use actors_placement::bindings::{
    self,
    image_volumes::{self, report},
    of_volume, unbound,
};
use actors_security::access::logic::projects::Reach;
use actors_state::store::View;
use protocol::{
    anonymous_volume::is_in_series,
    local_volume::DOCKER,
    objects::{Service, Task},
    project_path::volume_of,
    swarm::{
        DeployStackRequest, ImagePaths, LocalVolume, ProjectData, ProjectOrigin, ProjectRecord,
        ServiceImages, VolumeBinding,
    },
    wire::{Node, ServiceSpec, node_status::State},
    writers::Writer,
};
use rollout::{
    NAMESPACE_LABEL,
    plan::data::{DataSnapshot, EarlierProject, location_of},
};

pub(super) fn take(view: &View, project: &str) -> DataSnapshot {
    let mut snapshot = DataSnapshot::default();
    project.clone_into(&mut snapshot.project);
    add_sent_volumes(&mut snapshot, &view.project(project).unwrap_or_default());

    let record = view.project_data(project).unwrap_or_default();
    add_bindings(&mut snapshot, view, volumes_in(&record));
    for volume in record.first_images.keys() {
        snapshot.anonymous_copies.insert(volume.clone(), copies_in_all_slots(view, volume));
    }
    for (service, node_ids) in unbound::slot_nodes_of_removed(view, &record) {
        add_slot_nodes(&mut snapshot, view, &service, node_ids);
    }
    snapshot.record = record;

    // The names of the volumes of images begin with that of their service.
    add_bindings(&mut snapshot, view, named_after(view, project).into_iter());

    for service in view.services().filter(|service| is_of(&service.spec, project)) {
        add_bindings(&mut snapshot, view, sources(&service.spec));
        add_image(&mut snapshot, view, service);
        add_image_volumes(&mut snapshot, view, service);
    }
    snapshot
}

/// Returns what is known about the data of one service, without the record of its project.
pub(super) fn of_service(view: &View, service: &Service) -> DataSnapshot {
    let mut snapshot = DataSnapshot::default();

    add_bindings(&mut snapshot, view, sources(&service.spec));
    let of_image = view.states::<VolumeBinding>(&format!("{}.", service.name()));
    add_bindings(&mut snapshot, view, of_image.filter_map(|(key, _)| key.split('/').next()));
    add_image(&mut snapshot, view, service);
    if service.spec.is_of_project() {
        add_image_volumes(&mut snapshot, view, service);
    }
    snapshot
}

/// Adds the images of the services that mount one of the sources of these specs.
pub(super) fn add_images_of_sharers<'s>(
    snapshot: &mut DataSnapshot,
    view: &View,
    specs: impl Iterator<Item = &'s ServiceSpec>,
) {
    let wanted = BTreeSet::from_iter(specs.flat_map(written_sources));
    if wanted.is_empty() {
        return;
    }

    for service in view.services() {
        if written_sources(&service.spec).any(|source| wanted.contains(source))
            && let Some(image) = declared_paths(view, service)
        {
            snapshot.images.insert(service.name().to_owned(), image);
        }
    }
}

fn written_sources(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    let mounts = Writer::of_service(spec).into_iter().flat_map(Writer::mounts);
    mounts.map(|mount| mount.source.as_str())
}

/// Adds what the volumes and the folder of a deployment have to do with other projects.
pub(super) fn add_request(
    snapshot: &mut DataSnapshot,
    view: &View,
    request: &DeployStackRequest,
    places: Option<&ProjectRecord>,
) {
    let project = request.name.as_str();
    let specs = request.services.iter().filter_map(|service| service.spec.as_ref());
    add_bindings(snapshot, view, specs.clone().flat_map(sources));
    add_images_of_sharers(snapshot, view, specs);
    if let Some(places) = places {
        add_sent_volumes(snapshot, places);
    }

    let others = view.services().filter(|service| !is_of(&service.spec, project));
    snapshot.foreign_volumes =
        others.flat_map(|service| sources(&service.spec)).map(str::to_owned).collect();

    let origin = request.facts.as_ref().and_then(|facts| facts.data.as_ref()?.origin.as_ref());
    if let Some(origin) = origin.filter(|_| is_new(view, project)) {
        add_other_projects(snapshot, view, origin);
    }
}

/// Removes what the findings of a limited operator must not name.
pub(super) fn narrow(snapshot: &mut DataSnapshot, reach: &Reach) {
    snapshot.predecessors.retain(|earlier| reach.has_project(&earlier.name));
    snapshot.unclaimed_volumes.retain(|volume| reach.may_use_volume(volume));
}

/// Whether a project has neither a record nor a service.
pub(super) fn is_new(view: &View, project: &str) -> bool {
    view.project_data(project).is_none() && !is_deployed(view, project)
}

fn add_other_projects(snapshot: &mut DataSnapshot, view: &View, origin: &ProjectOrigin) {
    for (name, _) in view.projects() {
        let Some(record) = view.project_data(&name) else { continue };
        snapshot.foreign_volumes.extend(volumes_in(&record).map(str::to_owned));

        let last = record.origin.clone().unwrap_or_default();
        let has_same_folder =
            !origin.folder_identity.is_empty() && last.folder_identity == origin.folder_identity;
        let has_same_remote =
            !origin.remote_hash.is_empty() && last.remote_hash == origin.remote_hash;

        // One repository can have several projects at once, such as staging and production.
        if has_same_folder || (has_same_remote && !is_deployed(view, &name)) {
            add_bindings(snapshot, view, volumes_in(&record));

            let mut earlier = EarlierProject::default();
            earlier.name.clone_from(&name);
            earlier.is_deployed = is_deployed(view, &name);
            earlier.is_of_other_clone = !has_same_folder;
            earlier.record = record;
            snapshot.predecessors.push(earlier);
        }
    }

    let mut unclaimed = named_after(view, &snapshot.project);
    unclaimed.retain(|volume| !snapshot.foreign_volumes.contains(*volume));
    snapshot.unclaimed_volumes = unclaimed.into_iter().map(str::to_owned).collect();
}

/// Adds what the images of a service declare, and the slot that has those volumes.
fn add_image(snapshot: &mut DataSnapshot, view: &View, service: &Service) {
    let name = service.name();

    let reporter = newest_reporter(view, service);
    if let Some(task) = reporter.filter(|task| task.slot != 1 && service.spec.replicas() == Some(1))
    {
        snapshot.slots.insert(name.to_owned(), task.slot);
    }
    if let Some(image) = declared_paths(view, service) {
        snapshot.images.insert(name.to_owned(), image);
    }

    let stored: ServiceImages = view.state(service.id.as_str()).unwrap_or_default();
    let present = service.spec.container().map(|container| &container.image);
    for image in stored.images.into_iter().filter(|image| Some(&image.name) != present) {
        let earlier = snapshot.earlier_images.entry(name.to_owned()).or_default();
        earlier.insert(image.name, ImagePaths { paths: image.paths });
    }
}

/// Returns what the image of a service declares. A stopped service may have no task left to report it.
pub fn declared_paths(view: &View, service: &Service) -> Option<ImagePaths> {
    let reported = newest_reporter(view, service).and_then(|task| report(task));
    let stored =
        || Some(view.state::<ServiceImages>(service.id.as_str())?.images.first()?.paths.clone());

    let paths = reported.map(|declared| declared.paths.clone()).or_else(stored)?;
    Some(ImagePaths { paths })
}

/// Returns the newest task of a service that has reported the volumes of its image.
fn newest_reporter<'v>(view: &'v View, service: &Service) -> Option<&'v Arc<Task>> {
    let tasks = view.tasks_of_service(&service.id).filter(|task| report(task).is_some());
    tasks.max_by_key(|task| (is_wanted(task), task.created_index))
}

fn add_image_volumes(snapshot: &mut DataSnapshot, view: &View, service: &Service) {
    let kept = image_volumes::kept_by_service(view, service);
    if kept.is_empty() {
        return;
    }

    add_bindings(snapshot, view, kept.iter().map(|volume| volume.name.as_str()));
    let names = kept.into_iter().map(|volume| (volume.path, volume.name)).collect();
    snapshot.image_volumes.insert(service.name().to_owned(), names);
    add_slot_nodes(snapshot, view, service.name(), unbound::slot_nodes(view, service));
}

fn add_slot_nodes(
    snapshot: &mut DataSnapshot,
    view: &View,
    service: &str,
    node_ids: BTreeMap<u64, String>,
) {
    if node_ids.is_empty() {
        return;
    }

    if snapshot.nodes.is_empty() {
        snapshot.nodes.extend(view.nodes().map(|node| Node::from(&**node)));
    }
    snapshot.slot_nodes.insert(service.to_owned(), node_ids);
}

/// Adds the nodes of the volumes that a spec mounts.
pub(super) fn add_volumes_of(snapshot: &mut DataSnapshot, view: &View, spec: &ServiceSpec) {
    add_bindings(snapshot, view, sources(spec));
}

fn add_sent_volumes(snapshot: &mut DataSnapshot, record: &ProjectRecord) {
    for (key, _) in record.places.iter().filter(|(_, place)| place.path.is_empty()) {
        snapshot.sent_volumes.insert(volume_of(&snapshot.project, key));
    }
}

fn add_bindings<'v>(
    snapshot: &mut DataSnapshot,
    view: &View,
    volumes: impl Iterator<Item = &'v str>,
) {
    for volume in volumes {
        if let Some((_, binding)) = of_volume(view, volume).next() {
            snapshot
                .bound_volumes
                .insert(volume.to_owned(), view.node_name(&binding.node_id).to_owned());
        }
        if bindings::record(view, volume).is_remote {
            snapshot.remote_volumes.insert(volume.to_owned());
        }
    }
}

/// Returns the bound copies of an anonymous volume whose nodes can empty them now. `first` is its name in the first
/// slot.
fn copies_in_all_slots(view: &View, first: &str) -> Vec<LocalVolume> {
    let can_empty = |node_id: &String| {
        let Some(node) = view.node(&node_id.as_str().into()) else { return false };
        let is_docker = node.description.as_ref().is_some_and(|found| found.is_engine());
        node.status.state() == State::Ready && !is_docker
    };

    let bound = view.states::<VolumeBinding>(first).filter_map(|(key, _)| key.split('/').next());
    let mut copies = Vec::new();
    for volume in BTreeSet::from_iter(bound.filter(|volume| is_in_series(first, volume))) {
        let node_ids = of_volume(view, volume).map(|(_, binding)| binding.node_id);

        for node_id in BTreeSet::from_iter(node_ids.filter(can_empty)) {
            let name = volume.to_owned();
            let executor = DOCKER.to_owned();
            copies.push(LocalVolume { name, node_id, executor, ..Default::default() });
        }
    }
    copies
}

/// Returns the bound volumes whose names begin with that of a project.
fn named_after<'v>(view: &'v View, project: &str) -> BTreeSet<&'v str> {
    let bindings = view.states::<VolumeBinding>(&format!("{project}_"));
    bindings.filter_map(|(key, _)| key.split('/').next()).collect()
}

pub(super) fn volumes_in(record: &ProjectData) -> impl Iterator<Item = &str> {
    let uses = record.uses.iter().chain(&record.read_only_uses);
    let used = uses.chain(&record.left_uses).map(|one| &one.location);
    used.chain(&record.own_volumes).map(String::as_str)
}

fn sources(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    spec.task.iter().flat_map(|task| task.binding_mounts()).map(location_of)
}

fn is_of(spec: &ServiceSpec, project: &str) -> bool {
    spec.label(NAMESPACE_LABEL) == Some(project)
}

pub(super) fn is_deployed(view: &View, project: &str) -> bool {
    view.services().any(|service| is_of(&service.spec, project))
}
