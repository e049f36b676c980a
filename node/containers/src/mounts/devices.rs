//! Gives a container its block volumes as devices. As a mount, the engine would forbid every access
//! to a device, and a read-only mount would not keep a task from writing to it.

use std::{os::unix::fs::FileTypeExt, time::Duration};

use actors_agent::agent::traits::ExecutorError;
use bollard::models::{ContainerCreateBody, DeviceMapping};
use protocol::wire::{self, mount::Type};
use tokio::{fs, time::timeout};

use crate::{engine::EngineError, engine::confinement::Confinement};

/// How long a published volume may take to tell its type. A network file system can hang.
const TYPE_TIMEOUT: Duration = Duration::from_secs(60);

/// Replaces the mounts of cluster volumes that their plugins have published as block devices.
pub(crate) async fn pass_block_volumes(
    task: &wire::Task,
    body: &mut ContainerCreateBody,
    confinement: impl Future<Output = Result<Confinement, EngineError>>,
) -> Result<(), ExecutorError> {
    let Some(container) = task.container() else { return Ok(()) };
    let mut paths = Vec::new();
    for mount in container.mounts.iter().filter(|mount| mount.r#type() == Type::Cluster) {
        let path = mount.source.as_str();
        let late = |_| ExecutorError::Temporary(format!("the volume at {path} does not answer"));
        let found = timeout(TYPE_TIMEOUT, fs::metadata(path)).await.map_err(late)?;
        // The engine reports a path that it cannot mount.
        if found.is_ok_and(|found| found.file_type().is_block_device()) {
            paths.push(path);
        }
    }
    if paths.is_empty() {
        return Ok(());
    }
    replace_mounts(body, &paths, confinement.await?.is_rootless)
}

/// Replaces the mounts of the devices at these paths.
fn replace_mounts(
    body: &mut ContainerCreateBody,
    paths: &[&str],
    is_rootless: bool,
) -> Result<(), ExecutorError> {
    let host = body.host_config.get_or_insert_default();
    let mounts = host.mounts.get_or_insert_default();
    for mount in
        mounts.extract_if(.., |mount| mount.source.as_deref().is_some_and(|it| paths.contains(&it)))
    {
        let is_read_only = mount.read_only == Some(true);
        // Only the control group protects a device, and such an engine cannot set its rules.
        if is_read_only && is_rootless {
            return Err(ExecutorError::Failed(format!(
                "a rootless engine cannot make the block volume at {} read-only: run the task on another node",
                mount.target.unwrap_or_default()
            )));
        }
        host.devices.get_or_insert_default().push(DeviceMapping {
            path_on_host: mount.source,
            path_in_container: mount.target,
            cgroup_permissions: Some(if is_read_only { "r" } else { "rw" }.to_owned()),
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn read_only_block_volume_is_a_read_only_device_or_refused() {
        let folder = json!({ "Source": "/folder", "Target": "/f" });
        let mounts = json!([{ "Source": "/a", "Target": "/dev/a", "ReadOnly": true }, folder,
                            { "Source": "/b", "Target": "/dev/b" }]);
        let mut body: ContainerCreateBody =
            from_value(json!({ "HostConfig": { "Mounts": mounts } })).unwrap();
        let error = replace_mounts(&mut body.clone(), &["/a"], true).unwrap_err().to_string();
        assert!(error.contains("cannot make the block volume at /dev/a read-only"), "{error}");
        assert_eq!(replace_mounts(&mut body, &["/a", "/b"], false), Ok(()));
        let devices = json!([
            { "PathOnHost": "/a", "PathInContainer": "/dev/a", "CgroupPermissions": "r" },
            { "PathOnHost": "/b", "PathInContainer": "/dev/b", "CgroupPermissions": "rw" },
        ]);
        assert_eq!(json!(body.host_config), json!({ "Mounts": [folder], "Devices": devices }));
    }
}
