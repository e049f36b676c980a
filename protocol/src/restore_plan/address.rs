//! Finds the place that gets the archive of a saved volume or path.

use std::path::Path;

use crate::{
    image_volume::VolumeOwner,
    injected_bug,
    swarm::{PlaceUse, PlaceUses, VolumeCatalog},
};

/// Where the data of a saved place belongs now.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum PlaceAddress<'u> {
    /// In the place of this present use.
    Mounted(&'u PlaceUse),
    /// In the saved place. No service has needed it, or the services that will mount it are yet to be deployed.
    Unused,
    /// Nowhere, because this use of the backup has ended.
    Unmounted(&'u PlaceUse),
    /// In the place of this present use, but that is no longer the whole place, or not the only one.
    Rearranged(&'u PlaceUse),
}

/// A use in a backup, and the present use by the same service at the same path.
#[derive(Clone, Copy)]
struct Succession<'u> {
    saved: &'u PlaceUse,
    present: &'u PlaceUse,
}

/// Returns the address of the place with this name in a backup. The service, the slot and the path decide. The name
/// decides only if no service has those any more.
pub fn address<'u>(
    place: &str,
    backup: &'u VolumeCatalog,
    present: &'u PlaceUses,
) -> PlaceAddress<'u> {
    if injected_bug!(RestoredByName) {
        return present.of_place(place).next().map_or(PlaceAddress::Unused, PlaceAddress::Mounted);
    }

    let Some(saved) = &backup.uses else { return address_by_name(place, backup, present) };
    let saved_uses = Vec::from_iter(saved.of_place(place));
    if saved_uses.is_empty() {
        return address_by_name(place, backup, present);
    }

    let successions = saved_uses.iter().filter_map(|one| succession(one, saved, present));
    if let Some(found) = address_by_successions(place, successions.collect()) {
        return found;
    }
    if let Some(namesake) = present.of_place(place).next() {
        return PlaceAddress::Mounted(namesake);
    }

    let has_ended =
        |one: &&PlaceUse| one.is_deployed && one.is_written && !may_return(one, present);
    saved_uses.into_iter().find(has_ended).map_or(PlaceAddress::Unused, PlaceAddress::Unmounted)
}

/// Returns the place that the users of a saved place have now; `None` if none of them is left.
fn address_by_successions<'u>(
    place: &str,
    mut successions: Vec<Succession<'u>>,
) -> Option<PlaceAddress<'u>> {
    // The data belongs to its writers. A reader may well have gone on with the old place.
    if successions.iter().any(|one| one.saved.is_written) {
        successions.retain(|one| one.saved.is_written);
    }

    if let Some(unchanged) = successions.iter().find(|one| one.present.place == place) {
        return Some(PlaceAddress::Mounted(unchanged.present));
    }

    let first = successions.first()?;
    let fits = |one: &Succession<'_>| {
        one.present.place == first.present.place
            && Path::new(&one.present.subpath) == Path::new(&one.saved.subpath)
    };
    Some(match successions.iter().find(|one| !fits(one)) {
        Some(misfit) => PlaceAddress::Rearranged(misfit.present),
        None => PlaceAddress::Mounted(first.present),
    })
}

fn succession<'u>(
    saved_use: &'u PlaceUse,
    saved: &PlaceUses,
    present: &'u PlaceUses,
) -> Option<Succession<'u>> {
    let is_at_path = |one: &&PlaceUse| one.has_path_of(saved_use);
    let candidates = Vec::from_iter(present.uses.iter().filter(is_at_path));

    // A single replica can be in any slot.
    let is_single = candidates.len() == 1 && saved.uses.iter().filter(is_at_path).count() == 1;
    let found = candidates.into_iter().find(|one| is_single || one.slot == saved_use.slot)?;
    Some(Succession { saved: saved_use, present: found })
}

/// Whether a later deployment may still create the service of a use, as in a new cluster or after `down`.
pub(super) fn may_return(saved_use: &PlaceUse, present: &PlaceUses) -> bool {
    let is_project_deployed = !saved_use.project.is_empty()
        && present.deployed_services.values().any(|project| *project == saved_use.project);

    !is_project_deployed && !present.deployed_services.contains_key(&saved_use.service)
}

/// Returns the address of a place that no service used at the time of the backup. Only the name of an image's volume
/// still tells its service, slot and path.
fn address_by_name<'u>(
    place: &str,
    backup: &VolumeCatalog,
    present: &'u PlaceUses,
) -> PlaceAddress<'u> {
    if let Some(namesake) = present.of_place(place).next() {
        return PlaceAddress::Mounted(namesake);
    }
    let Some(owner) = VolumeOwner::of_volume(place) else { return PlaceAddress::Unused };

    let is_successor = |one: &&PlaceUse| {
        one.service == owner.service
            && one.slot == owner.slot
            && one.subpath.is_empty()
            && owner.volume_at(&one.target) == place
    };
    // If the backup knows the present place too, this one was out of use already.
    let successor = present.uses.iter().find(is_successor).filter(|one| !backup.knows(&one.place));
    successor.map_or(PlaceAddress::Unused, PlaceAddress::Mounted)
}

impl PlaceUse {
    /// Whether two uses are at the same path of one service, in whichever slots.
    pub(super) fn has_path_of(&self, other: &Self) -> bool {
        self.service == other.service && Path::new(&self.target) == Path::new(&other.target)
    }
}

impl PlaceUses {
    /// Returns the uses of the place with this name.
    pub(super) fn of_place(&self, place: &str) -> impl Iterator<Item = &PlaceUse> {
        self.uses.iter().filter(move |one| one.place == place)
    }
}

impl VolumeCatalog {
    /// Whether the backup has the place with this name, or says that it lacks it.
    pub(super) fn knows(&self, place: &str) -> bool {
        self.volumes().any(|volume| volume.name == place)
            || self.omissions.iter().any(|omission| omission.source == place)
    }
}
