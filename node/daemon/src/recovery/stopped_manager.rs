//! Reads the key and the log of a manager whose daemon does not run.

use std::path::Path;

use actors_runtime::environment::Clock;
use actors_state::{
    log::{LogDamage, OfflineLog},
    raft::{GroupMember, read_log, read_members},
    store::View,
};
use anyhow::{Context, Result, ensure};
use node_os::clock::SystemClock;
use node_transport::identity::{Identity, KeyFileAccess};
use tokio::sync::watch;

use crate::{cipher::RotatingCipher, daemon::read_unlock_keys, disk::FileDisk};

/// The newest state that the log of a manager can give.
pub(super) struct LoggedState {
    pub(super) view: View,
    pub(super) members: Vec<GroupMember>,
    /// `None` if the log is intact.
    pub(super) damage: Option<LogDamage>,
}

/// Opens the identity in a folder of certificates. That completes the writes which a crash has interrupted.
pub(super) fn open_identity(
    certificates: &Path,
    unlock_key_file: Option<&Path>,
) -> Result<Identity> {
    let access = KeyFileAccess::default();
    let keys = unlock_key_file.map(read_unlock_keys).transpose()?;
    let is_unlocked = access.unlock(certificates, keys.unwrap_or_default());
    ensure!(is_unlocked, "the manager is locked: pass its key with --unlock-key-file");

    let identity =
        access.identity(certificates, &SystemClock.now())?.context("it has no node key")?;
    identity.data_key()?;
    Ok(identity)
}

pub(super) fn read_state(raft: &Path, identity: &Identity) -> Result<LoggedState> {
    let (_, data_keys) = watch::channel(identity.key_file.data_keys());
    let log = OfflineLog::read(FileDisk::new(raft), RotatingCipher::new(data_keys))?;

    Ok(LoggedState { view: read_log(&log)?, members: read_members(&log), damage: log.damage })
}
