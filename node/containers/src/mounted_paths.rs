//! Says which path of this node a mount of a container shows. All searches for the users of a folder rely on it.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use protocol::{local_volume::folder_of_volume, swarm::LocalVolume};
use serde_json::Value;

use crate::{
    NodeEngine,
    engine::{
        EngineError,
        answers::{self, items, pairs, text},
    },
    read,
};

/// The folders for which volumes stand, by the names of the volumes. The engine lists a mount of such a volume with a
/// source in its own data folder.
#[derive(Default)]
pub(crate) struct MountedPaths(BTreeMap<String, PathBuf>);

impl MountedPaths {
    pub(crate) async fn load(node: &NodeEngine) -> Result<Self, EngineError> {
        let listed = read(&node.engine, |docker| answers::get(docker, "/volumes")).await?;
        Ok(Self::of_listing(&listed))
    }

    /// Asks the engine only if any of the `searched` copies is a path of a project.
    pub(crate) async fn load_for(
        node: &NodeEngine,
        searched: &BTreeMap<String, LocalVolume>,
    ) -> Result<Self, EngineError> {
        if searched.values().all(|copy| copy.project_path.is_none()) {
            return Ok(Self::default());
        }
        Self::load(node).await
    }

    fn of_listing(listed: &Value) -> Self {
        let mut folders = BTreeMap::new();

        for volume in items(&listed["Volumes"]) {
            let options: BTreeMap<String, String> = pairs(&volume["Options"]);
            if let Some(folder) = folder_of_volume(&options) {
                folders.insert(text(&volume["Name"]).to_owned(), PathBuf::from(folder));
            }
        }
        Self(folders)
    }

    /// Whether a mount shows a path, or a part of it. A mount of a folder around the path follows a rename, so it does not count.
    pub(crate) fn is_within(&self, mount: &Value, path: &Path) -> bool {
        match self.0.get(text(&mount["Name"])) {
            Some(folder) => folder.starts_with(path),
            None => Path::new(text(&mount["Source"])).starts_with(path),
        }
    }

    /// Returns the written path of a project within which a mount lies.
    pub(crate) fn find<'c>(
        &self,
        mount: &Value,
        copies: &'c mut BTreeMap<String, LocalVolume>,
    ) -> Option<&'c mut LocalVolume> {
        copies.values_mut().find(|copy| {
            let Some(mounted) = copy.project_path.as_ref().filter(|path| path.is_written) else {
                return false;
            };

            // The path of a copy has no links, but the engine lists a source as the container has named it.
            self.is_within(mount, Path::new(&copy.path))
                || self.is_within(mount, Path::new(&mounted.path))
        })
    }
}

#[cfg(test)]
mod tests {
    use protocol::swarm::ProjectPath;
    use serde_json::json;

    use super::*;

    #[test]
    fn volume_that_stands_for_a_folder_shows_that_folder() {
        let paths = MountedPaths::of_listing(&json!({ "Volumes": [
            { "Name": "bound", "Options": { "o": "bind", "device": "/shop/pg/log" } },
            { "Name": "remote", "Options": { "o": "addr=nas", "device": "/shop/pg" } },
        ] }));
        let shows_folder = |mount: Value| paths.is_within(&mount, Path::new("/shop/pg"));

        assert!(shows_folder(json!({ "Name": "bound", "Source": "/docker/bound/_data" })));
        assert!(shows_folder(json!({ "Source": "/shop/pg" })));
        assert!(!shows_folder(json!({ "Name": "remote", "Source": "/docker/remote/_data" })));
        assert!(!shows_folder(json!({ "Source": "/shop" })));
    }

    #[test]
    fn folder_behind_a_link_is_found_by_both_paths() {
        let link = ProjectPath { path: "/shop/pg".into(), is_written: true, ..Default::default() };
        let copy = LocalVolume {
            path: "/disk/pg".into(),
            project_path: Some(link.into()),
            ..Default::default()
        };
        let mut copies = BTreeMap::from([("pg".to_owned(), copy)]);
        let paths = MountedPaths::default();

        assert!(paths.find(&json!({ "Source": "/shop/pg" }), &mut copies).is_some());
        assert!(paths.find(&json!({ "Source": "/disk/pg" }), &mut copies).is_some());
        assert!(paths.find(&json!({ "Source": "/shop/web" }), &mut copies).is_none());
    }
}
