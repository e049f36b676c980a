//! Docker's settings for registries, which this node follows although it has no engine.

use std::{
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
};

use ipnet::IpNet;
use protocol::text_file;
use serde_json::Value;
use tokio::net::lookup_host;

use crate::json::{items, text};

/// The folder with Docker's `daemon.json` and `certs.d`.
pub(super) struct DockerSettings<'a> {
    folder: &'a Path,
    daemon_json: Value,
}

impl<'a> DockerSettings<'a> {
    /// Reads `daemon.json`. A missing or invalid file counts as empty.
    pub(super) fn read(folder: &'a Path) -> Self {
        let bytes = fs::read(folder.join("daemon.json")).unwrap_or_default();
        let content = text_file::decode(&bytes).unwrap_or_default();
        Self { folder, daemon_json: serde_json::from_str(&content).unwrap_or_default() }
    }

    /// Returns the URLs of the mirrors of Docker Hub.
    pub(super) fn mirrors(&self) -> Vec<&str> {
        items(&self.daemon_json["registry-mirrors"]).map(text).collect()
    }

    /// Returns the folder with the certificates for the registry at `HOST[:PORT]`.
    pub(super) fn certificate_folder(&self, authority: &str) -> PathBuf {
        self.folder.join("certs.d").join(authority)
    }

    /// Whether `insecure-registries` names a registry, by its `HOST[:PORT]` or by address ranges.
    pub(super) async fn is_listed_as_insecure(&self, host: &str, authority: &str) -> bool {
        let entries = items(&self.daemon_json["insecure-registries"]);
        let without_schemes =
            Vec::from_iter(entries.filter_map(|entry| text(entry).rsplit("://").next()));
        let ranges =
            Vec::from_iter(without_schemes.iter().flat_map(|entry| entry.parse::<IpNet>()));

        is_within(host, &ranges).await || without_schemes.contains(&authority)
    }
}

/// Whether all addresses of a host are in `ranges`. A single match is not enough, because the
/// connection may go to any address of the host.
async fn is_within(host: &str, ranges: &[IpNet]) -> bool {
    // This saves the DNS query in the usual case.
    if ranges.is_empty() {
        return false;
    }
    let Ok(found) = lookup_host((host, 0)).await else { return false };

    let addresses = Vec::from_iter(found.map(|address| address.ip()));
    let is_in_a_range = |address: &IpAddr| ranges.iter().any(|range| range.contains(address));
    !addresses.is_empty() && addresses.iter().all(is_in_a_range)
}
