//! Finds the node that a run needs because `--volume` names a path in which the project has data on that node.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use protocol::{
    finding::{Finding, FindingCode},
    local_volume::is_system_path,
    swarm::MountPlace,
    wire::Mount,
};
use swarm_client::{Client, Error};

/// The usual place for results. It stays a folder of this machine even if a service mounts it on another node.
const TEMPORARY_FOLDER: &str = "/tmp";

/// The folder from which the user starts a run.
#[derive(Clone, Copy)]
pub(super) enum UserFolder<'f> {
    Project(&'f Path),
    /// The current folder, if the run has no compose files.
    Other(&'f Path),
}

impl UserFolder<'_> {
    /// Whether a path means the files of this machine, as `$PWD` and `/` do, even if another node has data at that path.
    fn makes_local(self, path: &Path) -> bool {
        match self {
            Self::Project(folder) => folder.starts_with(path) || path.starts_with(folder),
            Self::Other(folder) => folder.starts_with(path),
        }
    }
}

/// What decides on which node a path is meant.
pub(super) struct NodePaths<'p> {
    places: &'p BTreeMap<String, MountPlace>,
    folder: UserFolder<'p>,
    /// `None` if this machine is no node.
    local_node: Option<&'p str>,
}

impl<'p> NodePaths<'p> {
    pub(super) fn new(
        places: &'p BTreeMap<String, MountPlace>,
        folder: UserFolder<'p>,
        client: &'p Client,
    ) -> Self {
        Self { places, folder, local_node: client.is_local().then_some(client.node_id.as_str()) }
    }

    /// Returns the node that has the data of the project for some `mounts`, unless that is this machine or there is none.
    /// Fails if they need several nodes, because one of them would then be empty.
    pub(super) fn other_node(&self, mounts: &[&Mount]) -> Result<Option<&'p str>, Error> {
        let mut nodes = BTreeSet::new();

        // Every node has its own socket of Docker and its own devices, so these fit wherever the run goes.
        for mount in mounts.iter().filter(|mount| !is_system_path(&mount.source)) {
            let with_data = self.nodes_with_data(Path::new(&mount.source));
            if with_data.is_empty() {
                nodes.extend(self.local_node);
            }
            nodes.extend(with_data);
        }

        if nodes.len() > 1 {
            let sources = Vec::from_iter(mounts.iter().map(|mount| mount.source.as_str()));
            return Err(Error::Failed(format!(
                "nothing was run, because the files of {} are on several nodes: mount only those \
                 of one node, and redirect the input or output of the command; `swarmctl volumes` \
                 shows where the data is",
                sources.join(" and ")
            )));
        }
        Ok(nodes.pop_first().filter(|node_id| Some(*node_id) != self.local_node))
    }

    /// Returns the node of the innermost data folder around a path, or else those of the data inside it.
    fn nodes_with_data(&self, path: &Path) -> BTreeSet<&'p str> {
        if self.folder.makes_local(path) || path == Path::new(TEMPORARY_FOLDER) {
            return BTreeSet::new();
        }

        // A service on several nodes has a path of its own on each, and so its place has no node.
        let is_on_node = |place: &&MountPlace| !place.node_id.is_empty() && !place.path.is_empty();
        let is_data = |place: &&MountPlace| place.path != TEMPORARY_FOLDER;
        let on_nodes = Vec::from_iter(self.places.values().filter(is_on_node).filter(is_data));
        let around = on_nodes.iter().copied().filter(|place| path.starts_with(&place.path));

        if let Some(outer) = around.max_by_key(|place| place.path.len()) {
            // A single local file is the usual input.
            let is_input =
                self.local_node.is_some() && path != Path::new(&outer.path) && path.is_file();
            return if is_input { BTreeSet::new() } else { [outer.node_id.as_str()].into() };
        }

        let inside = on_nodes.into_iter().filter(|place| Path::new(&place.path).starts_with(path));
        inside.map(|place| place.node_id.as_str()).collect()
    }
}

/// Tells the user that a run does not get a path from this machine.
pub(super) fn on_node_of_data(mount: &Mount) -> Finding {
    FindingCode::MountElsewhere.general(format!(
        "the run gets {} from the node with the project's data, and not from this machine",
        mount.source
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the node for a run on `n1` with these sources, if the project has data on `n2`.
    fn node_for(sources: &[&str]) -> Result<Option<String>, Error> {
        let on_n2 = |path: &str| {
            let place =
                MountPlace { node_id: "n2".into(), path: path.into(), ..Default::default() };
            (path.to_owned(), place)
        };
        let places = BTreeMap::from(["/srv/x/db", "/tmp", "/tmp/cache"].map(on_n2));
        let paths = NodePaths {
            places: &places,
            folder: UserFolder::Project(Path::new("/srv/shop")),
            local_node: Some("n1"),
        };

        let mount = |source: &&str| Mount { source: (*source).to_owned(), ..Default::default() };
        let mounts = Vec::from_iter(sources.iter().map(mount));
        Ok(paths.other_node(&Vec::from_iter(&mounts))?.map(str::to_owned))
    }

    #[test]
    fn path_at_in_or_around_data_leads_to_its_node() {
        for source in ["/srv/x/db", "/srv/x/db/wal", "/srv/x"] {
            assert_eq!(node_for(&[source]).unwrap().as_deref(), Some("n2"), "{source}");
        }
    }

    #[test]
    fn other_paths_and_those_around_the_project_folder_stay_here() {
        for source in ["/srv/x/db2", "/srv/shop", "/srv", "/"] {
            assert_eq!(node_for(&[source]).unwrap(), None, "{source}");
        }
    }

    #[test]
    fn temporary_folder_stays_here_although_a_service_mounts_it_elsewhere() {
        for source in ["/tmp", "/tmp/out"] {
            assert_eq!(node_for(&[source]).unwrap(), None, "{source}");
        }
    }

    #[test]
    fn system_path_goes_with_the_other_paths() {
        assert_eq!(node_for(&["/etc/localtime"]).unwrap(), None);
        assert_eq!(node_for(&["/etc/localtime", "/srv/x/db"]).unwrap().as_deref(), Some("n2"));
    }

    #[test]
    fn data_of_another_node_beside_a_local_path_is_refused() {
        let refusal = node_for(&["/srv/x/db", "/srv/shop"]).unwrap_err().to_string();

        assert!(refusal.contains("several nodes"), "{refusal}");
    }
}
