//! The files that a container gets from secrets and configs.

use std::path::Path;

use bollard::models::{Mount, MountType};
use node_task_inputs::payloads::{InvalidOwner, PayloadFile, find_payload_files};
use protocol::wire;

/// The folders of files without an absolute path.
const SECRETS: &str = "/run/secrets/";
const CONFIGS: &str = "/";

/// Returns the files of the secrets, then those of the configs.
pub(super) fn payloads(container: &wire::ContainerSpec) -> Result<Vec<PayloadFile>, InvalidOwner> {
    find_payload_files(container, SECRETS, CONFIGS)
}

/// Returns the mounts that show the files in the folder of a task in its container.
pub(crate) fn payload_mounts(folder: &Path, files: &[PayloadFile]) -> Vec<Mount> {
    let mounts = files.iter().map(|file| Mount {
        typ: Some(MountType::BIND),
        source: Some(folder.join(&file.path).to_string_lossy().into_owned()),
        target: Some(file.target.clone()),
        read_only: Some(true),
        ..Mount::default()
    });
    mounts.collect()
}
