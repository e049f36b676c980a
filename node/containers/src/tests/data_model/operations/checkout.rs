//! The project folders from which commands are given, and what `swarmctl` reports about them.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use protocol::{
    swarm::{
        FoundPath, MountSource, ProjectCheckout, ProjectOrigin, ProjectRecord, mount_source::Kind,
    },
    wire::ServiceSpec,
};

use super::{
    super::{cluster::MANAGER, disk::ModelDisk},
    files::{CODE, MEDIA},
};
use crate::sent_folder::testing::Tokens;

const PHOTO_TOKEN: u32 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Origin {
    Manager,
    Laptop,
    /// A fresh clone on a machine that is no node.
    Ci,
    /// A fresh clone on the manager.
    ScratchClone,
}

impl Origin {
    pub(super) fn folder(self) -> &'static Path {
        Path::new(match self {
            Self::Manager => "/srv/shop",
            Self::Laptop => "/home/shop",
            Self::Ci => "/builds/shop",
            Self::ScratchClone => "/scratch/shop",
        })
    }

    pub(super) fn is_on_manager(self) -> bool {
        matches!(self, Self::Manager | Self::ScratchClone)
    }

    /// Writes the files of this checkout. A clone lacks those that Git ignores.
    pub(super) fn pull(self, disk: &mut ModelDisk, source: u32) {
        disk.write(&self.folder().join("app").join(CODE.file), source);

        if matches!(self, Self::Manager | Self::Laptop) {
            disk.write(&self.folder().join("media").join(MEDIA.file), PHOTO_TOKEN);
        }
    }
}

/// A project folder at the moment of a command.
pub(super) struct ShopCheckout {
    pub(super) origin: Origin,
    pub(super) disk: ModelDisk,
    /// Where `./data` leads, if it is a link.
    pub(super) link_target: Option<PathBuf>,
}

impl ShopCheckout {
    pub(super) fn files(&self, source: &str) -> Tokens {
        self.disk.files(&self.resolve(Path::new(source)))
    }

    /// Describes the sources of the `wanted` specs, and the paths that the `record` and the `deployed` specs have here.
    pub(super) fn describe(
        &self,
        wanted: &[ServiceSpec],
        deployed: &[&ServiceSpec],
        record: &ProjectRecord,
    ) -> ProjectCheckout {
        let folder = self.origin.folder();
        let origin = ProjectOrigin {
            folder: folder.display().to_string(),
            folder_identity: self.disk.facts(folder).expect("it exists").identity,
            ..Default::default()
        };

        let mounts = wanted.iter().flat_map(ServiceSpec::bind_mounts);
        let sources = mounts.map(|mount| (mount.source.clone(), self.source(&mount.source)));
        let mut checkout = ProjectCheckout {
            folder: origin.folder.clone(),
            sources: sources.collect(),
            origin: Some(origin),
            ..Default::default()
        };

        if self.origin.is_on_manager() {
            MANAGER.clone_into(&mut checkout.node_id);
            checkout.found_paths = self.found_paths(deployed, record);
        }
        checkout
    }

    fn found_paths(
        &self,
        deployed: &[&ServiceSpec],
        record: &ProjectRecord,
    ) -> BTreeMap<String, FoundPath> {
        let mounts = deployed.iter().flat_map(|spec| spec.bind_mounts());
        let read = mounts.filter(|mount| mount.readonly);
        let mut paths = Vec::from_iter(read.map(|mount| PathBuf::from(&mount.source)));

        for (key, place) in record.places.iter().filter(|(_, place)| !place.is_volume()) {
            paths.push(PathBuf::from(&place.path));
            paths.push(PathBuf::from_iter(&self.origin.folder().join(key)));
        }

        let mut found = BTreeMap::new();
        for path in paths {
            found.insert(path.display().to_string(), self.disk.look_at(&self.resolve(&path)));
        }
        found
    }

    fn source(&self, written: &str) -> MountSource {
        let inner = Path::new(written).strip_prefix(self.origin.folder()).expect("it is inside");
        let resolved = self.resolve(Path::new(written));
        let facts = self.disk.facts(&resolved);

        MountSource {
            written_path: Some(format!("./{}", inner.display())),
            resolved_path: resolved.display().to_string(),
            kind: if facts.is_some() { Kind::Folder } else { Kind::Absent }.into(),
            is_empty: facts.is_some_and(|facts| !facts.has_files),
            ..Default::default()
        }
    }

    fn resolve(&self, path: &Path) -> PathBuf {
        let is_link = path == Origin::Manager.folder().join("data");
        self.link_target.clone().filter(|_| is_link).unwrap_or_else(|| path.to_owned())
    }
}
