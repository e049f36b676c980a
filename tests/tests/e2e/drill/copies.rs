//! Finds the copies of the database on the disks of the engines, without asking the cluster.

use std::{fs, path::PathBuf};

use super::ledger::Rows;
use crate::docker_engine::Engine;

/// A volume of an engine, with the traces that the scripts in `files/` leave there.
pub(super) struct DataCopy {
    pub(super) host: usize,
    volume: String,
    pub(super) folder: PathBuf,
}

impl DataCopy {
    pub(super) fn rows(&self) -> Rows {
        let list = fs::read_to_string(self.folder.join("rows")).unwrap_or_default();
        list.lines().filter_map(|row| row.parse().ok()).collect()
    }

    /// Whether a line of `volume use` selects this copy.
    pub(super) fn is_selected_by(&self, line: &str) -> bool {
        line.contains(&format!(" {} --node h{}", self.volume, self.host))
    }

    pub(super) fn has_had_two_writers(&self) -> bool {
        self.folder.join("overlap").exists()
    }
}

/// Returns all volumes, except the one into which a transfer unpacks: it can lack any file.
pub(super) fn find(engines: &[Engine]) -> Vec<DataCopy> {
    let mut copies = Vec::new();
    for (host, engine) in engines.iter().enumerate() {
        let volumes = fs::read_dir(engine.folder().join("data/volumes")).expect("its volumes");
        for entry in volumes.flatten() {
            let volume = entry.file_name().to_string_lossy().into_owned();
            let folder = entry.path().join("_data");
            if folder.is_dir() && volume != "swarm-incoming" {
                copies.push(DataCopy { host, volume, folder });
            }
        }
    }
    copies
}
