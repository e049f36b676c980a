//! Typed state: what this project stores beside SwarmKit's objects. Each value is a resource of a
//! reserved kind, which older and Docker leaders keep. The calls for resources neither show nor
//! write it.

use prost::Message;

use crate::swarm::{
    BackupImport, BackupSet, BackupSettings, BackupSnapshot, CopyRecord, FolderOriginal,
    HostCertificate, HttpIssuer, LostHistory, MountedFiles, NotificationLedger,
    NotificationSettings, ObjectSharing, ProjectCommand, ProjectData, ProjectRecord, RestoreJob,
    ServiceImages, Stack, StackPart, StackPlaces, StackRestrictions, StoredImage,
    UnfinishedRestore, VolumeBinding, VolumeMove, VolumeRecord,
};

/// The beginning of the kinds, names and IDs of the resources that hold typed state.
pub const PREFIX: &str = "swarm.state.";

/// The beginning of the kinds of [`ProjectData`] and [`ProjectRecord`], for a scan that finds both.
pub const PROJECT_PREFIX: &str = "swarm.state.project-";

/// The key of the only [`NotificationSettings`], and of the only [`NotificationLedger`].
pub const NOTIFICATIONS_KEY: &str = "default";

/// The key of the only [`BackupSettings`].
pub const BACKUP_SETTINGS_KEY: &str = "default";

/// The key of the only [`LostHistory`].
pub const LOST_HISTORY_KEY: &str = "default";

/// A message that is stored under a key.
pub trait State: Message + Default {
    /// The kind of its resources, which begins with [`PREFIX`].
    const KIND: &'static str;
}

impl State for BackupImport {
    const KIND: &'static str = "swarm.state.backup-import";
}

impl State for BackupSet {
    const KIND: &'static str = "swarm.state.backup-set";
}

impl State for BackupSettings {
    const KIND: &'static str = "swarm.state.backup-settings";
}

impl State for BackupSnapshot {
    const KIND: &'static str = "swarm.state.backup-snapshot";
}

impl State for CopyRecord {
    const KIND: &'static str = "swarm.state.volume-copy";
}

impl State for HostCertificate {
    const KIND: &'static str = "swarm.state.certificate";
}

impl State for HttpIssuer {
    const KIND: &'static str = "swarm.state.issuer";
}

impl State for LostHistory {
    const KIND: &'static str = "swarm.state.lost-history";
}

impl State for MountedFiles {
    const KIND: &'static str = "swarm.state.mounted-files";
}

impl State for NotificationLedger {
    const KIND: &'static str = "swarm.state.notification-ledger";
}

impl State for NotificationSettings {
    const KIND: &'static str = "swarm.state.notification-settings";
}

impl State for ObjectSharing {
    const KIND: &'static str = "swarm.state.sharing";
}

impl State for ProjectCommand {
    const KIND: &'static str = "swarm.state.project-command";
}

impl State for ProjectData {
    // Only release 0.6 stores it apart from the record. Read and write it through the record.
    const KIND: &'static str = "swarm.state.project-data";
}

impl State for ProjectRecord {
    const KIND: &'static str = "swarm.state.project-record";
}

impl State for RestoreJob {
    const KIND: &'static str = "swarm.state.restore-job";
}

impl State for ServiceImages {
    // The kind begins with that of `VolumeRecord`, so that a change wakes the same control loops.
    const KIND: &'static str = "swarm.state.volume-images";
}

impl State for Stack {
    const KIND: &'static str = "swarm.state.stack";
}

impl State for StackPart {
    const KIND: &'static str = "swarm.state.stack-part";
}

impl State for StackPlaces {
    const KIND: &'static str = "swarm.state.places";
}

impl State for StackRestrictions {
    const KIND: &'static str = "swarm.state.restrictions";
}

impl State for StoredImage {
    const KIND: &'static str = "swarm.state.image";
}

impl State for UnfinishedRestore {
    // The kind begins with that of `VolumeRecord`, so that a change wakes the same control loops.
    const KIND: &'static str = "swarm.state.volume-restore";
}

impl State for FolderOriginal {
    const KIND: &'static str = "swarm.state.folder-original";
}

impl State for VolumeMove {
    const KIND: &'static str = "swarm.state.move";
}

impl State for VolumeRecord {
    const KIND: &'static str = "swarm.state.volume";
}

impl State for VolumeBinding {
    const KIND: &'static str = "swarm.state.volume-binding";
}

/// Whether a kind or a name is reserved. The store compares both without regard to case.
pub fn is_reserved(text: &str) -> bool {
    text.get(..PREFIX.len()).is_some_and(|start| start.eq_ignore_ascii_case(PREFIX))
}
