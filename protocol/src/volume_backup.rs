//! Describes the volumes in a backup, for the programs that write, list and restore them.

use crate::swarm::{SavedGroup, VolumeCatalog};

impl SavedGroup {
    /// Returns the names of its volumes. A name that both executors of the node have appears once.
    pub fn names(&self) -> Vec<String> {
        let mut names: Vec<_> = self.volumes.iter().map(|volume| volume.name.clone()).collect();
        names.dedup();
        names
    }

    /// Returns how messages name the group: `volume data`, or `volumes data, log`.
    pub fn label(&self) -> String {
        match &self.names()[..] {
            [name] => format!("volume {name}"),
            names => format!("volumes {}", names.join(", ")),
        }
    }
}

impl VolumeCatalog {
    /// Returns how many archives the backup has.
    pub fn volume_count(&self) -> usize {
        self.groups.iter().map(|group| group.volumes.len()).sum()
    }

    /// Whether a bound volume could not be saved.
    pub fn has_failures(&self) -> bool {
        self.omissions.iter().any(|omission| omission.is_failure)
    }
}
