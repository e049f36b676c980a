//! Lets data follow a symbolic link that the compose files name, as when `./data` or `../live` is pointed at a restored folder.
//!
//! A place has its path without links, because a link such as `current` may later lead to another release. So only a change
//! of the very link that was deployed chooses other data. The node holds the tasks on the earlier target until `up` has run.

use std::{collections::BTreeMap, path::Path};

use protocol::{
    finding::{Finding, FindingCode},
    injected_bug,
    swarm::{MountPlace, MountSource, ProjectCheckout, ProjectRecord, mount_source::Kind},
    wire::ServiceSpec,
};
use rollout::plan::{
    data::normalized,
    run_data::{is_settings_file, path_of_key},
};

use super::{moves::local_places, sources::key_in_folder};
use crate::moved_paths::follow_moves;

/// What a checkout has for a key.
struct LocalSource<'c> {
    /// The absolute path, with its links.
    path: &'c Path,
    found: &'c MountSource,
    is_behind_link: bool,
    /// `path` without a link to the project folder.
    link_path: String,
}

impl LocalSource<'_> {
    fn leads_to(&self, place: &MountPlace) -> bool {
        Path::new(&self.found.resolved_path) == Path::new(&place.path)
    }

    /// Whether this source of the project folder with `identity` is the link that has led to a place. The folders of all
    /// releases share a link outside them, such as `../live`.
    fn is_link_of(&self, key: &str, place: &MountPlace, identity: &str) -> bool {
        let is_outer_link = self.is_behind_link && !key.starts_with("./");

        place.is_linked_from(identity) || (is_outer_link && self.link_path == place.link_path)
    }
}

/// Returns the sources of a checkout by their keys. Absolute keys are left out, because they are mounted with their links.
fn sources_by_key(checkout: &ProjectCheckout) -> BTreeMap<String, LocalSource<'_>> {
    let real_folder = checkout.origin.as_ref().map_or(&checkout.folder, |origin| &origin.folder);

    let mut sources = BTreeMap::new();
    for (path, found) in &checkout.sources {
        let key = key_in_folder(path, Some(found), Path::new(&checkout.folder));
        if key.starts_with('/') {
            continue;
        }

        // A link to the project folder itself, such as `current`, does not count.
        let path = Path::new(path);
        let resolved = Path::new(&found.resolved_path);
        let in_real_folder = path_of_key(&key, Path::new(real_folder));
        let is_behind_link = resolved != path && in_real_folder.as_deref() != Some(resolved);

        // `../live` starts in the parent of the project folder, and so does not pass through such a link.
        let start = Path::new(&checkout.folder).ancestors().nth(key.matches("../").count());
        let starts_in_link = start.is_some_and(|start| !Path::new(real_folder).starts_with(start));
        let link_path =
            normalized(in_real_folder.as_deref().filter(|_| starts_in_link).unwrap_or(path));

        sources.insert(key, LocalSource { path, found, is_behind_link, link_path });
    }
    sources
}

/// A key whose link now leads to another path.
pub(super) struct ChangedLink {
    key: String,
    pub(super) earlier: String,
    pub(super) present: String,
}

impl ChangedLink {
    /// Returns `None` unless the link to a place has changed.
    fn of(
        key: &str,
        place: &MountPlace,
        source: &LocalSource<'_>,
        checkout: &ProjectCheckout,
    ) -> Option<Self> {
        let identity = &checkout.origin.as_ref()?.folder_identity;

        let has_changed = source.is_link_of(key, place, identity)
            && !source.leads_to(place)
            && !injected_bug!(ChangedLinkIgnored);
        has_changed.then(|| Self {
            key: key.to_owned(),
            earlier: place.path.clone(),
            present: source.found.resolved_path.clone(),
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
    follow_chosen_links(record, checkout, |source| !source.found.lacks_files())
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
    let is_chosen = |source: &LocalSource<'_>| {
        let is_gone = source.found.kind() == Kind::Absent && !source.is_behind_link;
        let mut mounts = wanted.iter().flat_map(|spec| spec.bind_mounts());

        !is_gone && mounts.any(|mount| !mount.readonly && Path::new(&mount.source) == source.path)
    };

    follow_chosen_links(record, checkout, is_chosen).iter().map(ChangedLink::finding).collect()
}

/// Gives the places behind changed links their new paths, also the places inside them. `is_chosen` gets the source of each
/// link. Returns the followed links.
fn follow_chosen_links(
    record: &mut ProjectRecord,
    checkout: &ProjectCheckout,
    is_chosen: impl Fn(&LocalSource<'_>) -> bool,
) -> Vec<ChangedLink> {
    let sources = sources_by_key(checkout);
    let mut changed = Vec::<ChangedLink>::new();

    // The keys are sorted, so an outer folder comes first.
    for (key, place) in local_places(record, checkout) {
        let path_before = place.path.clone();

        for outer in changed.iter().filter(|outer| Path::new(key).starts_with(&outer.key)) {
            let moves = BTreeMap::from([(outer.earlier.clone(), outer.present.clone())]);
            follow_moves(&mut place.path, &moves);
        }
        if let Some(source) = sources.get(key)
            && let Some(link) = ChangedLink::of(key, place, source, checkout)
            && is_chosen(source)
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
    let sources = sources_by_key(checkout);

    for (key, place) in local_places(record, checkout) {
        let Some(source) = sources.get(key) else { continue };

        // A new clone has taken the path of the link. No deployment follows it, so no task may wait for one.
        let is_link_replaced = source.link_path == place.link_path
            && !source.is_link_of(key, place, &origin.folder_identity);

        if source.leads_to(place) && source.is_behind_link {
            place.link_folder_identity.clone_from(&origin.folder_identity);
            place.link_path.clone_from(&source.link_path);

            // No task waits for settings. A renewed certificate must not keep a server from starting after a reboot.
            if place.is_file && is_settings_file(&source.link_path, "") {
                place.link_path.clear();
            }
        } else if source.leads_to(place) || is_link_replaced {
            place.link_folder_identity.clear();
            place.link_path.clear();
        }
    }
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

    /// Returns the link that the place of `./data` has after these deployments.
    fn recorded_link(checkouts: &[ProjectCheckout]) -> String {
        let place =
            MountPlace { node_id: "n1".into(), path: "/mnt/live".into(), ..Default::default() };
        let mut record =
            ProjectRecord { places: [("./data".into(), place)].into(), ..Default::default() };

        for checkout in checkouts {
            record_links(&mut record, checkout);
        }
        record.places["./data"].link_path.clone()
    }

    #[test]
    fn recorded_link_does_not_pass_through_a_link_to_the_project_folder() {
        let mut release = checkout("first", "/mnt/live", false);
        let (_, source) = release.sources.pop_first().unwrap();
        release.folder = "/srv/current".into();
        release.sources.insert("/srv/current/data".into(), source);

        assert_eq!(recorded_link(&[release]), "/srv/shop/data");
    }

    #[test]
    fn no_task_waits_for_the_link_of_a_certificate() {
        for (name, is_recorded) in [("cert.pem", false), ("shop.db", true)] {
            let mut deployed = checkout("first", "/mnt/live", false);
            let (_, source) = deployed.sources.pop_first().unwrap();
            deployed.sources.insert(format!("/srv/shop/{name}"), source);

            let key = format!("./{name}");
            let place = MountPlace {
                node_id: "n1".into(),
                path: "/mnt/live".into(),
                is_file: true,
                ..Default::default()
            };
            let mut record =
                ProjectRecord { places: [(key.clone(), place)].into(), ..Default::default() };
            record_links(&mut record, &deployed);

            assert_eq!(!record.places[&key].link_path.is_empty(), is_recorded, "{name}");
        }
    }

    #[test]
    fn link_is_forgotten_once_another_checkout_has_its_path() {
        let first = checkout("first", "/mnt/live", false);

        assert_eq!(recorded_link(&[first, checkout("second", "/mnt/scratch", false)]), "");
    }

    /// Returns the path of a key for `/srv/live`, which leads to `first` and then to `/mnt/restored`. The second deployment
    /// is from the project folder with `identity`.
    fn path_of_outer_key(key: &str, first: &str, identity: &str) -> String {
        let leading_to = |identity: &str, target: &str| {
            let mut checkout = checkout(identity, target, false);
            let (_, mut source) = checkout.sources.pop_first().unwrap();
            source.written_path = Some(key.into());
            checkout.sources.insert("/srv/live".into(), source);
            checkout
        };
        let place = MountPlace { node_id: "n1".into(), path: first.into(), ..Default::default() };
        let mut record =
            ProjectRecord { places: [(key.into(), place)].into(), ..Default::default() };
        record_links(&mut record, &leading_to("first", first));

        follow_links(&mut record, &leading_to(identity, "/mnt/restored"));

        record.places[key].path.clone()
    }

    #[test]
    fn data_follows_a_link_outside_the_project_folder() {
        for key in ["../live", "~/live"] {
            assert_eq!(path_of_outer_key(key, "/mnt/live", "first"), "/mnt/restored");
        }
    }

    #[test]
    fn data_follows_a_link_that_two_releases_share() {
        assert_eq!(path_of_outer_key("../live", "/mnt/live", "second"), "/mnt/restored");
    }

    #[test]
    fn folder_outside_the_project_folder_does_not_count_as_a_link() {
        assert_eq!(path_of_outer_key("../live", "/srv/live", "first"), "/srv/live");
    }
}
