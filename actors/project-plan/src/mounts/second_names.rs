//! Decides which data a source shows if it leads into another source, as a link `./public` to `./data/public` does.
//!
//! All other steps of the plan compare keys. So such a *second name* is replaced first, here by `./data/public`.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use protocol::{
    finding::{Finding, FindingCode},
    swarm::{
        MountPlace, MountSource, ProjectCheckout, ProjectRecord,
        mount_source::{Declaration, Kind},
    },
    wire::ServiceSpec,
};

use super::{rewrite::secret_of, sources::key_in_folder};
use crate::{DeployedProject, deployed::spec_of};

/// A source with a relative key.
struct NamedSource<'c> {
    key: String,
    path: &'c str,
    found: &'c MountSource,
    is_written: bool,
}

/// The name of a source within the writable source that has its data.
struct FirstName {
    key: String,
    path: String,
    resolved_path: String,
}

impl NamedSource<'_> {
    /// Returns the name of a path inside this source.
    fn name_of(&self, inner: &Path) -> FirstName {
        // Collecting the components drops a trailing slash.
        let join = |outer: &str| PathBuf::from_iter(&Path::new(outer).join(inner));

        FirstName {
            key: join(&self.key).display().to_string(),
            path: join(self.path).display().to_string(),
            resolved_path: join(&self.found.resolved_path).display().to_string(),
        }
    }
}

/// Lets the bind mounts of `specs` name their data by its first name, and describes that name in the `checkout`. Returns a
/// warning for each source that keeps its deployed data, because this checkout lacks its link.
pub(crate) fn replace_second_names(
    specs: Vec<&mut ServiceSpec>,
    checkout: &mut ProjectCheckout,
    project: &DeployedProject,
    record: &ProjectRecord,
) -> Vec<Finding> {
    let as_written = Vec::from_iter(specs.iter().map(|spec| &**spec));
    let names = SourceNames::new(&as_written, checkout, project, record);

    let mut first_names = BTreeMap::new();
    let mut findings = Vec::new();
    for source in names.sources.iter().filter(|source| !names.stays_separate(source)) {
        if let Some(first) = names.first_name(source) {
            first_names.insert(source.path.to_owned(), first);
        } else if let Some(first) = names.deployed_name(source, &as_written) {
            let key = &source.key;
            let message = format!("{key} is missing here, so its services keep {}", first.key);
            findings.push(FindingCode::FilesKept.about(key, message));
            first_names.insert(source.path.to_owned(), first);
        }
    }

    for (path, first) in &first_names {
        let described = MountSource {
            written_path: Some(first.key.clone()),
            resolved_path: first.resolved_path.clone(),
            ..checkout.sources[path].clone()
        };

        // Only the spelling differs for a source such as `~/shop/data/db`.
        if *path == first.path || !checkout.sources.contains_key(&first.path) {
            checkout.sources.insert(first.path.clone(), described);
        }
    }

    let containers = specs.into_iter().filter_map(ServiceSpec::container_mut);
    for mount in containers.flat_map(|container| &mut container.mounts) {
        if let Some(first) = first_names.get(&mount.source) {
            mount.source.clone_from(&first.path);
        }
    }
    findings
}

/// The sources of a project, and what decides which of their names come first.
struct SourceNames<'c> {
    sources: Vec<NamedSource<'c>>,
    checkout: &'c ProjectCheckout,
    project: &'c DeployedProject,
    record: &'c ProjectRecord,
}

impl<'c> SourceNames<'c> {
    fn new(
        specs: &[&ServiceSpec],
        checkout: &'c ProjectCheckout,
        project: &'c DeployedProject,
        record: &'c ProjectRecord,
    ) -> Self {
        let mounts = specs.iter().flat_map(|spec| spec.bind_mounts());
        let writable = mounts.filter(|mount| !mount.readonly);
        let written = BTreeSet::from_iter(writable.map(|mount| &mount.source));

        let mut sources = Vec::new();
        for (path, found) in &checkout.sources {
            let key = key_in_folder(path, Some(found), Path::new(&checkout.folder));

            if !key.starts_with('/') && !found.resolved_path.is_empty() {
                sources.push(NamedSource { key, path, found, is_written: written.contains(path) });
            }
        }
        Self { sources, checkout, project, record }
    }

    /// Returns the other name by which a source is planned, if it has one.
    fn first_name(&self, source: &NamedSource<'_>) -> Option<FirstName> {
        let owner = self.owner_of(source)?;
        let inner =
            Path::new(&source.found.resolved_path).strip_prefix(&owner.found.resolved_path).ok()?;
        let first = owner.name_of(inner);

        // A writer on the node of this checkout gets a place at the resolved path, which is the same data already.
        let is_volume = self.record.places.get(&owner.key).is_some_and(MountPlace::is_volume);
        let is_mounted_directly = !self.checkout.node_id.is_empty() && !is_volume;
        let is_same_data = Path::new(&first.key) == Path::new(&source.key)
            || (source.is_written && is_mounted_directly);
        (!is_same_data).then_some(first)
    }

    /// Whether a source is declared as `source`, or an earlier deployment has given it data or a copy under its own key. It
    /// keeps these, so that an unchanged deployment replaces no container.
    fn stays_separate(&self, source: &NamedSource<'_>) -> bool {
        if source.found.declaration() == Declaration::Source {
            return true;
        }

        // A move also makes a second name a part of a volume, but its key does not tell which part.
        if let Some(place) = self.record.places.get(&source.key) {
            return Path::new(&source.key).starts_with(&place.part_of);
        }

        let secret = secret_of(&self.project.name, &source.key);
        self.project.services.iter().map(spec_of).any(|deployed| {
            let mut secrets = deployed.container().into_iter().flat_map(|one| &one.secrets);

            secrets.any(|old| old.secret_name.starts_with(&secret))
                || deployed.bind_mounts().any(|old| old.source == source.path)
        })
    }

    /// Returns the outermost writable source that contains the resolved path of `source`, which may be that source itself.
    /// Of several names for that folder, one with a place comes first, and then one without a link.
    fn owner_of(&self, source: &NamedSource<'_>) -> Option<&NamedSource<'c>> {
        let resolved = Path::new(&source.found.resolved_path);
        let around =
            self.data_folders().filter(|outer| resolved.starts_with(&outer.found.resolved_path));

        around.min_by_key(|outer| {
            let is_new = !self.record.places.contains_key(&outer.key);
            let name = Path::new(&outer.found.resolved_path).file_name();
            let is_link = name != Path::new(outer.path).file_name();

            (outer.found.resolved_path.len(), is_new, is_link)
        })
    }

    /// Returns the data that the readers of a source are deployed with, if this checkout has nothing there, and nothing will
    /// write there. A link that Git ignores is missing in every clone.
    fn deployed_name(&self, source: &NamedSource<'_>, specs: &[&ServiceSpec]) -> Option<FirstName> {
        let written = self.sources.iter().filter(|one| one.is_written).map(|one| one.path);
        let mut written = written.chain(self.checkout.unused_data_paths.iter().map(String::as_str));
        let path = Path::new(source.path);
        let is_near_data =
            written.any(|data| path.starts_with(data) || Path::new(data).starts_with(path));
        if source.found.kind() != Kind::Absent || is_near_data {
            return None;
        }

        let key = specs.iter().find_map(|spec| {
            let mount = spec.bind_mounts().find(|mount| mount.source == source.path)?;
            let facts = spec_of(self.project.service(spec.name())?).places()?;
            facts.mounts.iter().find(|old| old.target == mount.target).map(|old| &old.key)
        })?;
        let name_in = |outer: &NamedSource<'_>| {
            Some(outer.name_of(Path::new(key).strip_prefix(&outer.key).ok()?))
        };
        self.data_folders().find_map(name_in)
    }

    /// Returns the writable sources, except those at and around the project folder, which hold mostly source code.
    fn data_folders(&self) -> impl Iterator<Item = &NamedSource<'c>> {
        let folder = Path::new(&self.checkout.folder);
        self.sources.iter().filter(move |one| one.is_written && !folder.starts_with(one.path))
    }
}
