//! Decides which present places get the archives of a backup, and which of them are restored together.
//!
//! A *place* is a volume, or a folder or file of a project. A *use* is a service, a slot and a path in its containers,
//! with the place that is mounted there. Names of places change, so a restore follows the uses.

mod address;
mod groups;
mod mixed_data;
mod saved_services;
pub mod spec_uses;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use self::address::may_return;
pub use self::{
    address::{PlaceAddress, address},
    mixed_data::warn_of_mixed_data,
    saved_services::SavedServices,
};
use crate::{
    image_volume::VolumeOwner,
    swarm::{
        DataUse, PlaceUse, PlaceUses, ProjectPath, SavedGroup, SavedVolume, VolumeCatalog,
        data_use::Kind,
    },
};

/// What a restore does.
#[derive(Debug, Default)]
pub struct RestorePlan {
    /// The groups to restore. Their volumes have the names and the paths of the present places.
    pub groups: Vec<SavedGroup>,
    /// The present names of the places that the user has named.
    pub named: Vec<String>,
    /// The places that are filled although no service mounts them, and no deployment of the saved services would.
    pub spare: Vec<String>,
    /// For people: the places that get another name, or that no service mounts yet.
    pub notices: Vec<String>,
    /// For people: the places that are not restored, and why.
    pub refusals: Vec<String>,
}

/// Returns the name that a backup has for a place. A user may know only the present name.
pub fn saved_name(name: &str, backup: &VolumeCatalog, present: &VolumeCatalog) -> String {
    let Some(uses) = present.uses.as_ref().filter(|_| !backup.knows(name)) else {
        return name.to_owned();
    };

    let leads_there = |volume: &&SavedVolume| matches!(address(&volume.name, backup, uses), PlaceAddress::Mounted(one) if one.place == name);
    backup.volumes().find(leads_there).map_or(name, |volume| volume.name.as_str()).to_owned()
}

/// Plans the restore of the `selected` groups of a backup. `named` has the saved names of the places that the user wants,
/// or none for all. `present` is what the leader lists for a new backup.
pub fn plan_restore(
    backup: &VolumeCatalog,
    selected: &[&SavedGroup],
    named: &[String],
    present: &VolumeCatalog,
) -> RestorePlan {
    // A leader of release 0.6 lists no uses, so every place keeps its name.
    let no_uses = PlaceUses::default();
    let uses = present.uses.as_ref().unwrap_or(&no_uses);

    let mut planner = RestorePlanner { backup, uses, named, claims: Vec::new() };
    let wanted = selected.iter().flat_map(|group| &group.volumes);
    let wanted = wanted.filter(|volume| planner.is_wanted(volume));
    let claims = wanted.filter_map(|volume| planner.claim_of(volume)).collect();
    planner.claims = claims;

    let mut plan = RestorePlan::default();
    let mut addressed = Vec::new();
    for group in selected {
        match planner.address_group(group, &mut plan) {
            Ok(volumes) => addressed.push(SavedGroup { volumes, ..SavedGroup::clone(group) }),
            Err(why) => plan.refusals.push(format!("cannot restore {}: {why}", group.label())),
        }
    }

    let paths_of_backup = planner.present_path_names();
    plan.groups = groups::regroup(addressed, &present.groups);
    for group in &mut plan.groups {
        group.paths_of_backup.clone_from(&paths_of_backup);
        group.awaited_uses = planner.awaited_uses(group);
    }

    if present.uses.is_none() {
        plan.notices.clear();
        plan.spare.clear();
    }
    plan
}

struct RestorePlanner<'p> {
    backup: &'p VolumeCatalog,
    /// The present uses.
    uses: &'p PlaceUses,
    named: &'p [String],
    /// Those of the places that the user wants.
    claims: Vec<PlaceClaim<'p>>,
}

/// A saved place, and the present place that would get its archive.
struct PlaceClaim<'p> {
    saved: &'p str,
    present: &'p str,
}

impl<'p> RestorePlanner<'p> {
    fn address_of(&self, volume: &SavedVolume) -> PlaceAddress<'p> {
        address(&volume.name, self.backup, self.uses)
    }

    fn is_wanted(&self, volume: &SavedVolume) -> bool {
        self.named.is_empty() || self.named.contains(&volume.name)
    }

    fn claim_of(&self, volume: &'p SavedVolume) -> Option<PlaceClaim<'p>> {
        let present = match self.address_of(volume) {
            PlaceAddress::Mounted(one) => one.place.as_str(),
            PlaceAddress::Unused => volume.name.as_str(),
            PlaceAddress::Unmounted(_) | PlaceAddress::Rearranged(_) => return None,
        };
        Some(PlaceClaim { saved: &volume.name, present })
    }

    /// Returns the volumes of a group under their present names. Fails if a service would get only some of its data.
    fn address_group(
        &self,
        group: &SavedGroup,
        plan: &mut RestorePlan,
    ) -> Result<Vec<SavedVolume>, String> {
        let mut wanted = group.volumes.iter().filter(|volume| self.is_wanted(volume));
        if let Some(obstacle) = wanted.find_map(|volume| self.obstacle(volume)) {
            return Err(obstacle);
        }

        let mut volumes = Vec::new();
        let mut has_wanted = false;
        for volume in group.volumes.iter().filter(|volume| self.obstacle(volume).is_none()) {
            let Some(addressed) = self.address_volume(volume, plan) else { continue };

            if self.named.contains(&volume.name) {
                plan.named.push(addressed.name.clone());
            }
            has_wanted |= self.is_wanted(volume);
            volumes.push(addressed);
        }

        // The other places of a group come along only with a wanted one.
        Ok(if has_wanted { volumes } else { Vec::new() })
    }

    /// Returns a volume under its present name, and notes in the plan what the user must know. `None` if it has no place.
    fn address_volume(&self, volume: &SavedVolume, plan: &mut RestorePlan) -> Option<SavedVolume> {
        let name = &volume.name;

        match self.address_of(volume) {
            PlaceAddress::Mounted(one) => {
                if one.place != *name {
                    plan.notices.push(describe_new_name(name, one));
                }
                Some(readdressed(volume, one))
            }
            PlaceAddress::Unused => {
                plan.notices.push(self.describe_unused(name));
                if !self.is_mounted_later(name) {
                    plan.spare.push(name.clone());
                }
                Some(volume.clone())
            }
            PlaceAddress::Unmounted(ended) if self.is_wanted(volume) => {
                plan.refusals.push(describe_unmounted(name, ended, self.uses));
                None
            }
            PlaceAddress::Unmounted(_) | PlaceAddress::Rearranged(_) => None,
        }
    }

    /// Whether a service that is yet to be deployed will find a place under its saved name.
    fn is_mounted_later(&self, place: &str) -> bool {
        let mut saved = self.backup.uses.iter().flat_map(|listed| listed.of_place(place));

        !self.awaited_uses_of(place).is_empty()
            || saved.any(|one| !one.is_of_image && may_return(one, self.uses))
    }

    /// Says why a present place that should have the data of a saved one cannot get it.
    fn obstacle(&self, volume: &SavedVolume) -> Option<String> {
        let name = &volume.name;
        match self.address_of(volume) {
            PlaceAddress::Rearranged(one) => Some(format!(
                "{} now has {} in {}, which is not laid out like {name}: use a later backup, or \
                 first deploy the mounts as they were",
                one.service, one.target, one.place
            )),
            PlaceAddress::Mounted(one) => {
                let is_rival =
                    |claim: &&PlaceClaim<'_>| claim.present == one.place && claim.saved != name;
                let rival = self.claims.iter().find(is_rival)?.saved;

                Some(format!(
                    "both {name} and {rival} would go into {}: name only one of them",
                    one.place
                ))
            }
            PlaceAddress::Unused | PlaceAddress::Unmounted(_) => None,
        }
    }

    /// Returns the uses through which the next `up` can give services a saved anonymous volume. Its name may come from an
    /// earlier service or from Docker Compose, so only the record of the project leads to it.
    fn awaited_uses_of(&self, place: &str) -> Vec<&'p PlaceUse> {
        let is_awaited = |one: &&PlaceUse| {
            let is_deployed = self.uses.deployed_services.contains_key(&one.service);
            let is_own_data = one.is_written && one.to_volume_use().is_anonymous(&one.project);

            is_own_data && one.slot == 1 && !one.project.is_empty() && !is_deployed
        };

        let saved = self.backup.uses.iter().flat_map(|listed| &listed.uses);
        saved.filter(|one| one.place == place).filter(is_awaited).collect()
    }

    fn awaited_uses(&self, group: &SavedGroup) -> Vec<PlaceUse> {
        let unused =
            group.volumes.iter().filter(|one| self.address_of(one) == PlaceAddress::Unused);
        unused.flat_map(|volume| self.awaited_uses_of(&volume.name)).cloned().collect()
    }

    fn describe_unused(&self, name: &str) -> String {
        let notice = format!("no deployed service mounts {name}");

        match VolumeOwner::of_volume(name) {
            Some(owner) if self.awaited_uses_of(name).is_empty() => format!(
                "{notice}: if {} is deployed later, repeat the restore then, with --replace",
                owner.service
            ),
            Some(_) | None => notice,
        }
    }

    /// Returns the present names of all places in the backup that are paths of projects now.
    fn present_path_names(&self) -> Vec<String> {
        let name_of_path = |volume: &SavedVolume| match self.address_of(volume) {
            PlaceAddress::Mounted(one) => one.project_path.is_some().then(|| one.place.clone()),
            PlaceAddress::Unused => volume.project_path().map(ProjectPath::name),
            PlaceAddress::Unmounted(_) | PlaceAddress::Rearranged(_) => None,
        };
        self.backup.volumes().filter_map(name_of_path).collect()
    }
}

fn describe_new_name(name: &str, present: &PlaceUse) -> String {
    let PlaceUse { place, service, target, .. } = present;
    format!("the data of {name} belongs in {place}, which {service} now mounts at {target}")
}

fn describe_unmounted(name: &str, ended: &PlaceUse, present: &PlaceUses) -> String {
    let PlaceUse { service, slot, target, .. } = ended;

    let has_mount_in_other_slot = present.uses.iter().any(|one| one.has_path_of(ended));
    if has_mount_in_other_slot && *slot > 0 {
        return format!(
            "cannot restore {name}: no replica would mount it: scale {service} up, so that replica \
             {slot} runs with its own volume at {target}, and try again"
        );
    }

    format!(
        "cannot restore {name}: no service would mount it: deploy {service} with a mount at \
         {target}, and try again"
    )
}

/// Returns a saved volume as if it had been saved from the place of a present use.
fn readdressed(volume: &SavedVolume, present: &PlaceUse) -> SavedVolume {
    let saved_path = volume.project_path();
    if present.place == volume.name && present.project_path.is_some() == saved_path.is_some() {
        return volume.clone();
    }

    let mut copy = volume.copy.clone().unwrap_or_default();
    copy.name.clone_from(&present.place);
    // An identity tells only the copies of one volume apart.
    copy.identity = None;
    copy.project_path = present.project_path.clone().map(|path| {
        Box::new(ProjectPath {
            is_file: saved_path.map_or(copy.has_single_file, |saved| saved.is_file),
            is_empty: saved_path.is_some_and(|saved| saved.is_empty),
            // A renamed folder keeps it, and then counts as having survived.
            identity: saved_path.map(|saved| saved.identity.clone()).unwrap_or_default(),
            ..path
        })
    });

    // The main copy has the user with the empty name. Its present user may be in another slot, or new to volumes.
    let mut users = volume.users.clone();
    if users.iter().any(String::is_empty) && !users.contains(&present.user()) {
        users.push(present.user());
    }
    SavedVolume { name: present.place.clone(), users, copy: Some(copy), ..volume.clone() }
}

impl PlaceUse {
    /// Returns the use that the record of a project has for this one, if its place is a volume.
    pub fn to_volume_use(&self) -> DataUse {
        let kind = if self.is_of_image { Kind::ImageVolume } else { Kind::Volume };

        DataUse {
            service: self.service.clone(),
            target: PathBuf::from_iter(Path::new(&self.target)).display().to_string(),
            kind: kind.into(),
            location: self.place.clone(),
            subpath: Some(self.subpath.clone()),
        }
    }

    /// Returns the name of the slot or the job, as in the bindings of volumes.
    fn user(&self) -> String {
        match self.slot {
            0 => self.service.clone(),
            slot => format!("{}.{slot}", self.service),
        }
    }
}
