//! Adapts an earlier spec to the present, for every kind of rollback.

use std::{mem, sync::Arc};

use actors_state::store::View;
use project_plan::facts::{compile, forbid_new_folders, lift_mounts};
use protocol::{
    container_option::Instruction,
    objects::Service,
    wire::{
        self, ContainerSpec, Mount, SecretReference, ServiceSpec, mount::Type, node_status::State,
        secret_reference::Target,
    },
    writers::enforce_stop_first,
};

use super::{RecordedService, earlier_specs};
use crate::{
    bindings::{VolumeUser, binding},
    succession::is_required_by_default,
};

/// Changes an `earlier` spec so that it follows the data that has moved since, and gives no volume a second writer.
/// `running` is absent if the rollback creates the service again.
pub fn restore(view: &View, running: Option<&Service>, earlier: &mut ServiceSpec) {
    let recorded = RecordedService::of_spec(view, earlier);
    if let Some(RecordedService { project, record, .. }) = &recorded {
        compile(earlier, project, record);
    }

    let present = running.map(|running| &*running.spec);
    enforce_stop_first(present, earlier, is_required_by_default(view));

    let Some(recorded) = recorded else { return };
    if let Some(running) = running {
        replace_lost_node(view, &recorded, running, earlier);
    }
    if is_pinned_apart_from_volumes(view, running, earlier) {
        leave_node(&recorded, present, earlier);
    }
}

/// Replaces a lost node as a restore of volumes has done in the running service. [`compile`] cannot do that for a constraint
/// of the user, or if the record does not list the restore.
fn replace_lost_node(
    view: &View,
    recorded: &RecordedService,
    running: &Service,
    earlier: &mut ServiceSpec,
) {
    let Some(old_node) = earlier.required_node().map(str::to_owned) else { return };
    let Some(present_node) = running.spec.required_node() else { return };

    let node = view.node(&old_node.as_str().into());
    let is_lost = node.is_none_or(|node| node.status.state() != State::Ready);

    // A restore changes all specs that a service keeps. If one still names the old node, an operator has chosen the
    // present one, and a rollback undoes that.
    let mut kept_specs = earlier_specs(running).chain([&*running.spec]);
    let is_replaced_everywhere = kept_specs.all(|spec| !spec.requires_node(&old_node));

    let mut moves = recorded.record.data.iter().flat_map(|data| &data.relocations);
    let has_moved = moves
        .any(|moved| moved.from_node_id == old_node && moved.services.contains(&recorded.name));
    let is_pinned = recorded.places(&running.spec).pinned_node().is_some();

    if is_lost && is_replaced_everywhere && (has_moved || is_pinned) {
        earlier.replace_node(&old_node, present_node);
        forbid_new_folders(earlier);
    }
}

/// Whether only its generated pin keeps a spec from the node to which the data of one of its volumes has gone.
fn is_pinned_apart_from_volumes(
    view: &View,
    running: Option<&Service>,
    earlier: &ServiceSpec,
) -> bool {
    let Some(pinned_node) = earlier.pinned_node() else { return false };
    let is_also_pinned_by_user = earlier.pins().count() > 1;
    if is_also_pinned_by_user {
        return false;
    }

    let mut restored = running.cloned().unwrap_or_else(|| Service::from(wire::Service::default()));
    restored.spec = Arc::new(earlier.clone());
    let Some(user) = VolumeUser::in_slot(view, &Arc::new(restored), 1) else { return false };

    let mut bindings =
        user.volumes.iter().filter_map(|volume| binding(view, &volume.name, &user.name));
    bindings.any(|bound| bound.node_id != pinned_node)
}

/// Lets a spec run where the `present` one does, without the paths that stay behind on its node.
fn leave_node(
    recorded: &RecordedService,
    present: Option<&ServiceSpec>,
    earlier: &mut ServiceSpec,
) {
    earlier.remove_pin();
    forbid_new_folders(earlier);

    let Some(present) = present else { return };
    if let Some(present_node) = recorded.places(present).pinned_node() {
        earlier.add_pin(present_node);
    }
    if let Some((present, earlier)) = present.container().zip(earlier.container_mut()) {
        use_sent_files(present, earlier);
    }

    let mut places = recorded.places(earlier);
    places.mounts = lift_mounts(earlier, &places.mounts, &recorded.record);
    earlier.set_places(places);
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

fn sent_file_for<'c>(container: &'c ContainerSpec, mount: &Mount) -> Option<&'c SecretReference> {
    let is_at_target = |secret: &&SecretReference| {
        secret.target.as_ref().is_some_and(|Target::File(file)| file.name == mount.target)
    };

    container.secrets.iter().find(is_at_target).filter(|_| mount.r#type() == Type::Bind)
}
