//! Keeps a rollback from tying a service to a node that its volumes have left since.

use std::{mem, sync::Arc};

use actors_placement::bindings::{VolumeUser, binding};
use actors_state::store::View;
use protocol::{
    container_option::Instruction,
    local_volume::is_system_path,
    objects::Service,
    swarm::StackPlaces,
    wire::{
        ContainerSpec, Mount, SecretReference, ServiceSpec, mount::Type, secret_reference::Target,
    },
};
use rollout::NAMESPACE_LABEL;

/// Gives an earlier spec the home and the sent files of the running service, if its own home no longer has the data.
pub(crate) fn follow(view: &View, running: &Arc<Service>, earlier: &mut ServiceSpec) {
    let Some(old_home) = generated_home(view, earlier).map(str::to_owned) else { return };
    if !has_volume_elsewhere(view, running, earlier, &old_home) {
        return;
    }

    earlier.remove_last_pin(&old_home);
    if let Some(present_home) = generated_home(view, &running.spec) {
        earlier.add_pin(present_home);
    }

    if let Some((present, container)) = running.spec.container().zip(earlier.container_mut()) {
        replace_direct_mounts(present, container);
    }
}

/// Returns the node to which `swarmctl up` has tied a service. It adds that constraint after those of the user, and only
/// to the services in its record of places.
fn generated_home<'s>(view: &View, spec: &'s ServiceSpec) -> Option<&'s str> {
    let home = spec.pins().last()?;
    let places: StackPlaces = view.state(spec.label(NAMESPACE_LABEL)?)?;

    places.services.contains_key(spec.name()).then_some(home)
}

/// Whether the data of a volume that an earlier spec mounts is on another node than `home`.
fn has_volume_elsewhere(
    view: &View,
    running: &Arc<Service>,
    earlier: &ServiceSpec,
    home: &str,
) -> bool {
    let mut restored = Service::clone(running);
    restored.spec = Arc::new(earlier.clone());
    let Some(user) = VolumeUser::in_slot(view, &Arc::new(restored), 1) else { return false };

    let mut bindings =
        user.volumes.iter().filter_map(|volume| binding(view, &volume.name, &user.name));
    bindings.any(|bound| bound.node_id != home)
}

/// Replaces each mount of a file on the old node by the secret that has brought the file to the new node.
fn replace_direct_mounts(present: &ContainerSpec, earlier: &mut ContainerSpec) {
    for mut mount in mem::take(&mut earlier.mounts) {
        let Some(secret) = sent_file_for(present, &mount) else {
            // The new node must not create an empty folder in the place of the old node's.
            if let Some(options) = &mut mount.bind_options
                && !is_system_path(&mount.source)
            {
                options.createmountpoint = false;
            }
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

fn sent_file_for<'c>(container: &'c ContainerSpec, mount: &Mount) -> Option<&'c SecretReference> {
    let is_at_target = |secret: &&SecretReference| {
        secret.target.as_ref().is_some_and(|Target::File(file)| file.name == mount.target)
    };

    container.secrets.iter().find(is_at_target).filter(|_| mount.r#type() == Type::Bind)
}
