//! Lists all that this node has of one project, for a deployment whose record may lack some of it.

use std::collections::BTreeSet;

use actors_agent::agent::traits::StorageError;
use protocol::{local_volume::DOCKER, swarm::LocalVolume};

use super::{NodeVolumes, identity};

impl NodeVolumes {
    /// Returns the volumes that are named after a project or that it has used, and then each note about its places,
    /// and each volume and filled folder that it has under Docker Compose.
    pub(super) async fn list_project_data(
        &self,
        project: &str,
    ) -> Result<Vec<LocalVolume>, StorageError> {
        let Some(containers) = &self.containers else { return Ok(Vec::new()) };
        let places = containers.used_places(project).await?;

        let of_volumes = places.iter().filter(|place| !place.is_path());
        let noted = BTreeSet::from_iter(of_volumes.map(|place| place.location.as_str()));
        let prefix = format!("{project}_");

        let mut listed = self.list_completely(DOCKER, &noted).await?;
        listed.retain(|volume| volume.name.starts_with(&prefix) || noted.contains(&*volume.name));
        identity::add_identities(&mut listed).await?;

        let of_compose = containers.compose_volumes(project).await?;
        for place in places.into_iter().chain(of_compose) {
            listed.push(LocalVolume { used_places: vec![place], ..Default::default() });
        }
        Ok(listed)
    }
}
