//! Names the places in which a service can keep data that no backup includes.

use std::collections::BTreeSet;

use actors_loops::orchestrator::task::is_global;
use actors_placement::bindings::{image_volumes, record};
use actors_state::store::View;
use protocol::{
    local_volume::is_system_path,
    objects::Service,
    swarm::BackupOmission,
    wire::{Mount, mount::Type},
};

pub(super) fn of_service(view: &View, service: &Service) -> Vec<BackupOmission> {
    let omission = |place: String, source: &str, is_dispensable| BackupOmission {
        is_project_path: false,
        message: format!("{place} of service {}", service.name()),
        is_failure: false,
        is_dispensable,
        source: source.to_owned(),
    };

    let kept = image_volumes::kept_by_service(view, service);
    let mut omissions = Vec::new();
    for mount in service.spec.container().into_iter().flat_map(|container| &container.mounts) {
        let is_kept = kept.iter().any(|volume| volume.path == mount.target);
        if let Some(place) = describe_mount(view, service, mount).filter(|_| !is_kept) {
            let is_dispensable = mount.readonly || mount.source.is_empty();
            omissions.push(omission(place, &mount.source, is_dispensable));
        }
    }
    for place in temporary_places(view, service) {
        omissions.push(omission(place, "", true));
    }

    // If a place is mounted twice, the writable mount counts.
    omissions.sort_by_key(|one| (one.message.clone(), one.is_dispensable));
    omissions.dedup_by(|one, other| one.message == other.message);
    omissions
}

/// Names the volumes of the image that are bound to no node, so that a new task may start without them.
fn temporary_places(view: &View, service: &Service) -> BTreeSet<String> {
    let mut places = BTreeSet::new();

    let tasks = view.tasks_of_service(&service.id);
    let unkept =
        tasks.filter(|task| image_volumes::kept(view, service, &task.spec, task.slot).is_empty());
    for report in unkept.filter_map(|task| image_volumes::report(task)) {
        places.extend(report.anonymous_paths.iter().map(|path| format!("anonymous volume {path}")));
    }

    if let Some(spec) = service.task_spec().filter(|_| !service.spec.binds_image_volumes()) {
        let unbound = image_volumes::kept(view, service, spec, 1);
        places
            .extend(unbound.iter().map(|volume| format!("the replicas' volumes {}", volume.path)));
    }
    places
}

fn describe_mount(view: &View, service: &Service, mount: &Mount) -> Option<String> {
    let source = &mount.source;

    match mount.r#type() {
        Type::Bind if !is_system_path(source) => Some(format!("bind mount {source}")),
        Type::Cluster => Some(format!("cluster volume {source}")),
        Type::Volume if source.is_empty() => Some(format!("anonymous volume {}", mount.target)),
        Type::Volume if is_global(service) => Some(format!("volume {source} on each node")),
        Type::Volume if !mount.binds() || record(view, source).is_remote => {
            Some(format!("remote or temporary volume {source}"))
        }
        Type::Bind | Type::Volume | Type::Tmpfs | Type::Npipe => None,
    }
}
