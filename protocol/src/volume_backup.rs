//! Describes the volumes in a backup, for the programs that write, list and restore them.

use crate::swarm::{ProjectPath, SavedGroup, SavedVolume, VolumeCatalog};

impl SavedGroup {
    /// Returns the names of its volumes. A name that both executors of the node have appears once.
    pub fn names(&self) -> Vec<String> {
        let mut names: Vec<_> = self.volumes.iter().map(|volume| volume.name.clone()).collect();
        names.dedup();
        names
    }

    /// Returns how messages name the group: `volume data`, or `volumes data, log`. A path follows its name.
    pub fn label(&self) -> String {
        let describe = |volume: &SavedVolume| match volume.project_path() {
            Some(original) => format!("{} ({})", volume.name, original.path),
            None => volume.name.clone(),
        };
        let mut names = Vec::from_iter(self.volumes.iter().map(describe));
        names.dedup();

        match &names[..] {
            [name] => format!("volume {name}"),
            names => format!("volumes {}", names.join(", ")),
        }
    }
}

impl SavedVolume {
    /// Returns the folder or file of a project that was saved under this name.
    pub fn project_path(&self) -> Option<&ProjectPath> {
        self.copy.as_ref()?.project_path.as_deref()
    }
}

impl VolumeCatalog {
    /// Returns the volumes of all groups.
    pub fn volumes(&self) -> impl Iterator<Item = &SavedVolume> {
        self.groups.iter().flat_map(|group| &group.volumes)
    }

    /// Returns how many archives the backup has.
    pub fn volume_count(&self) -> usize {
        self.groups.iter().map(|group| group.volumes.len()).sum()
    }

    /// Whether a service would still lack its data after the restore of all groups.
    pub fn lacks_data_of_services(&self) -> bool {
        let mut paths = self.omissions.iter().filter(|omission| omission.is_project_path);
        self.has_failures() || paths.any(|path| !path.is_dispensable)
    }

    /// Whether a bound volume could not be saved.
    pub fn has_failures(&self) -> bool {
        self.omissions.iter().any(|omission| omission.is_failure)
    }
}
