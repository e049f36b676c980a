//! Which copy of a volume a user shares with other services, and when it may get separate data instead.

use actors_state::store::View;
use protocol::{
    objects::Service,
    swarm::{Sticky, VolumeBinding},
    wire::{Mount, ServiceSpec, TaskSpec, service_spec::Mode},
};

use super::{MAIN, UsedVolume, VolumeUser, binding, user::FIRST_SLOT, users_on};
use crate::spec::satisfies_constraints;

/// Returns the binding of the copy that a user joins when it runs a task with `spec`. That is the main copy, except for a
/// one-off run whose service has another one. `None` if the user has separate data, or if the volume is not bound yet.
pub(super) fn followed_copy(
    view: &View,
    user: &VolumeUser,
    spec: &TaskSpec,
    volume: &UsedVolume,
) -> Option<VolumeBinding> {
    if !volume.follows_main {
        return None;
    }
    if let Some(of_source) = copy_of_source(view, user, &volume.name) {
        return Some(of_source);
    }

    let main = binding(view, &volume.name, MAIN)?;
    let node = view.node(&main.node_id.as_str().into());
    if node.is_none_or(|node| satisfies_constraints(spec, node)) {
        return Some(main);
    }

    // If only the user's own service uses the main copy, the data is its own. A changed constraint must not replace that
    // data by an empty volume.
    let others = other_users_on(view, user, &volume.name, &main.node_id);
    if others.is_empty() {
        return Some(main);
    }

    let has_own_copy = binding(view, &volume.name, &user.name).is_some();
    let shares = others.iter().any(|other| must_share(user, &other.service));
    (shares && !has_own_copy).then_some(main)
}

/// For a one-off run, returns the binding of the first replica of its service, if that mounts the volume too.
fn copy_of_source(view: &View, run: &VolumeUser, volume: &str) -> Option<VolumeBinding> {
    let source = view.service(&run.service.runs()?.source_id.as_str().into())?;
    let replica = VolumeUser::in_slot(view, source, FIRST_SLOT)?;

    // The binding of a job only says where it has run last.
    if replica.is_job() || !replica.mounts(volume) {
        return None;
    }
    binding(view, volume, &replica.name)
}

/// Returns the users of other services that are bound to a node for a volume.
pub(super) fn other_users_on(
    view: &View,
    user: &VolumeUser,
    volume: &str,
    node_id: &str,
) -> Vec<VolumeUser> {
    users_on(view, volume, node_id).filter(|other| other.service.id != user.service.id).collect()
}

/// Whether a user must see the same data as another service that mounts one of its volumes.
///
/// Stacks for SwarmKit often pin two services to different nodes, and give both the same volume name. So the default of the
/// cluster does not forbid that, unless a project is involved.
pub(super) fn must_share(user: &VolumeUser, other: &Service) -> bool {
    let asks_for_data =
        user.service.task_spec().is_some_and(|spec| spec.sticky() == Sticky::Require);
    let involves_project = user.service.spec.is_of_project() || other.spec.is_of_project();

    user.is_required && (asks_for_data || involves_project)
}

fn is_global(spec: &ServiceSpec) -> bool {
    matches!(spec.mode, Some(Mode::Global(_) | Mode::GlobalJob(_)))
}

fn is_one_off(service: &Service) -> bool {
    service.runs().is_some_and(|runs| runs.is_one_off())
}

/// Returns the services that mount a volume, and will be bound to it for longer than one run.
pub(super) fn bound_services<'v>(view: &'v View, volume: &str) -> Vec<&'v Service> {
    let mounts_volume = |service: &Service| {
        let mut mounts = service.task_spec().into_iter().flat_map(TaskSpec::binding_mounts);
        mounts.any(|mount| mount.source == volume)
    };

    view.services()
        .map(|service| &**service)
        .filter(|service| mounts_volume(service))
        .filter(|service| !is_global(&service.spec) && !is_one_off(service))
        .collect()
}

/// For a global service of a project, returns the mounts in `spec` that must show the data of any other service with the
/// same volume. Such a service has no bindings. A volume that only global services mount is their own on each node.
pub(super) fn mounts_of_global<'s>(service: &Service, spec: &'s TaskSpec) -> Vec<&'s Mount> {
    if !is_global(&service.spec) || !service.spec.is_of_project() {
        return Vec::new();
    }

    spec.binding_mounts().filter(|mount| !mount.is_device_volume()).collect()
}

/// Returns the ID of the node on which a service uses the main copy of a volume. One-off runs do not count.
pub(super) fn node_of_used_copy(view: &View, volume: &str) -> Option<String> {
    let main = binding(view, volume, MAIN)?;
    let is_used = users_on(view, volume, &main.node_id).any(|user| !is_one_off(&user.service));

    is_used.then_some(main.node_id)
}
