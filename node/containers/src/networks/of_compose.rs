//! Removes the networks that `docker compose stop` has left, when their project moves into the cluster. The stopped containers
//! keep their files and volumes, and `docker compose up --force-recreate` gives them a network again.

use bollard::models::{Network, NetworkCreateRequest};
use protocol::compose_container::PROJECT_LABEL;
use serde_json::Value;

use super::{containers_in, network_step::id_in_cluster};
use crate::engine::{Engine, EngineError};

/// Returns the IDs of the `present` networks that Compose has created for a project under the wanted name, unless a container
/// of anything else needs them.
pub(super) async fn replaceable(
    engine: &Engine,
    project: &str,
    wanted: &NetworkCreateRequest,
    present: &[Network],
) -> Result<Vec<String>, EngineError> {
    let named = present.iter().filter(|network| network.name.as_ref() == Some(&wanted.name));
    let own = named.filter(|network| is_of_project(network, project));
    let ids = Vec::from_iter(own.filter_map(|network| network.id.clone()));
    if ids.is_empty() {
        return Ok(ids);
    }

    let containers = containers_in(engine, &wanted.name, None).await?;
    let is_own = |container: &Value| container["Labels"][PROJECT_LABEL] == project;
    Ok(if containers.iter().all(is_own) { ids } else { Vec::new() })
}

fn is_of_project(network: &Network, project: &str) -> bool {
    let owner = network.labels.as_ref().and_then(|labels| labels.get(PROJECT_LABEL));

    !project.is_empty()
        && owner.is_some_and(|owner| owner == project)
        && id_in_cluster(network).is_none()
}
