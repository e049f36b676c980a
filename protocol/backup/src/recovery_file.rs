//! The recovery file: the destination of a cluster's backups, its credentials and the passphrase, as JSON.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read},
    path::Path,
};

use protocol::{swarm::BackupKeys, text_file};
use serde::{Deserialize, Serialize};

use crate::{Location, Passphrase};

const VERSION: u64 = 1;
const FILE_BYTES_MAX: usize = 1 << 20;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Content {
    version: u64,
    destination: String,
    passphrase: String,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    variables: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    ssh_private_key: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    ssh_known_hosts: String,
}

/// What the files of all releases have.
#[derive(Deserialize)]
struct Header {
    version: u64,
}

/// Why a file is no recovery file. The message quotes nothing of its content.
#[derive(Debug, thiserror::Error)]
#[error("cannot use the recovery file {path}: {reason}")]
pub struct RecoveryFileError {
    path: String,
    reason: String,
}

/// Returns the text of the file with these keys.
pub fn encode(keys: &BackupKeys) -> String {
    let content = Content {
        version: VERSION,
        destination: keys.destination.clone(),
        passphrase: keys.passphrase.clone(),
        variables: keys.variables.clone().into_iter().collect(),
        ssh_private_key: keys.ssh_private_key.clone(),
        ssh_known_hosts: keys.ssh_known_hosts.clone(),
    };

    serde_json::to_string_pretty(&content).expect("texts can be written as JSON") + "\n"
}

/// Reads a file. The destination of the result is a valid [`Location`], and its passphrase a valid [`Passphrase`].
pub fn read(path: &Path) -> Result<BackupKeys, RecoveryFileError> {
    let keys = read_start(path).map_err(|error| error.to_string()).and_then(|bytes| decode(&bytes));

    keys.map_err(|reason| RecoveryFileError { path: path.display().to_string(), reason })
}

fn read_start(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Parses the content of a file, as [`read`] does. An error is a sentence about "it".
pub fn decode(bytes: &[u8]) -> Result<BackupKeys, String> {
    if bytes.len() > FILE_BYTES_MAX {
        return Err("it is larger than 1 MiB, so `swarmctl backup init` has not written it".into());
    }

    let text = text_file::decode(bytes).map_err(|error| format!("it {error}"))?;
    // Mail programs and web pages indent with spaces that do not break.
    let text = Vec::from_iter(text.lines().map(str::trim)).join("\n");
    if text.trim().is_empty() {
        return Err("it is empty".to_owned());
    }

    let Header { version } = serde_json::from_str(&text).map_err(malformed)?;
    if version != VERSION {
        return Err(format!("it has version {version}: use the release that has written it"));
    }

    let content: Content = serde_json::from_str(&text).map_err(malformed)?;
    content.destination.parse::<Location>().map_err(|error| error.to_string())?;
    Passphrase::parse(content.passphrase.as_bytes())
        .map_err(|reason| format!("its passphrase is wrong: {reason}"))?;

    Ok(BackupKeys {
        destination: content.destination,
        passphrase: content.passphrase,
        variables: content.variables.into_iter().collect(),
        ssh_private_key: content.ssh_private_key,
        ssh_known_hosts: content.ssh_known_hosts,
    })
}

/// Names only the place of a fault, because the parser's own message can quote a secret.
fn malformed(error: serde_json::Error) -> String {
    let fault = if error.is_eof() {
        "it is cut off".to_owned()
    } else if error.is_data() {
        format!("a field is missing, unknown or wrong in line {}", error.line())
    } else {
        format!("line {} is not valid JSON", error.line())
    };

    format!("{fault}: use an unchanged copy of the file that `swarmctl backup init` has written")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// As release 0.7 writes it.
    const FILE: &str = r#"{
  "version": 1,
  "destination": "sftp:me@box:swarm",
  "passphrase": " geheim-ü ",
  "variables": {
    "AWS_ACCESS_KEY_ID": "id"
  },
  "ssh_private_key": "first\nsecond\n",
  "ssh_known_hosts": "box ssh-ed25519 AAAA\n"
}
"#;

    fn keys() -> BackupKeys {
        BackupKeys {
            destination: "sftp:me@box:swarm".into(),
            passphrase: " geheim-ü ".into(),
            variables: [("AWS_ACCESS_KEY_ID".into(), "id".into())].into(),
            ssh_private_key: "first\nsecond\n".into(),
            ssh_known_hosts: "box ssh-ed25519 AAAA\n".into(),
        }
    }

    #[test]
    fn format_is_stable() {
        assert_eq!(encode(&keys()), FILE);
    }

    #[test]
    fn recovery_file_is_the_same_however_it_is_saved() {
        let marked = format!("\u{feff}{}", FILE.replace('\n', "\r\n"));

        for bytes in [
            FILE.as_bytes().to_vec(),
            FILE.replace('\n', "").into_bytes(),
            FILE.replace('\n', "\r").into_bytes(),
            FILE.replace("\n  ", "\n\u{a0}\u{a0}").into_bytes(),
            format!("\n\n{FILE}\n \n").into_bytes(),
            marked.as_bytes().to_vec(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        ] {
            assert_eq!(decode(&bytes), Ok(keys()));
        }
    }

    #[test]
    fn error_names_the_fault_and_no_secret() {
        for (text, expected) in [
            (String::new(), "it is empty"),
            (FILE[..90].to_owned(), "it is cut off"),
            ("\"geheim\"".to_owned(), "wrong in line 1"),
            ("geheim".to_owned(), "line 1 is not valid JSON"),
            (FILE.replace("variables", "geheim"), "wrong in line 5"),
            (FILE.replace(": 1,", ": 2, \"more\": 1,"), "it has version 2"),
            (FILE.replace("sftp:me", "sftp:me:geheim"), "must not contain a password"),
            (FILE.replace(" geheim-ü ", ""), "its passphrase is wrong"),
        ] {
            let error = decode(text.as_bytes()).unwrap_err();
            assert!(error.contains(expected) && !error.contains("geheim"), "{error}");
        }
    }

    proptest! {
        #[test]
        fn no_damaged_recovery_file_panics(place in 0..FILE.len(), inserted: Vec<u8>) {
            let mut bytes = FILE.as_bytes().to_vec();
            bytes.splice(place..=place, inserted);
            decode(&bytes).ok();
        }
    }
}
