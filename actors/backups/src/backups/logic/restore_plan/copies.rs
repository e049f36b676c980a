//! Plans a restore from the snapshots of another project, which must never touch the data of that project.

use protocol::{
    restore_plan::{PlaceAddress, address},
    swarm::{PlaceUse, PlaceUses, SavedVolume, VolumeCatalog},
};

use super::Planner;
use crate::backups::logic::{
    plan::{Owner, short_name},
    selection::{Choice, catalog_of},
};

impl Planner<'_> {
    /// Adds the steps that give the services of `target` the data that their namesakes in `source` had at the same paths.
    pub(super) fn add_copies(&mut self, mut choices: Vec<Choice>, source: &str, target: &str) {
        choices.iter_mut().for_each(|choice| rename(choice, source, target));

        let is_own = |one: &PlaceUse| Owner::of_use(self.view, one) == Owner::project(target);
        let (own_uses, foreign_uses): (Vec<_>, Vec<_>) =
            self.present.uses.uses.iter().cloned().partition(is_own);
        let uses = PlaceUses { uses: own_uses, ..self.present.uses.clone() };

        // Replicas can have separate copies of a volume with one name.
        let has_present_copy = |saved: &SavedVolume, place: &str| {
            let mut present = self.present.groups().flat_map(|group| &group.volumes);
            let is_main = saved.users.iter().any(String::is_empty);
            let shares_user =
                |one: &SavedVolume| one.users.iter().any(|user| saved.users.contains(user));

            is_main
                || present.any(|one| {
                    one.name == place && shares_user(one) && !one.users.iter().any(String::is_empty)
                })
        };

        let saved = catalog_of(&choices);
        choices.retain(|choice| {
            let Choice { volume, source: from, .. } = choice;
            let label = &from.label;

            match address(&volume.name, &saved, &uses) {
                PlaceAddress::Mounted(one) if !has_present_copy(volume, &one.place) => {
                    self.plan.notices.push(format!("{label} of a further replica is left out, because {target} has no such replica"));
                    false
                }
                PlaceAddress::Mounted(one) | PlaceAddress::Rearranged(one) => {
                    let is_shared = one.place == volume.name
                        || foreign_uses.iter().any(|other| other.place == one.place);
                    if is_shared {
                        let place = &one.place;
                        self.plan.refusals.push(format!(
                            "cannot restore {label}: {target} shares {place} with others"
                        ));
                    }
                    !is_shared
                }
                PlaceAddress::Unused | PlaceAddress::Unmounted(_) => {
                    self.plan.notices.push(format!(
                        "{label} is left out, because no service of {target} has its mount"
                    ));
                    false
                }
            }
        });

        if choices.is_empty() && self.plan.refusals.is_empty() {
            self.plan.refusals.push(format!(
                "no service of {target} has a mount that {source} has saved: deploy {target} first"
            ));
        }
        let present = VolumeCatalog { uses: Some(uses), ..self.present_catalog() };
        let remaining = VolumeCatalog { uses: saved.uses, ..catalog_of(&choices) };
        self.add_steps(&choices, &remaining, &present);
        self.label_as_copies(source);
    }

    /// Makes the steps name the data that they replace. With the saved names, they would seem to replace that of the `source`.
    fn label_as_copies(&mut self, source: &str) {
        for step in &mut self.plan.steps {
            let volumes = step.group.iter().flat_map(|group| &group.volumes);
            for (volume, from) in volumes.zip(&mut step.sources) {
                from.label = format!("{} (from {source})", self.present.labels.of(volume));
            }
        }
    }
}

/// Makes a saved volume look as if the services of `target` had used it. It keeps its own name.
fn rename(choice: &mut Choice, source: &str, target: &str) {
    let in_target = |name: &str| match short_name(name, source) {
        short if short == name => name.to_owned(),
        short => format!("{target}_{short}"),
    };

    for one in &mut choice.uses {
        one.service = in_target(&one.service);
        if one.project == source {
            target.clone_into(&mut one.project);
        }
    }
    for user in &mut choice.volume.users {
        *user = in_target(user);
    }

    // A volume that the restore has to create gets these labels, and would otherwise count as one of the source.
    let labels = choice.volume.copy.iter_mut().flat_map(|copy| copy.labels.iter_mut());
    for (key, value) in labels {
        if value == source && (key.ends_with(".project") || key.ends_with(".namespace")) {
            target.clone_into(value);
        }
    }
}
