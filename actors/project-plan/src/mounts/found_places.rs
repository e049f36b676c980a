//! Gives the sources without a place the data that the nodes have found for them (see [`crate::found_data`]).

use protocol::{
    image_volume::VolumeOwner,
    project_path::volume_of,
    swarm::{FoundVolume, MountPlace, UsedPlace},
    wire::{Mount, ServiceSpec},
};

use super::{MountPlanner, home::is_spread};

impl MountPlanner<'_> {
    /// Records the found place of each writable source that has none.
    pub(super) fn adopt_found_places(&mut self, specs: &[&ServiceSpec]) {
        for spec in specs {
            for mount in spec.bind_mounts() {
                let lacks_place =
                    self.sources.is_writable(mount) && self.recorded_place(mount).is_none();

                if lacks_place && let Some(place) = self.found_place(mount, spec) {
                    self.record_place(mount, place);
                }
            }
        }
    }

    /// Returns the place in which the nodes have the data of a source. If they have both a folder and a volume, and cannot tell
    /// which is newer, the plan of the data stops the deployment.
    fn found_place(&self, mount: &Mount, spec: &ServiceSpec) -> Option<MountPlace> {
        let key = self.sources.key(mount);
        let volume = volume_of(self.project.stack, key);
        if self.cluster.answers.unused_volumes.contains_key(&volume) {
            return None;
        }

        let of_key = self.found_uses().iter().filter(|place| place.key == key);
        let last = of_key.max_by_key(|place| place.generation);

        match last {
            // A service on several nodes has a path of its own on each.
            Some(folder) if folder.is_path() && is_spread(spec) => None,
            Some(folder) if folder.is_path() => Some(MountPlace {
                node_id: folder.node_id.clone(),
                path: folder.location.clone(),
                ..Default::default()
            }),
            Some(_) | None => {
                let copy = self.found_volumes().iter().find(|copy| copy.name == volume)?;
                Some(MountPlace { is_file: copy.has_single_file, ..Default::default() })
            }
        }
    }

    /// Returns the node on which a volume without a binding was found, if only one has it.
    pub(super) fn node_of_found_volume(&self, volume: &str) -> Option<&str> {
        let mut copies = self.found_volumes().iter().filter(|copy| copy.name == volume);
        let first = copies.next()?;

        copies.next().is_none().then_some(first.node_id.as_str())
    }

    /// Returns the found volumes of the image of a service that is about to be created.
    pub(super) fn found_image_volumes(&self, spec: &ServiceSpec) -> Vec<String> {
        if self.cluster.deployed.contains_key(spec.name()) || !spec.binds_image_volumes() {
            return Vec::new();
        }

        let is_own = |name: &&String| {
            VolumeOwner::of_volume(name).is_some_and(|owner| owner.service == spec.name())
        };
        self.found_volumes().iter().map(|copy| &copy.name).filter(is_own).cloned().collect()
    }

    fn found_uses(&self) -> &[UsedPlace] {
        self.cluster.answers.found.as_ref().map_or(&[][..], |found| &found.places)
    }

    fn found_volumes(&self) -> &[FoundVolume] {
        self.cluster.answers.found.as_ref().map_or(&[][..], |found| &found.volumes)
    }
}
