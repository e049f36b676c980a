//! Keeps a rollback from pinning a service to a node that its volumes have left since.

use std::{mem, sync::Arc};

use actors_state::store::View;
use protocol::{
    container_option::Instruction,
    local_volume::is_system_path,
    objects::Service,
    wire::{
        ContainerSpec, Mount, SecretReference, ServiceSpec, mount::Type, secret_reference::Target,
    },
};

use super::{VolumeUser, binding, pinned::generated_pin};

/// Adapts the `earlier` spec of a rollback if `swarmctl up` had pinned it to a node that its volumes have left since. It
/// then runs where the service runs now.
pub fn keep_with_data(view: &View, running: &Service, earlier: &mut ServiceSpec) {
    let Some(old_node) = generated_pin(view, running, earlier).map(str::to_owned) else { return };
    let is_also_pinned_by_user = earlier.pins().count() > 1;
    if is_also_pinned_by_user || !has_volume_elsewhere(view, running, earlier, &old_node) {
        return;
    }

    earlier.remove_last_pin(&old_node);
    if let Some(present_node) = generated_pin(view, running, &running.spec) {
        earlier.add_pin(present_node);
    }

    let Some(present_container) = running.spec.container() else { return };
    let Some(earlier_container) = earlier.container_mut() else { return };
    use_sent_files(present_container, earlier_container);
    forbid_new_folders(earlier_container);
}

/// Whether the data of a volume that an earlier spec mounts is on another node than `node_id`.
fn has_volume_elsewhere(
    view: &View,
    running: &Service,
    earlier: &ServiceSpec,
    node_id: &str,
) -> bool {
    let mut restored = Service::clone(running);
    restored.spec = Arc::new(earlier.clone());
    let Some(user) = VolumeUser::in_slot(view, &Arc::new(restored), 1) else { return false };

    let mut bindings =
        user.volumes.iter().filter_map(|volume| binding(view, &volume.name, &user.name));
    bindings.any(|bound| bound.node_id != node_id)
}

/// Replaces each mount of a file on the old node by the secret that has brought the file to the new node.
fn use_sent_files(present: &ContainerSpec, earlier: &mut ContainerSpec) {
    for mount in mem::take(&mut earlier.mounts) {
        let Some(secret) = sent_file_for(present, &mount) else {
            earlier.mounts.push(mount);
            continue;
        };

        earlier.secrets.push(secret.clone());
        if present.instructions().is_packed(&mount.target) {
            let unpack = Instruction::Unpack { target: &mount.target };
            earlier.add_instruction(unpack).expect("the running service has the same instruction");
        }
    }
}

/// Makes a task fail on a node that lacks a mounted folder. It would otherwise start with a new, empty one.
fn forbid_new_folders(container: &mut ContainerSpec) {
    for mount in container.mounts.iter_mut().filter(|mount| !is_system_path(&mount.source)) {
        if let Some(options) = &mut mount.bind_options {
            options.createmountpoint = false;
        }
    }
}

fn sent_file_for<'c>(container: &'c ContainerSpec, mount: &Mount) -> Option<&'c SecretReference> {
    let is_at_target = |secret: &&SecretReference| {
        secret.target.as_ref().is_some_and(|Target::File(file)| file.name == mount.target)
    };

    container.secrets.iter().find(is_at_target).filter(|_| mount.r#type() == Type::Bind)
}
