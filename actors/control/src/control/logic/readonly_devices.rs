//! Refuses a read-only mount of a block volume that a process could write to. The flag of a mount
//! does not apply to a device, so its node would fail every task.

use actors_state::store::View;
use protocol::{
    image::is_host,
    objects::Volume,
    wire::{
        ServiceSpec,
        mount::Type,
        volume_access_mode::{AccessType, Sharing},
    },
};

use crate::control::Error;

pub(super) fn check(view: &View, spec: &ServiceSpec) -> Result<(), Error> {
    let process = spec.container().filter(|container| is_host(&container.image));
    let mounts = process.into_iter().flat_map(|process| &process.mounts);
    for mount in mounts.filter(|mount| mount.readonly && mount.r#type() == Type::Cluster) {
        let named = view.volumes_after(None).find(|volume| volume.name() == mount.source);
        if named.is_some_and(|volume| is_writable_device(volume)) {
            return Err(Error::invalid(format!(
                "a process cannot mount the block volume {} read-only: remove `readonly`, or use a \
                 volume with `--sharing readonly`",
                mount.source
            )));
        }
    }
    Ok(())
}

fn is_writable_device(volume: &Volume) -> bool {
    volume.body.spec.as_ref().and_then(|spec| spec.access_mode.as_ref()).is_some_and(|access| {
        matches!(access.access_type, Some(AccessType::Block(_)))
            && access.sharing() != Sharing::ReadOnly
    })
}
