//! Regroups the places of a backup as services mount them now, so that no service starts between two of its places.

use std::collections::{BTreeMap, BTreeSet};

use crate::swarm::{SavedGroup, SavedVolume};

/// The present group of each place. A name with several copies, as those of replicas, has none.
struct PresentGroups<'g> {
    by_name: BTreeMap<String, &'g SavedGroup>,
}

/// A group for the restore, with the present groups of its places. Its node and its first name stand for a present group.
struct LinkedGroup {
    group: SavedGroup,
    links: BTreeSet<(String, String)>,
}

/// Splits each group whose places are on several nodes now, and joins the groups whose places are mounted together now.
/// Within a group, the places keep the order of their archives.
pub(super) fn regroup(saved: Vec<SavedGroup>, present: &[SavedGroup]) -> Vec<SavedGroup> {
    let present = PresentGroups::new(&saved, present);
    let archives = saved.iter().flat_map(|group| &group.volumes).enumerate();
    let positions =
        BTreeMap::from_iter(archives.map(|(position, one)| (one.archive_id.clone(), position)));

    let mut joined = Vec::<LinkedGroup>::new();
    for group in saved.into_iter().flat_map(|group| present.split_by_node(group)) {
        let mut new = present.link(group);

        let (related, others): (Vec<_>, Vec<_>) =
            joined.into_iter().partition(|earlier| !earlier.links.is_disjoint(&new.links));
        for earlier in related {
            new.links.extend(earlier.links);
            new.group.volumes.extend(earlier.group.volumes);
        }

        joined = others;
        joined.push(new);
    }

    let position_of = |volume: &SavedVolume| positions.get(&volume.archive_id).copied();
    let mut groups = Vec::from_iter(joined.into_iter().map(|linked| linked.group));
    for group in &mut groups {
        group.volumes.sort_by_key(position_of);
    }
    groups.sort_by_key(|group| group.volumes.first().and_then(position_of));
    groups
}

impl<'g> PresentGroups<'g> {
    fn new(saved: &[SavedGroup], present: &'g [SavedGroup]) -> Self {
        let mut by_name = BTreeMap::new();
        for group in present {
            by_name.extend(group.names().into_iter().map(|name| (name, group)));
        }

        for name in repeated_names(saved).into_iter().chain(repeated_names(present)) {
            by_name.remove(&name);
        }
        Self { by_name }
    }

    /// A place without a present group stays with the first one that has a group.
    fn split_by_node(&self, mut group: SavedGroup) -> Vec<SavedGroup> {
        let node_of =
            |volume: &SavedVolume| self.by_name.get(&volume.name).map(|own| own.node_id.clone());
        let first_node = group.volumes.iter().find_map(node_of);

        let mut by_node = BTreeMap::<Option<String>, Vec<SavedVolume>>::new();
        for volume in std::mem::take(&mut group.volumes) {
            let node = node_of(&volume).or_else(|| first_node.clone());
            by_node.entry(node).or_default().push(volume);
        }
        by_node.into_values().map(|volumes| SavedGroup { volumes, ..group.clone() }).collect()
    }

    fn link(&self, group: SavedGroup) -> LinkedGroup {
        let present = group.volumes.iter().filter_map(|volume| self.by_name.get(&volume.name));
        let links = present
            .filter_map(|own| Some((own.node_id.clone(), own.volumes.first()?.name.clone())))
            .collect();

        LinkedGroup { group, links }
    }
}

/// Returns the names that occur in more than one group.
fn repeated_names(groups: &[SavedGroup]) -> Vec<String> {
    let mut seen = BTreeSet::new();
    groups.iter().flat_map(SavedGroup::names).filter(|name| !seen.insert(name.clone())).collect()
}
