//! Reads the checksums of the files with settings that a project mounts from this machine. The leader compares them.

use std::{fs, os::unix::fs::MetadataExt};

use compose::Stack;
use prost_types::Timestamp;
use protocol::{
    local_volume::is_system_path,
    objects::unix_nanos,
    swarm::MountedFile,
    wire::{Mount, ServiceSpec},
    writers::is_named_like_state,
};
use ring::digest::{SHA256, digest};

/// Larger files are taken to be data.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The folder with the scripts that the images of databases run only for new data.
pub(super) const INIT_SCRIPTS: &str = "/docker-entrypoint-initdb.d";

/// Returns the files of a service that runs on this machine.
pub(super) fn read(spec: &ServiceSpec, stack: &Stack) -> Vec<MountedFile> {
    spec.bind_mounts().filter(|mount| has_settings(mount, stack)).filter_map(read_file).collect()
}

/// Whether a mount has settings: its program reads it at each start, and no task of the project changes it.
fn has_settings(mount: &Mount, stack: &Stack) -> bool {
    let mut all_mounts = stack.services.iter().flat_map(|service| service.spec.bind_mounts());
    let is_written = all_mounts.any(|other| other.source == mount.source && may_be_written(other));

    !is_written && !mount.target.starts_with(INIT_SCRIPTS)
}

fn may_be_written(mount: &Mount) -> bool {
    let may_hold_state = is_named_like_state(&mount.target);
    !mount.readonly && (may_hold_state || !mount.is_named_like_configuration())
}

/// Reads the source of a mount, if it is a small file.
fn read_file(mount: &Mount) -> Option<MountedFile> {
    let facts = fs::metadata(&mount.source).ok()?;
    if !facts.is_file() || facts.len() > FILE_BYTES_MAX || is_system_path(&mount.source) {
        return None;
    }

    let checksum = digest(&SHA256, &fs::read(&mount.source).ok()?);
    let changed_at = Timestamp { seconds: facts.ctime(), nanos: facts.ctime_nsec() as i32 };
    Some(MountedFile {
        target: mount.target.clone(),
        checksum: checksum.as_ref().to_vec().into(),
        changed_unix_nanos: unix_nanos(&changed_at),
        ..Default::default()
    })
}
