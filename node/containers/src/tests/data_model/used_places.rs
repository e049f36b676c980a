//! Tells whether the data of a service lay on two nodes before a deployment. Only then may the service get no node.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use super::cluster::{MANAGER, ModelCluster, volume_names};

/// The places that the project had at one moment.
pub(super) struct UsedPlaces {
    /// The node of each volume that a task had mounted.
    volume_nodes: BTreeMap<String, String>,
    /// The keys of the folders that were mounted directly on the manager.
    folder_keys: BTreeSet<String>,
}

impl ModelCluster {
    pub(super) fn used_places(&self) -> UsedPlaces {
        let direct = self.places.places.iter().filter(|(_, place)| !place.is_volume());

        UsedPlaces {
            volume_nodes: self.volume_nodes(),
            folder_keys: direct.map(|(key, _)| key.clone()).collect(),
        }
    }
}

impl UsedPlaces {
    /// Whether the mounts that a service has now were on more than one node.
    pub(super) fn has_data_on_two_nodes(&self, cluster: &ModelCluster, service: &str) -> bool {
        let spec = &cluster.services[service].spec;

        let of_volumes = volume_names(spec).filter_map(|name| self.volume_nodes.get(name));
        let mut nodes = BTreeSet::from_iter(of_volumes.map(String::as_str));

        let places = self.folder_keys.iter().filter_map(|key| cluster.places.places.get(key));
        let folders = Vec::from_iter(places.map(|place| PathBuf::from(&place.path)));
        let is_earlier_folder = |source: &str| folders.iter().any(|path| path == Path::new(source));
        if spec.bind_mounts().any(|mount| is_earlier_folder(&mount.source)) {
            nodes.insert(MANAGER);
        }

        nodes.len() > 1
    }
}
