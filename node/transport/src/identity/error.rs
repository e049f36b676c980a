//! Errors of the node's identity.

use std::{io, path::PathBuf};

use super::{AuthorityError, InvalidCertificate, KeyFileError};

/// Why the identity of a node cannot be used. Errors that concern a file name it.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read or written.
    #[error("cannot access identity file {}", .path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The key file cannot be used.
    #[error("invalid node key {}", .path.display())]
    Key {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: KeyFileError,
    },
    /// The certificate cannot be used.
    #[error("invalid node certificate {}", .path.display())]
    Certificate {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: InvalidCertificate,
    },
    /// No certificate matches the key.
    #[error("node certificate {} is missing or was issued for a different key", .path.display())]
    NoCertificate {
        /// The file.
        path: PathBuf,
    },
    /// The root certificate exists, but neither its private key nor a node certificate.
    #[error(
        "{} exists, but its private key and the node certificate do not: join the cluster, or \
         start with a new --state-dir",
        .path.display()
    )]
    RootAlone {
        /// The root certificate's file.
        path: PathBuf,
    },
    /// The key file of a manager has no data key, so the log could not be read.
    #[error(
        "node key {} has no raft-dek header, which is required to decrypt the raft log",
        .path.display()
    )]
    NoDataKey {
        /// The file.
        path: PathBuf,
    },
    /// The root or a certificate could not be created or read.
    #[error("the root of the cluster cannot be used")]
    Authority(#[from] AuthorityError),
    /// TLS does not accept the contents of the files.
    #[error("cannot configure TLS with the node's certificate, key and root certificates")]
    Unusable(#[source] rustls::Error),
    /// The kind of the node's private key is not accepted.
    #[error("the node's private key is not valid")]
    PrivateKey(#[source] rcgen::Error),
}
