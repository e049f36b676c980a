//! The file with the passphrase of a backup.

use std::{fs::File, io::Read, path::Path};

use age::secrecy::{ExposeSecret, SecretString};
use protocol::text_file;

const FILE_BYTES_MAX: usize = 1024;

/// One line of text.
#[derive(Clone)]
pub struct Passphrase(pub(crate) SecretString);

/// Why a file has no passphrase.
#[derive(Debug, thiserror::Error)]
#[error("cannot use --passphrase-file {path}: {reason}")]
pub struct PassphraseError {
    path: String,
    reason: String,
}

impl Passphrase {
    /// Reads the only line of a file. A byte order mark and the end of the line are no part of it.
    pub fn read(path: &Path) -> Result<Self, PassphraseError> {
        let mut bytes = Vec::new();
        let read = File::open(path)
            .and_then(|it| it.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
        let parsed = read.map_err(|error| error.to_string()).and_then(|_| Self::parse(&bytes));
        parsed.map_err(|reason| PassphraseError { path: path.display().to_string(), reason })
    }

    /// Returns the text, which must reach no log and no argument of a process.
    pub fn expose(&self) -> &str {
        self.0.expose_secret()
    }

    /// Parses the content of such a file, or the passphrase of `BackupKeys`. An error is a sentence about "it".
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        if bytes.len() > FILE_BYTES_MAX {
            return Err("it is larger than 1 KiB".to_owned());
        }

        let text = text_file::decode(bytes).map_err(|error| format!("it {error}"))?;
        match text.trim_end_matches(['\r', '\n']) {
            line if line.trim().is_empty() => Err("it is empty".to_owned()),
            line if line.contains(['\r', '\n']) => Err("it must have only one line".to_owned()),
            line => Ok(Self(line.into())),
        }
    }
}
