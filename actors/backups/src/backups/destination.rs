//! The calls that choose the destination, and decide which cluster writes to it.

use actors_state::store::{Transaction, View};
use protocol::{
    backups::CLUSTER_REPOSITORY,
    local_volume::is_name,
    state::BACKUP_SETTINGS_KEY,
    swarm::{
        BackupKeys, BackupMarker, BackupPolicy, BackupSettings, BackupStanding, ImportedDump,
        InitBackupsRequest,
    },
};

use super::{
    context::{BackupContext, Error, RECORDS_PER_TRANSACTION},
    logic::{
        self, destination_of, jobs,
        marker::{self, Adoption, WriteAccess},
        records, refused,
    },
};

/// The most dumps that can be imported.
const IMPORTED_DUMPS_MAX: usize = 200;

impl BackupContext {
    /// Checks a destination, marks it, and stores it.
    pub async fn init(&self, request: InitBackupsRequest) -> Result<(), Error> {
        let InitBackupsRequest { keys, policy, imported_dumps } = request;
        let keys = keys.filter(|keys| !keys.passphrase.is_empty()).ok_or_else(Error::incomplete)?;
        policy.iter().try_for_each(BackupPolicy::check).map_err(Error::InvalidArgument)?;
        check_dumps(&imported_dumps)?;

        let view = self.store.view();
        view.check_upgraded().map_err(refused)?;
        let before = logic::settings(&view);
        let cluster_id = cluster_id(&view)?;

        let found = self.storage.read_marker(&keys).await.map_err(refused)?;
        let has_snapshots = records::has_snapshots(&view, CLUSTER_REPOSITORY);
        let adoption =
            marker::adoption(found.as_ref(), &keys, &cluster_id, before.as_ref(), has_snapshots)?;

        let mut settings = before.clone().unwrap_or_default();
        settings.keys = Some(keys.clone());
        settings.policy = Some(policy.unwrap_or_else(|| logic::policy_of(&settings)));
        settings.imported_dumps.retain(|old| imported_dumps.iter().all(|new| new.name != old.name));
        settings.imported_dumps.extend(imported_dumps);

        let is_moved = destination_of(&settings) != before.as_ref().and_then(destination_of);
        let mut expected = before;
        if adoption == Adoption::Own && is_moved {
            return self.move_to_copy(expected, settings).await;
        }
        if adoption != Adoption::Own {
            if !jobs::open(&view).is_empty() {
                return Err(refused("a restore is in progress: wait for its end"));
            }
            settings.writer_id = self.mark(&keys, cluster_id).await?;
            settings.set_standing(BackupStanding::Writer);
            expected = self.forget_records(expected).await?;
        }

        self.write(move |tx| replace_settings(tx, expected.as_ref(), &settings)).await?;
        self.update_sets().await
    }

    /// Stores the settings for a copy of the present destination, unless that copy lacks a listed snapshot.
    async fn move_to_copy(
        &self,
        before: Option<BackupSettings>,
        settings: BackupSettings,
    ) -> Result<(), Error> {
        let view = self.store.view();
        let checked_number = records::last_snapshot_number(&view);
        let keys = settings.keys.clone().unwrap_or_default();
        let outdated = |cause: String| {
            refused(format!(
                "cannot use the copy of the destination: {cause}; if it is not complete, update it, and \
                 repeat the command"
            ))
        };

        let checking = self.check_snapshots(&keys, records::all_snapshot_ids(&view));
        checking.await.map_err(|error| outdated(error.to_string()))?;

        self.write(move |tx| {
            if records::last_snapshot_number(tx) != checked_number {
                return Err(outdated("a backup has just ended".to_owned()));
            }
            replace_settings(tx, before.as_ref(), &settings)
        })
        .await
    }

    /// Removes the record of an earlier destination, whose snapshots stay there. Returns the settings meanwhile.
    async fn forget_records(
        &self,
        before: Option<BackupSettings>,
    ) -> Result<Option<BackupSettings>, Error> {
        let Some(before) = before else { return Ok(None) };

        // The actor then records nothing. If this call ends early, the cluster reports that it makes no backups.
        let standing = BackupStanding::Superseded.into();
        let idle = BackupSettings { standing, writer_id: self.new_id(), ..before.clone() };
        let stored = idle.clone();
        self.write(move |tx| replace_settings(tx, Some(&before), &stored)).await?;

        while self.write(|tx| records::forget_some(tx, RECORDS_PER_TRANSACTION)).await? {}
        Ok(Some(idle))
    }

    /// Writes a new marker, and returns the ID of its writer.
    async fn mark(&self, keys: &BackupKeys, cluster_id: String) -> Result<String, Error> {
        let marker =
            BackupMarker { cluster_id, writer_id: self.new_id(), key_check: keys.key_check() };

        self.storage.write_marker(keys, &marker).await.map_err(refused)?;
        Ok(marker.writer_id)
    }

    /// Makes this cluster the only one that writes to its destination.
    pub async fn take_over(&self) -> Result<(), Error> {
        let view = self.store.view();
        let before = logic::required_settings(&view)?;
        let keys = before.keys.clone().unwrap_or_default();
        let cluster_id = cluster_id(&view)?;

        let found = self.storage.read_marker(&keys).await.map_err(refused)?;
        let access = marker::write_access(found.as_ref(), &before);
        marker::check_take_over(found.as_ref(), &before, &cluster_id)?;
        match access {
            WriteAccess::Granted if before.standing() == BackupStanding::Writer => return Ok(()),
            // A cluster that was rebuilt from the snapshots of release 0.6 has never had a marker.
            WriteAccess::Unmarked(cause) if !before.writer_id.is_empty() => {
                return Err(refused(cause));
            }
            WriteAccess::Granted | WriteAccess::Superseded | WriteAccess::Unmarked(_) => {}
        }

        let writer_id = self.mark(&keys, cluster_id).await?;
        let settings =
            BackupSettings { writer_id, standing: BackupStanding::Writer.into(), ..before.clone() };
        self.write(move |tx| Ok(tx.put_state(BACKUP_SETTINGS_KEY, &settings)?)).await
    }

    pub async fn set_policy(&self, policy: BackupPolicy) -> Result<(), Error> {
        policy.check().map_err(Error::InvalidArgument)?;

        self.write(move |tx| {
            let settings = BackupSettings { policy: Some(policy), ..logic::required_settings(tx)? };
            Ok(tx.put_state(BACKUP_SETTINGS_KEY, &settings)?)
        })
        .await?;
        self.update_sets().await
    }

    /// Fails unless the marker lets a cluster with these settings write. If another cluster has taken over, this one records
    /// that, and makes no more backups.
    pub(super) async fn check_write_access(&self, settings: &BackupSettings) -> Result<(), Error> {
        let keys = settings.keys.clone().unwrap_or_default();
        let found = self.storage.read_marker(&keys).await.map_err(refused)?;

        match marker::write_access(found.as_ref(), settings) {
            WriteAccess::Granted => Ok(()),
            WriteAccess::Unmarked(cause) => Err(refused(cause)),
            WriteAccess::Superseded => {
                let before = settings.clone();
                let superseded = BackupSettings {
                    standing: BackupStanding::Superseded.into(),
                    ..settings.clone()
                };
                let refusal = marker::check_writer(&superseded);

                self.write(move |tx| replace_settings(tx, Some(&before), &superseded)).await?;
                refusal
            }
        }
    }
}

fn cluster_id(view: &View) -> Result<String, Error> {
    let cluster = view
        .default_cluster()
        .ok_or_else(|| refused("the cluster is not created yet: try again"))?;
    Ok(cluster.id.to_string())
}

/// Stores the settings, unless another call has changed them since they were read.
fn replace_settings(
    tx: &mut Transaction,
    expected: Option<&BackupSettings>,
    new: &BackupSettings,
) -> Result<(), Error> {
    if logic::settings(tx).as_ref() != expected {
        return Err(refused("the settings of backups have just changed: try again"));
    }

    Ok(tx.put_state(BACKUP_SETTINGS_KEY, new)?)
}

/// Checks the names of dumps, which become those of files.
fn check_dumps(dumps: &[ImportedDump]) -> Result<(), Error> {
    if dumps.len() > IMPORTED_DUMPS_MAX {
        return Err(Error::InvalidArgument(format!(
            "at most {IMPORTED_DUMPS_MAX} dumps can be imported"
        )));
    }

    let is_valid = |dump: &ImportedDump| is_name(&dump.name) && !dump.command.is_empty();
    match dumps.iter().find(|dump| !is_valid(dump)) {
        Some(dump) => Err(Error::InvalidArgument(format!(
            "dump {:?} needs a plain file name and a command",
            dump.name
        ))),
        None => Ok(()),
    }
}
