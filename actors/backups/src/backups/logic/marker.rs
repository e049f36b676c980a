//! Decides which cluster may write to a destination.

use actors_control::control::Error;
use protocol::swarm::{BackupKeys, BackupMarker, BackupSettings, BackupStanding};

use super::refused;

const NO_MARKER: &str = "the destination lacks the marker of `backup init`: check that it is mounted and \
     complete, or begin again in another folder with `swarmctl backup init`";

/// What `backup init` does with a destination.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Adoption {
    /// It has no backups yet, so it gets a marker, and the record begins again.
    New,
    /// It has the backups of the record.
    Own,
    /// An earlier `backup init` of this cluster has marked it. The record begins again.
    Remarked,
}

/// What a marker says about the cluster that reads it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum WriteAccess {
    Granted,
    /// Another cluster has taken over.
    Superseded,
    Unmarked(&'static str),
}

pub fn write_access(marker: Option<&BackupMarker>, settings: &BackupSettings) -> WriteAccess {
    match marker {
        Some(marker) if marker.writer_id == settings.writer_id => WriteAccess::Granted,
        Some(_) => WriteAccess::Superseded,
        None => WriteAccess::Unmarked(NO_MARKER),
    }
}

/// Fails unless the cluster may write backups, as far as it knows.
pub fn check_writer(settings: &BackupSettings) -> Result<(), Error> {
    Err(refused(match settings.standing() {
        BackupStanding::Writer => return Ok(()),
        BackupStanding::Restored => {
            "this cluster was restored, and only reads its backups: once the earlier cluster is off for \
             good, run `swarmctl backup take-over`"
        }
        BackupStanding::Superseded => {
            "another cluster has taken the destination over: if this one is the right cluster, run \
             `swarmctl backup take-over`"
        }
        BackupStanding::Rehearsal => "this cluster is a rehearsal, which never writes a backup",
    }))
}

/// Decides about a destination with this marker. `has_snapshots` says whether the record lists any.
pub fn adoption(
    marker: Option<&BackupMarker>,
    keys: &BackupKeys,
    cluster_id: &str,
    settings: Option<&BackupSettings>,
    has_snapshots: bool,
) -> Result<Adoption, Error> {
    let present_keys = settings.and_then(|settings| settings.keys.as_ref());
    let is_same_destination = present_keys.is_some_and(|own| own.destination == keys.destination);
    if present_keys.is_some_and(|own| own.passphrase != keys.passphrase) {
        return Err(refused(
            "the backups of this cluster have another passphrase, which cannot change",
        ));
    }
    if let Some(rehearsal) = settings.filter(|own| own.standing() == BackupStanding::Rehearsal) {
        check_writer(rehearsal)?;
    }

    let Some(marker) = marker else {
        // An empty mount point looks like this, and must not make the cluster forget its snapshots.
        return if is_same_destination && has_snapshots {
            Err(refused(NO_MARKER))
        } else {
            Ok(Adoption::New)
        };
    };
    if marker.cluster_id != cluster_id || marker.key_check != keys.key_check() {
        return Err(refused(
            "the destination has the backups of another cluster, or with another passphrase: choose another \
             folder, or bring that cluster back with `swarmctl cluster rebuild`",
        ));
    }

    let is_own_marker = settings.is_some_and(|own| own.writer_id == marker.writer_id);
    Ok(if is_same_destination || is_own_marker { Adoption::Own } else { Adoption::Remarked })
}

/// Fails unless a marker belongs to the backups of this cluster.
pub fn check_take_over(
    marker: Option<&BackupMarker>,
    settings: &BackupSettings,
    cluster_id: &str,
) -> Result<(), Error> {
    if settings.standing() == BackupStanding::Rehearsal {
        return check_writer(settings);
    }

    let keys = settings.keys.clone().unwrap_or_default();
    match marker {
        Some(marker) if marker.cluster_id != cluster_id || marker.key_check != keys.key_check() => {
            Err(refused(
                "the destination has the backups of another cluster: choose another one with `swarmctl backup init`",
            ))
        }
        Some(_) | None => Ok(()),
    }
}
