//! Finds the newest state of a cluster at the destination that a recovery file names. Nothing is written there.

use std::{
    collections::BTreeMap,
    io::{self, Read, Write},
    os::unix::fs::PermissionsExt,
    path::Path,
};

use anyhow::{Context, Result, anyhow, bail};
use backup::{Passphrase, recovery_file};
use node_restic::{Cause, Destination, Error, Programs, Repository, STATE_FILE, SavedState};
use protocol::{
    backups::{CLUSTER_REPOSITORY, OLD_BACKUP_FILE},
    swarm::{BackupKeys, OldSnapshot},
};
use tempfile::TempDir;

use super::input::BackupInput;

/// More than a recovery file can have.
const INPUT_BYTES_MAX: u64 = 2 << 20;

pub(super) struct NewestBackup {
    pub(super) keys: BackupKeys,
    pub(super) snapshot_id: String,
    pub(super) input: BackupInput,
    /// `None` for a snapshot of release 0.6, whose backup file also has the images and the volumes.
    pub(super) state: Option<(Repository, SavedState)>,
    /// It has the cache of restic.
    _folder: TempDir,
}

impl NewestBackup {
    /// `-` stands for the standard input.
    pub(super) async fn find(recovery_file: &Path) -> Result<Self> {
        let keys = read_keys(recovery_file)?;
        let passphrase =
            Passphrase::parse(keys.passphrase.as_bytes()).map_err(|why| anyhow!(why))?;

        let folder =
            tempfile::Builder::new().permissions(PermissionsExt::from_mode(0o700)).tempdir();
        let folder = folder.context("cannot create a temporary directory")?;
        let destination = Destination::new(Programs::new(folder.path()), keys.clone())?;
        let repository = Repository::named(destination.clone(), CLUSTER_REPOSITORY);

        let unreadable = || format!("cannot read the backups at {}", keys.destination);
        let state = repository.newest_state().await.with_context(unreadable)?;
        let old = match newest_of_release_0_6(&destination).await {
            // The repository does not belong to this cluster.
            Err(Error::Known(Cause::WrongPassphrase)) if state.is_some() => None,
            Err(error) if state.is_some() => {
                let warning = "Warning: the backups of release 0.6 cannot be read, and are ignored";
                writeln!(io::stderr(), "{warning}: {error}").ok();
                None
            }
            old => old.with_context(unreadable)?,
        };
        let old =
            old.filter(|old| state.as_ref().is_none_or(|state| old.taken_at > state.taken_at));

        let (snapshot_id, input, state) = match (old, state) {
            (Some(OldSnapshot { id, .. }), _) => {
                let repository = Repository::of_release_0_6(destination);
                let path = format!("/{OLD_BACKUP_FILE}");
                let input = BackupInput::of_snapshot(repository, &id, &path, passphrase);
                (id, input, None)
            }
            (None, Some(state)) => {
                let id = state.snapshot_id.clone();
                let input =
                    BackupInput::of_snapshot(repository.clone(), &id, STATE_FILE, passphrase);
                (id, input, Some((repository, state)))
            }
            (None, None) => bail!(
                "{} has no complete backup of a cluster: check the destination in the recovery \
                 file, and that a folder is mounted on this machine",
                keys.destination
            ),
        };
        Ok(Self { keys, snapshot_id, input, state, _folder: folder })
    }

    /// Returns the addresses that the managers had, by the IDs of their nodes. Release 0.6 has not saved them.
    pub(super) fn manager_addresses(&self) -> BTreeMap<String, String> {
        self.state.as_ref().map(|(_, state)| state.manager_addresses.clone()).unwrap_or_default()
    }
}

fn read_keys(recovery_file: &Path) -> Result<BackupKeys> {
    if recovery_file != Path::new("-") {
        return Ok(recovery_file::read(recovery_file)?);
    }

    let mut bytes = Vec::new();
    io::stdin()
        .take(INPUT_BYTES_MAX)
        .read_to_end(&mut bytes)
        .context("cannot read standard input")?;
    recovery_file::decode(&bytes)
        .map_err(|reason| anyhow!("cannot use the recovery file on standard input: {reason}"))
}

async fn newest_of_release_0_6(destination: &Destination) -> Result<Option<OldSnapshot>, Error> {
    let snapshots = destination.old_snapshots().await?;
    Ok(snapshots.into_iter().find(|snapshot| snapshot.file_name == OLD_BACKUP_FILE))
}
