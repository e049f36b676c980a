//! Why a call has failed, and how the messages of restic and rclone show that.

use std::{io, path::Path, time::Duration};

/// A failure whose remedy is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    #[error("restic is not installed on this node: install the package restic")]
    NoRestic,
    #[error("rclone is not installed on this manager: install the package rclone")]
    NoRclone,
    #[error(
        "the backup server refuses the SSH key: check the user, and add the key to its \
         authorized_keys"
    )]
    RefusedSshKey,
    #[error("the SSH key is missing or cannot be read: use a private key without a passphrase")]
    UnusableSshKey,
    #[error(
        "the host key of the backup server is unknown or has changed: check that it is the right \
         server, and run `swarmctl backup init` again to record all its keys"
    )]
    UnknownHostKey,
    #[error(
        "the S3 server refuses the access key: check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
    )]
    RefusedS3Key,
    #[error("the bucket is in another region: set AWS_DEFAULT_REGION")]
    WrongRegion,
    #[error("the bucket does not exist: check its name")]
    NoBucket,
    #[error(
        "the certificate of the S3 server is not trusted: check its name and its date, or install \
         its authority on the managers"
    )]
    UntrustedCertificate,
    #[error("the name of the backup server is not found: check it, and the DNS of the managers")]
    NoSuchHost,
    #[error("the backup server refuses the connection: check its port, and that it runs")]
    RefusedConnection,
    #[error(
        "the destination does not answer in time: check its address, the network and firewalls"
    )]
    Timeout,
    #[error("the destination denies access: let its user or key read, write and delete there")]
    Denied,
    #[error("the destination is a file: name a folder")]
    NoFolder,
    #[error("the destination is full: free some space there, or raise its quota")]
    Full,
    #[error("a disk of this node is full: free some space")]
    FullNode,
    #[error(
        "another process of restic has locked the repository: wait for its end, or for 30 minutes \
         if it was killed"
    )]
    Locked,
    #[error("the passphrase does not open the repository: use the recovery file of these backups")]
    WrongPassphrase,
    #[error("the destination lacks this repository: check that its folder is mounted and complete")]
    NoRepository,
    #[error("the repository lacks this snapshot: choose another one from `swarmctl backup ls`")]
    NoSnapshot,
}

/// What rclone says about a destination, from the most specific words to the most general ones.
const OF_RCLONE: &[(&str, Cause)] = &[
    ("knownhosts: key", Cause::UnknownHostKey),
    ("ssh: unable to authenticate", Cause::RefusedSshKey),
    ("private key", Cause::UnusableSshKey),
    ("pem key not formatted", Cause::UnusableSshKey),
    ("InvalidAccessKeyId", Cause::RefusedS3Key),
    ("SignatureDoesNotMatch", Cause::RefusedS3Key),
    ("ExpiredToken", Cause::RefusedS3Key),
    ("AuthorizationHeaderMalformed", Cause::WrongRegion),
    ("BucketRegionError", Cause::WrongRegion),
    ("PermanentRedirect", Cause::WrongRegion),
    ("NoSuchBucket", Cause::NoBucket),
    ("x509: ", Cause::UntrustedCertificate),
    ("no space left on device", Cause::Full),
    ("too big for remaining disk space", Cause::Full),
    ("disk quota exceeded", Cause::Full),
    ("QuotaExceeded", Cause::Full),
    ("StorageFull", Cause::Full),
    // This version of SFTP has no code for a full disk.
    ("ReadFrom failed: sftp: \"Failure\"", Cause::Full),
    ("AccessDenied", Cause::Denied),
    ("permission denied", Cause::Denied),
    ("read-only file system", Cause::Denied),
    ("can't limit to single files", Cause::NoFolder),
    ("is a file not a directory", Cause::NoFolder),
    ("dial tcp: lookup", Cause::NoSuchHost),
    ("connection refused", Cause::RefusedConnection),
    ("i/o timeout", Cause::Timeout),
    ("timeout awaiting", Cause::Timeout),
    ("handshake timeout", Cause::Timeout),
    ("no route to host", Cause::Timeout),
    ("network is unreachable", Cause::Timeout),
];

const OF_RESTIC: &[(&str, Cause)] = &[
    ("repository is already locked", Cause::Locked),
    ("wrong password or no key found", Cause::WrongPassphrase),
    ("<config/> does not exist", Cause::NoRepository),
    ("no matching ID found", Cause::NoSnapshot),
    ("no space left on device", Cause::FullNode),
    ("Client.Timeout exceeded", Cause::Timeout),
];

impl Cause {
    pub(crate) fn of_rclone(message: &str) -> Option<Self> {
        Self::of_launcher(message).or_else(|| Self::find(OF_RCLONE, message))
    }

    pub(crate) fn of_restic(message: &str) -> Option<Self> {
        if message.contains("<snapshot/") && message.ends_with("does not exist") {
            return Some(Self::NoSnapshot);
        }
        Self::of_launcher(message).or_else(|| Self::find(OF_RESTIC, message))
    }

    fn of_launcher(message: &str) -> Option<Self> {
        let programs = [
            ("setpriv: failed to execute restic", Self::NoRestic),
            ("setpriv: failed to execute rclone", Self::NoRclone),
        ];
        Self::find(&programs, message)
    }

    fn find(table: &[(&str, Self)], message: &str) -> Option<Self> {
        table.iter().find(|(words, _)| message.contains(words)).map(|(_, cause)| *cause)
    }

    /// Whether a call should end at once, because restic would only try the same thing again.
    pub(crate) fn is_final(self) -> bool {
        let may_pass = [Self::NoSuchHost, Self::RefusedConnection, Self::Timeout];
        // restic also says this about a snapshot that was deleted while it listed them.
        !may_pass.contains(&self) && self != Self::NoSnapshot
    }
}

/// Why a call has failed, for admins. It contains no credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Known(#[from] Cause),
    #[error(
        "restic has made no progress for {} seconds: check the destination, the network and the disks",
        .0.as_secs()
    )]
    Stalled(Duration),
    #[error("{0}")]
    Other(String),
}

impl Error {
    pub(crate) fn of_file(path: &Path, error: &io::Error) -> Self {
        if error.kind() == io::ErrorKind::StorageFull {
            return Cause::FullNode.into();
        }
        Self::Other(format!("cannot use {}: {error}", path.display()))
    }

    #[expect(clippy::needless_pass_by_value, reason = "for map_err")]
    pub(crate) fn of_pipe(error: io::Error) -> Self {
        Self::Other(format!("cannot talk to restic or rclone: {error}"))
    }

    /// Names the index or the snapshot that a message of restic calls damaged, and the remedy.
    pub(crate) fn of_damaged_file(message: &str) -> Option<Self> {
        let (before, _) = message.split_once("invalid data returned")?;
        let (file, _) = before.rsplit_once('<')?.1.split_once('>')?;
        let (kind, start_of_name) = file.split_once('/')?;
        if !start_of_name.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return None;
        }

        let (folder, further_step) = match kind {
            "index" => ("index", "; if data is missing then, run `restic rebuild-index` there"),
            "snapshot" => ("snapshots", ""),
            _ => return None,
        };
        Some(Self::Other(format!(
            "the file {folder}/{start_of_name}* of the repository is damaged, as after an \
             interrupted upload: move it out of the destination, and try again{further_step}"
        )))
    }

    pub(crate) fn unreadable_output() -> Self {
        Self::Other("cannot read the output of restic: install version 0.14 or later".to_owned())
    }
}
