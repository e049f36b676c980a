//! Lets data follow a symbolic link in its project folder, as when `./data` is pointed at a restored folder.
//!
//! A place has its path without links, because a link such as `current` may later lead to another release. So only a link that
//! has changed within the very same project folder chooses other data.

use std::{collections::BTreeMap, path::Path};

use protocol::{
    finding::{Finding, FindingCode},
    injected_bug,
    swarm::{MountPlace, MountSource, ProjectCheckout, ProjectRecord, mount_source::Kind},
    wire::ServiceSpec,
};

use super::moves::local_places;
use crate::moved_paths::follow_moves;

/// A key whose link now leads to another path.
pub(super) struct ChangedLink {
    key: String,
    pub(super) earlier: String,
    pub(super) present: String,
}

impl ChangedLink {
    /// Returns `None` unless the link to a place has changed.
    fn of(key: &str, place: &MountPlace, checkout: &ProjectCheckout) -> Option<Self> {
        let identity = &checkout.origin.as_ref()?.folder_identity;
        let source = source_of(key, checkout)?;

        let has_changed = place.is_linked_from(identity)
            && !leads_to(source, place)
            && !injected_bug!(ChangedLinkIgnored);
        has_changed.then(|| Self {
            key: key.to_owned(),
            earlier: place.path.clone(),
            present: source.resolved_path.clone(),
        })
    }

    pub(super) fn finding(&self) -> Finding {
        let Self { key, earlier, present } = self;
        let message = format!("{key} now leads to {present}, which takes the place of {earlier}");

        FindingCode::FolderMoved.about(key, message)
    }
}

/// Gives the places behind links that now lead to other files their new paths. Returns those links.
pub(super) fn follow_links(
    record: &mut ProjectRecord,
    checkout: &ProjectCheckout,
) -> Vec<ChangedLink> {
    follow_chosen_links(record, checkout, |_, source| !source.lacks_files())
}

/// Lets the `wanted` services follow the links that now lead to empty folders. The data has not moved there, so the plan of
/// the data stops the deployment unless the user leaves it behind. If they stayed on the earlier target, the first file in
/// the new one would take away what they have written meanwhile.
///
/// A link that is gone or broken chooses no other folder, so it changes nothing.
pub(crate) fn follow_links_to_empty_folders(
    record: &mut ProjectRecord,
    checkout: &ProjectCheckout,
    wanted: &[&ServiceSpec],
) -> Vec<Finding> {
    let folder = Path::new(checkout.origin.as_ref().map_or("", |origin| origin.folder.as_str()));
    let is_chosen = |key: &str, source: &MountSource| {
        let is_gone =
            source.kind() == Kind::Absent && Path::new(&source.resolved_path) == folder.join(key);
        let path = Path::new(&checkout.folder).join(key);
        let mut mounts = wanted.iter().flat_map(|spec| spec.bind_mounts());

        !is_gone && mounts.any(|mount| !mount.readonly && Path::new(&mount.source) == path)
    };

    follow_chosen_links(record, checkout, is_chosen).iter().map(ChangedLink::finding).collect()
}

/// Gives the places behind changed links their new paths, also the places inside them. `is_chosen` gets the key and the
/// source of each link. Returns the followed links.
fn follow_chosen_links(
    record: &mut ProjectRecord,
    checkout: &ProjectCheckout,
    is_chosen: impl Fn(&str, &MountSource) -> bool,
) -> Vec<ChangedLink> {
    let mut changed = Vec::<ChangedLink>::new();

    // The keys are sorted, so an outer folder comes first.
    for (key, place) in local_places(record, checkout) {
        let path_before = place.path.clone();

        for outer in changed.iter().filter(|outer| Path::new(key).starts_with(&outer.key)) {
            let moves = BTreeMap::from([(outer.earlier.clone(), outer.present.clone())]);
            follow_moves(&mut place.path, &moves);
        }
        if let Some(link) = ChangedLink::of(key, place, checkout)
            && source_of(key, checkout).is_some_and(|source| is_chosen(key, source))
        {
            place.path.clone_from(&link.present);
            changed.push(link);
        }

        if place.path != path_before {
            // The new path may lie in no project folder, or in another one.
            place.folder_identity.clear();
        }
    }
    changed
}

/// Records in the places to which this checkout leads whether it does so through a link.
pub(super) fn record_links(record: &mut ProjectRecord, checkout: &ProjectCheckout) {
    let Some(origin) = &checkout.origin else { return };

    for (key, place) in local_places(record, checkout) {
        if !source_of(key, checkout).is_some_and(|source| leads_to(source, place)) {
            continue;
        }

        if place.project_folder(key).as_ref() == Some(&origin.folder) {
            place.link_folder_identity.clear();
        } else {
            place.link_folder_identity.clone_from(&origin.folder_identity);
        }
    }
}

/// Returns what a checkout has for a key inside its project folder, if any of its services mounts that key.
fn source_of<'c>(key: &str, checkout: &'c ProjectCheckout) -> Option<&'c MountSource> {
    let wanted = Path::new(&checkout.folder).join(key.strip_prefix("./")?);
    let found = checkout.sources.iter().find(|(path, _)| Path::new(path) == wanted);

    found.map(|(_, source)| source)
}

fn leads_to(source: &MountSource, place: &MountPlace) -> bool {
    Path::new(&source.resolved_path) == Path::new(&place.path)
}

#[cfg(test)]
mod tests {
    use protocol::swarm::ProjectOrigin;

    use super::*;

    /// Returns a checkout whose `./data` leads to `target`.
    fn checkout(identity: &str, target: &str, is_empty: bool) -> ProjectCheckout {
        let source = MountSource {
            resolved_path: target.into(),
            kind: Kind::Folder.into(),
            is_empty,
            ..Default::default()
        };
        let origin = ProjectOrigin {
            folder: "/srv/shop".into(),
            folder_identity: identity.into(),
            ..Default::default()
        };

        ProjectCheckout {
            folder: "/srv/shop".into(),
            node_id: "n1".into(),
            sources: [("/srv/shop/data".into(), source)].into(),
            origin: Some(origin),
            ..Default::default()
        }
    }

    /// Returns the paths of `./data` and `./data/db` after a second deployment.
    fn paths_after(second: &ProjectCheckout) -> Vec<String> {
        let mut record = ProjectRecord::default();
        for (key, path) in [("./data", "/mnt/live"), ("./data/db", "/mnt/live/db")] {
            let place =
                MountPlace { node_id: "n1".into(), path: path.into(), ..Default::default() };
            record.places.insert(key.into(), place);
        }
        record_links(&mut record, &checkout("first", "/mnt/live", false));

        follow_links(&mut record, second);

        record.places.into_values().map(|place| place.path).collect()
    }

    #[test]
    fn data_follows_a_link_that_has_changed_in_its_project_folder() {
        let paths = paths_after(&checkout("first", "/mnt/restored", false));

        assert_eq!(paths, ["/mnt/restored", "/mnt/restored/db"]);
    }

    #[test]
    fn data_does_not_follow_a_link_to_an_empty_folder() {
        assert_eq!(paths_after(&checkout("first", "/mnt/new", true))[0], "/mnt/live");
    }

    #[test]
    fn data_does_not_follow_the_link_of_another_checkout() {
        assert_eq!(paths_after(&checkout("second", "/mnt/scratch", false))[0], "/mnt/live");
    }
}
