//! Names the services that have got only some of their places back, as after a restore of one volume by its name.

use std::collections::{BTreeMap, BTreeSet};

use super::saved_name;
use crate::{
    finding::FindingCode,
    swarm::{Finding, VolumeCatalog},
};

/// The places to which one replica writes.
#[derive(Default)]
struct WrittenPlaces<'u> {
    restored: BTreeSet<&'u str>,
    kept: BTreeSet<&'u str>,
}

/// Returns a warning for each replica that writes both to `restored` places and to others.
pub fn warn_of_mixed_data(
    restored: &[String],
    backup: &VolumeCatalog,
    present: &VolumeCatalog,
) -> Vec<Finding> {
    let uses = present.uses.iter().flat_map(|listed| &listed.uses);

    let mut by_replica = BTreeMap::<String, WrittenPlaces<'_>>::new();
    for one in uses.filter(|one| one.is_written) {
        let place = &one.place;
        let places = by_replica.entry(one.user()).or_default();
        if restored.contains(place) {
            places.restored.insert(place);
        } else {
            places.kept.insert(place);
        }
    }

    by_replica.retain(|_, places| !places.restored.is_empty() && !places.kept.is_empty());
    by_replica.iter().map(|(replica, places)| places.warning(replica, backup, present)).collect()
}

impl WrittenPlaces<'_> {
    fn warning(&self, replica: &str, backup: &VolumeCatalog, present: &VolumeCatalog) -> Finding {
        let restored = Vec::from_iter(self.restored.iter().copied());
        let mut kept = Vec::from_iter(self.kept.iter().copied());
        let finding = FindingCode::VolumeTransfer.general(format!(
            "{replica} now has data of different times: that of the backup in {}, and its present \
             data in {}",
            restored.join(", "),
            kept.join(", ")
        ));

        kept.retain(|place| {
            let saved = saved_name(place, backup, present);
            backup.volumes().any(|volume| volume.name == saved)
        });
        if kept.is_empty() {
            return finding;
        }

        // The service runs again meanwhile, so the restored places must go back once more.
        let names = [restored, kept].concat().join(" ");
        finding
            .with_remedy(format!("if they must match, repeat the command with `--replace {names}`"))
    }
}
