//! Writes recovery files, so that neither a crash nor a failed `backup init` loses a passphrase.
//!
//! `init` first writes the *pending* file `NAME.CLUSTER_ID.pending`, and only then sends the keys to the cluster. The recovery file itself
//! changes once the cluster has accepted them. The next attempt takes its secrets from the pending file, whatever its
//! destination is, because the earlier one may have used them already. Another cluster neither takes nor overwrites that file.

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
};

use backup::{Location, recovery_file};
use protocol::swarm::BackupKeys;
use swarm_client::Error;

use super::new_file::{NewFile, unwritable};

/// The recovery file that `backup init` is to write, and what earlier commands have left there.
pub(super) struct RecoveryFiles {
    path: PathBuf,
    pending_path: PathBuf,
    pub(super) present: Option<BackupKeys>,
    pub(super) pending: Option<BackupKeys>,
}

impl RecoveryFiles {
    /// Fails if one of the names belongs to a file of another kind.
    pub(super) fn read(path: &Path, cluster_id: &str) -> Result<Self, Error> {
        // A link may lead to where the user keeps secrets, so it stays.
        let path = if path.is_symlink() { path.canonicalize().ok() } else { None }
            .unwrap_or(path.to_owned());
        let safe_id = String::from_iter(cluster_id.chars().filter(char::is_ascii_alphanumeric));
        let pending_path = path.with_added_extension(format!("{safe_id}.pending"));

        Ok(Self { present: read(&path)?, pending: read(&pending_path)?, path, pending_path })
    }

    /// Fails if the recovery file is that of backups at another destination.
    pub(super) fn check_destination(&self, destination: &Location) -> Result<(), Error> {
        match &self.present {
            Some(present) if !is_for(present, destination) => {
                Err(self.taken(&format!("of the backups at {}", present.destination)))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Fails if the recovery file is that of backups with another passphrase.
    pub(super) fn check_passphrase(&self, passphrase: &str) -> Result<(), Error> {
        match &self.present {
            Some(present) if present.passphrase != passphrase => {
                Err(self.taken("of backups with another passphrase"))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn taken(&self, owner: &str) -> Error {
        let path = self.path.display();

        Error::Failed(format!(
            "{path} is the recovery file {owner}: keep it, and name another file with --recovery-file"
        ))
    }

    /// Makes keys durable before the cluster gets them.
    pub(super) fn prepare(&self, keys: &BackupKeys) -> Result<(), Error> {
        if self.present.as_ref() == Some(keys) {
            return Ok(());
        }
        filled(NewFile::replacing(&self.pending_path)?, &self.pending_path, keys)?.replace()
    }

    /// Writes the keys that the cluster has accepted.
    pub(super) fn commit(&self, keys: &BackupKeys) -> Result<(), Error> {
        match &self.present {
            None => create(&self.path, keys)?,
            Some(present) if present == keys => {}
            Some(_) => filled(NewFile::replacing(&self.path)?, &self.path, keys)?.replace()?,
        }

        // It is missing if the keys have not changed.
        fs::remove_file(&self.pending_path).ok();
        Ok(())
    }
}

/// Whether some keys are those of a destination.
pub(super) fn is_for(keys: &BackupKeys, destination: &Location) -> bool {
    keys.destination.parse().as_ref() == Ok(destination)
}

fn read(path: &Path) -> Result<Option<BackupKeys>, Error> {
    if path.symlink_metadata().is_err() {
        return Ok(None);
    }

    let keys = recovery_file::read(path).map_err(|error| {
        Error::Failed(format!(
            "{error}; to write a new one, name another file with --recovery-file"
        ))
    })?;
    Ok(Some(keys))
}

/// Writes a recovery file under a name that is not taken.
pub(super) fn create(path: &Path, keys: &BackupKeys) -> Result<(), Error> {
    filled(NewFile::create(path)?, path, keys)?.keep()
}

fn filled(file: NewFile, path: &Path, keys: &BackupKeys) -> Result<NewFile, Error> {
    let text = recovery_file::encode(keys);

    file.open()?.write_all(text.as_bytes()).map_err(|error| unwritable(path, &error))?;
    Ok(file)
}

pub(super) fn advice(path: &Path) -> String {
    format!(
        "Keep {} outside the cluster, for example in a password manager. Without it, the backups \
         cannot be read once the cluster is lost; it is all that is needed to read them.",
        path.display()
    )
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    const CLUSTER: &str = "first";

    fn keys(destination: &str, passphrase: &str) -> BackupKeys {
        BackupKeys {
            destination: destination.into(),
            passphrase: passphrase.into(),
            ..Default::default()
        }
    }

    #[test]
    fn failed_attempt_leaves_its_secrets_and_blocks_no_other_destination() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("recovery.json");
        RecoveryFiles::read(&path, CLUSTER).unwrap().prepare(&keys("/wrong", "secret")).unwrap();

        let files = RecoveryFiles::read(&path, CLUSTER).unwrap();
        assert_eq!(files.pending, Some(keys("/wrong", "secret")));
        files.check_destination(&"/right".parse().unwrap()).unwrap();
        files.prepare(&keys("/right", "secret")).unwrap();
        files.commit(&keys("/right", "secret")).unwrap();

        assert_eq!(recovery_file::read(&path).unwrap(), keys("/right", "secret"));
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn pending_file_of_another_cluster_is_left_alone() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("recovery.json");
        RecoveryFiles::read(&path, CLUSTER).unwrap().prepare(&keys("/first", "secret")).unwrap();

        let of_other = RecoveryFiles::read(&path, "second").unwrap();
        assert_eq!(of_other.pending, None);
        of_other.prepare(&keys("/second", "other")).unwrap();
        of_other.commit(&keys("/second", "other")).unwrap();

        let pending = RecoveryFiles::read(&path, CLUSTER).unwrap().pending;
        assert_eq!(pending, Some(keys("/first", "secret")));
    }

    #[test]
    fn credentials_that_the_cluster_refuses_do_not_reach_the_recovery_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("recovery.json");
        create(&path, &keys("/right", "secret")).unwrap();

        let wrong = BackupKeys { ssh_private_key: "wrong".into(), ..keys("/right", "secret") };
        RecoveryFiles::read(&path, CLUSTER).unwrap().prepare(&wrong).unwrap();

        assert_eq!(recovery_file::read(&path).unwrap(), keys("/right", "secret"));
    }

    #[test]
    fn file_of_other_backups_or_of_another_kind_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("recovery.json");
        create(&path, &keys("/first/", "secret")).unwrap();

        let files = RecoveryFiles::read(&path, CLUSTER).unwrap();
        assert!(files.check_destination(&"/first".parse().unwrap()).is_ok());
        assert!(files.check_destination(&"/second".parse().unwrap()).is_err());
        assert!(files.check_passphrase("other").is_err());

        fs::write(&path, "notes").unwrap();
        assert!(RecoveryFiles::read(&path, CLUSTER).is_err());
    }
}
