//! What users call their volumes and folders.

use std::collections::BTreeMap;

use actors_state::store::View;
use protocol::{
    project_path::FILE_NAME,
    swarm::{PlaceUse, PlaceUses, SavedVolume},
};

/// The path in the compose files, such as `./uploads`, of each volume that stands for one. Its own name is generated.
#[derive(Debug)]
pub struct DataLabels(BTreeMap<String, String>);

impl DataLabels {
    pub fn new(view: &View, uses: &PlaceUses) -> Self {
        let labelled = |one: &PlaceUse| {
            let places = view.service_named(&one.service)?.spec.places()?;
            let mount = places.mounts.iter().find(|mount| mount.target == one.target)?;
            Some((one.place.clone(), mount.key.clone()))
        };

        // An inner folder can share the volume of an outer one.
        let whole = uses.uses.iter().filter(|one| ["", FILE_NAME].contains(&one.subpath.as_str()));
        Self(whole.filter_map(labelled).collect())
    }

    pub fn of(&self, volume: &SavedVolume) -> String {
        let own_path = volume.project_path().map(|path| &path.key);

        own_path.or_else(|| self.0.get(&volume.name)).unwrap_or(&volume.name).clone()
    }
}
