//! The facts that say which constraint and which mounts of a spec were generated from the record of its project.

use crate::{
    swarm::{PlacedMount, ServicePlaces},
    wire::{Mount, ServiceSpec},
};

impl ServiceSpec {
    /// Returns the facts of the pin and the mounts, if the leader has recorded them.
    pub fn places(&self) -> Option<&ServicePlaces> {
        self.compose.as_ref()?.places.as_ref()
    }

    /// Records the facts of the pin and the mounts that the spec has.
    pub fn set_places(&mut self, places: ServicePlaces) {
        self.compose.get_or_insert_default().places = Some(places);
    }

    /// Returns the node in the generated pin. A spec without [`Self::places`] has none.
    pub fn pinned_node(&self) -> Option<&str> {
        self.places()?.pinned_node()
    }
}

impl ServicePlaces {
    /// Returns the node in the generated pin, if there is one.
    pub fn pinned_node(&self) -> Option<&str> {
        Some(self.pinned_node_id.as_str()).filter(|node_id| !node_id.is_empty())
    }

    /// Returns the facts of a mount, if it stands for a path of the project.
    pub fn of_mount(&self, mount: &Mount) -> Option<&PlacedMount> {
        self.mounts.iter().find(|fact| fact.target == mount.target)
    }
}
