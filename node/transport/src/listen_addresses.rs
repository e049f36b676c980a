//! The file with a node's listen addresses. The process that started the node reads it, since the
//! system selects the port if port 0 is configured.

use std::{
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use node_os::atomic_file::{MODE_PUBLIC, write_atomic};
use serde_json::{Value, json};

/// Name of the file in the state directory.
pub const FILE: &str = "addresses.json";

/// The listen addresses of a node; `None` where it does not listen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListenAddresses {
    /// The remote API, for other nodes.
    pub remote_api: Option<SocketAddr>,
    /// The control API socket, for the operator.
    pub control_api: Option<PathBuf>,
    /// Metrics, for Prometheus.
    pub metrics: Option<SocketAddr>,
}

/// The file cannot be written.
#[derive(Debug, thiserror::Error)]
#[error("cannot write {}", .path.display())]
pub struct Error {
    path: PathBuf,
    source: io::Error,
}

impl ListenAddresses {
    /// Replaces the file atomically.
    ///
    /// The file is not synced: after a power failure its addresses are obsolete.
    pub fn write(&self, folder: &Path) -> Result<(), Error> {
        let written = write_atomic(folder, FILE, self.text().as_bytes(), MODE_PUBLIC);
        written.map_err(|source| Error { path: folder.join(FILE), source })
    }

    /// Removes the file of an earlier daemon, whose addresses are obsolete.
    pub fn clear(folder: &Path) -> Result<(), Error> {
        let path = folder.join(FILE);
        match fs::remove_file(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            outcome => outcome.map_err(|source| Error { path, source }),
        }
    }

    /// Returns the remote API address of the daemon that uses a state directory, or used it last.
    pub fn remote_api_of(folder: &Path) -> Option<SocketAddr> {
        let text = fs::read(folder.join(FILE)).ok()?;
        let object: Value = serde_json::from_slice(&text).ok()?;
        object.get("remote_api")?.as_str()?.parse().ok()
    }

    /// Returns a JSON object with a key for each address; null where the node does not listen.
    fn text(&self) -> String {
        let Self { remote_api, control_api, metrics } = self;
        let object = json!({
            "remote_api": remote_api,
            "control_api": control_api.as_deref().map(Path::to_string_lossy),
            "metrics": metrics,
        });
        format!("{object:#}\n")
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn read(folder: &Path) -> Option<Value> {
        let bytes = fs::read(folder.join(FILE)).ok()?;
        Some(serde_json::from_slice(&bytes).expect("it is JSON"))
    }

    #[test]
    fn every_address_has_its_key() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let addresses = ListenAddresses {
            control_api: Some(PathBuf::from("/run/a.sock")),
            metrics: Some("127.0.0.1:9100".parse().expect("an address")),
            ..ListenAddresses::default()
        };
        addresses.write(folder.path()).expect("written");
        let expected = json!({
            "remote_api": null,
            "control_api": "/run/a.sock",
            "metrics": "127.0.0.1:9100",
        });
        assert_eq!(read(folder.path()), Some(expected));
        let remote_api = Some("[::1]:4242".parse().expect("an address"));
        ListenAddresses { remote_api, ..ListenAddresses::default() }
            .write(folder.path())
            .expect("written");
        let expected = json!({ "remote_api": "[::1]:4242", "control_api": null, "metrics": null });
        assert_eq!(read(folder.path()), Some(expected), "it is replaced");
        assert_eq!(ListenAddresses::remote_api_of(folder.path()), remote_api);
        let left: Vec<_> = fs::read_dir(folder.path()).expect("readable").collect();
        assert_eq!(left.len(), 1, "nothing is left beside it");
    }

    #[test]
    fn a_file_that_makes_no_sense_names_no_address() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        for text in
            ["", "{", "[]", "{}", r#"{"remote_api": 7}"#, r#"{"remote_api": "here"}"#, "\u{0}"]
        {
            fs::write(folder.path().join(FILE), text).expect("written");
            assert_eq!(ListenAddresses::remote_api_of(folder.path()), None, "{text}");
        }
    }

    #[test]
    fn file_is_readable_by_all_users() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        ListenAddresses::default().write(folder.path()).expect("written");
        let mode = fs::metadata(folder.path().join(FILE)).expect("it exists").permissions().mode();
        assert_eq!(mode & 0o777, 0o644);
    }

    #[test]
    fn clear_removes_the_file_of_an_earlier_daemon() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        ListenAddresses::clear(folder.path()).expect("a missing file is no error");
        ListenAddresses::default().write(folder.path()).expect("written");
        ListenAddresses::clear(folder.path()).expect("removed");
        assert_eq!(read(folder.path()), None);
        assert_eq!(ListenAddresses::remote_api_of(folder.path()), None);
    }

    #[test]
    fn write_error_names_the_path() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let gone = folder.path().join("gone");
        let error = ListenAddresses::default().write(&gone).expect_err("there is no folder");
        let path = gone.join(FILE);
        let expected = format!("cannot write {}", path.display());
        assert_eq!(error.to_string(), expected);
    }
}
