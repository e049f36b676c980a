//! Gives services cluster volumes.

use actors::{
    control::{Error, logic::volume, validate::ValidVolume},
    store::Transaction,
};
use protocol::wire::{
    Annotations, Driver, Mount, ServiceSpec, VolumeAccessMode, VolumeSpec, mount,
    volume_access_mode::{AccessType, MountVolume, Scope, Sharing},
};

use crate::{
    storage::{DRIVER, SHARED, SINGLE},
    worker::WORKER,
};

/// Creates both volumes.
pub(super) fn create(tx: &mut Transaction) -> Result<(), Error> {
    for (name, scope) in [(SINGLE, Scope::SingleNode), (SHARED, Scope::MultiNode)] {
        let access_type = Some(AccessType::Mount(MountVolume::default()));
        let spec = VolumeSpec {
            annotations: Some(Annotations { name: name.to_owned(), ..Default::default() }),
            driver: Some(Driver { name: DRIVER.to_owned(), ..Default::default() }),
            access_mode: Some(VolumeAccessMode {
                scope: scope.into(),
                sharing: Sharing::All.into(),
                access_type,
            }),
            ..Default::default()
        };
        volume::create(tx, &name.into(), ValidVolume::try_from(Some(spec))?)?;
    }
    Ok(())
}

/// Mounts one of the volumes in two of three revisions. The real agent has no plugin.
pub(super) fn mount(spec: &mut ServiceSpec, revision: u64) {
    let Some(source) = [Some(SINGLE), Some(SHARED), None][revision as usize % 3] else { return };
    let task = spec.task.get_or_insert_default();
    task.placement.get_or_insert_default().constraints.push(format!("node.id != {WORKER}"));
    if let Some(container) = task.container_mut() {
        container.mounts.push(Mount {
            r#type: mount::Type::Cluster.into(),
            source: source.to_owned(),
            target: "/data".to_owned(),
            ..Default::default()
        });
    }
}
