//! The notes by which the data of a project is recognised on a node, after the managers have lost their record of it
//! (`docs/internals/design/project-data.md`).

use std::{
    cmp::Reverse,
    path::{Path, PathBuf},
};

use crate::{
    image_volume::VolumeOwner,
    local_volume::{SLOT_SUFFIX, is_system_path},
    swarm::{DataUse, DeclaredVolumes, UsedPlace, UsedPlaces, data_use::Kind},
    wire::{Mount, ServiceSpec, Task, mount::Type},
};

/// How many places a node notes for one project. Those of the oldest tasks are dropped.
const PLACES_MAX: usize = 2_000;

impl UsedPlace {
    /// Returns the places to which a task writes, without a time of use. `declared` describes the image of its container.
    /// A task without a provenance has none.
    pub fn of_task(task: &Task, declared: &DeclaredVolumes) -> Vec<Self> {
        let Some(provenance) = &task.provenance else { return Vec::new() };

        let mounts = task.container().into_iter().flat_map(|container| &container.mounts);
        let mut places = Vec::from_iter(mounts.filter_map(|mount| Self::of_mount(task, mount)));
        places.extend(Self::of_image(task, declared));

        for place in &mut places {
            VolumeOwner::of_task(task).service.clone_into(&mut place.service);
            place.generation = provenance.generation;
            place.origin.clone_from(&provenance.origin);

            // Another service with the same source must not be led to the folder of an arbitrary node.
            if provenance.is_global {
                place.key.clear();
            }
        }
        places
    }

    fn of_mount(task: &Task, mount: &Mount) -> Option<Self> {
        let is_path = mount.r#type() == Type::Bind && !is_system_path(&mount.source);
        let holds_data = !mount.readonly && (is_path || mount.binds());
        if !holds_data {
            return None;
        }

        let facts = task.facts();
        let placed = facts.places.as_ref().and_then(|places| places.of_mount(mount));
        let kind = if is_path {
            Kind::NodePath
        } else if placed.is_some() {
            Kind::SentFolder
        } else {
            Kind::Volume
        };

        Some(Self {
            subpath: subpath_of(mount),
            key: placed.map(|placed| placed.key.clone()).unwrap_or_default(),
            ..Self::at(kind, &mount.target, mount.source.trim_end_matches(SLOT_SUFFIX))
        })
    }

    fn of_image(task: &Task, declared: &DeclaredVolumes) -> Vec<Self> {
        let spec = task.spec.as_ref().filter(|spec| spec.instructions().keeps_image_volumes());
        let Some(spec) = spec else { return Vec::new() };
        let owner = VolumeOwner::of_task(task);

        let mut places = Vec::new();
        for path in declared.paths.iter().filter(|path| !spec.has_mount_at(path)) {
            let adopted = declared.generated_name_at(path).cloned();
            let volume = adopted.unwrap_or_else(|| owner.volume_at(path));
            places.push(Self::at(Kind::ImageVolume, path, &volume));
        }
        places
    }

    /// Returns a note that says no more than what is mounted where.
    pub fn at(kind: Kind, target: &str, location: &str) -> Self {
        Self {
            kind: kind.into(),
            target: normalized(target),
            location: normalized(location),
            ..Self::default()
        }
    }

    /// Whether the place is a path on its node, and no volume.
    pub fn is_path(&self) -> bool {
        self.kind() == Kind::NodePath
    }

    /// Whether two notes are about the same path in the containers of one service.
    pub fn has_target_of(&self, other: &Self) -> bool {
        self.service == other.service && self.target == other.target
    }

    /// Whether the place is what a mount shows, on whichever node.
    pub fn is_source_of(&self, mount: &Mount) -> bool {
        self.location == normalized(mount.first_volume()) && self.subpath == subpath_of(mount)
    }

    /// Whether the place is a folder on one node, and a service is pinned to another.
    pub fn is_away_from(&self, spec: &ServiceSpec) -> bool {
        self.is_path() && spec.required_node().is_some_and(|node| node != self.node_id)
    }

    /// Returns the use that the record of the project would have for this place.
    pub fn to_use(&self) -> DataUse {
        DataUse {
            service: self.service.clone(),
            target: self.target.clone(),
            kind: self.kind,
            location: self.location.clone(),
            subpath: Some(self.subpath.clone()),
        }
    }

    /// Names the place with its node and its last use, such as `/srv/shop/data on m1 (last started or stopped …)`.
    pub fn describe(&self) -> String {
        let noun = if self.is_path() { "" } else { "volume " };
        let place = format!("{noun}{} on {}", self.location, self.node_name);

        match jiff::Timestamp::from_second(self.last_use_unix_seconds) {
            Ok(time) if self.last_use_unix_seconds > 0 => {
                format!("{place} (last started or stopped at {time})")
            }
            Ok(_) | Err(_) => place,
        }
    }
}

impl UsedPlaces {
    /// Adds a note in place of an earlier one about the same use. The notes about other locations of that path stay,
    /// because a restored manager starts tasks on outdated locations, which must not hide the newer data.
    pub fn note(&mut self, place: UsedPlace) {
        self.places.retain(|old| !old.has_target_of(&place) || old.location != place.location);
        self.places.push(place);

        self.places.sort_by_key(|place| Reverse(place.generation));
        self.places.truncate(PLACES_MAX);
    }
}

fn subpath_of(mount: &Mount) -> String {
    let subpath = mount.volume_options.as_ref().map_or("", |options| &options.subpath);
    normalized(subpath.trim_start_matches("./"))
}

/// Drops a trailing slash.
fn normalized(path: &str) -> String {
    PathBuf::from_iter(Path::new(path)).display().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder(location: &str, generation: i64) -> UsedPlace {
        UsedPlace { generation, ..UsedPlace::at(Kind::NodePath, "/data/", location) }
    }

    #[test]
    fn start_on_an_earlier_location_keeps_the_note_about_the_later_one() {
        let mut notes = UsedPlaces::default();

        for place in [folder("/v1", 1), folder("/v2", 2), folder("/v1", 3)] {
            notes.note(place);
        }

        assert_eq!(notes.places, [folder("/v1", 3), folder("/v2", 2)]);
    }
}
