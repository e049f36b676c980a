//! Keeps `start` and `restart` from going on with the earlier target of a link such as `./data`. Only `up` follows a link.

use std::path::Path;

use compose::lacks_files;
use protocol::wire::Service;
use swarm_client::{Client, Error};

use super::origin;
use crate::stack::{
    objects::{self, spec_of},
    options::DeployOptions,
};

/// Fails if one of these services mounts the earlier target of a link in the folder from which its project was last deployed.
pub(crate) async fn check_links(
    client: &mut Client,
    project: &str,
    services: &[Service],
) -> Result<(), Error> {
    let mounts = services.iter().flat_map(|service| spec_of(service).bind_mounts());
    let sources = Vec::from_iter(mounts.map(|mount| &mount.source));

    let local_node = DeployOptions::default().mounts.local_node(client).map(str::to_owned);
    let Some(node_id) = local_node.filter(|_| !sources.is_empty()) else { return Ok(()) };

    let stored = objects::stored_stack(client, project).await?;
    let Some(last) = stored.data.and_then(|record| record.origin) else { return Ok(()) };
    let folder = Path::new(&last.folder);
    let identity = origin::of_folder(folder).folder_identity;

    for (key, place) in &stored.places {
        let is_mounted_here = place.node_id == node_id && sources.contains(&&place.path);
        if !is_mounted_here || !place.is_linked_from(&identity) {
            continue;
        }

        let Ok(target) = folder.join(key).canonicalize() else { continue };
        if target != Path::new(&place.path) && !lacks_files(&target) {
            return Err(Error::Failed(format!(
                "nothing was changed, because {key} now leads to {}, and its services still have \
                 {}: to use the new target, run `swarmctl up` in {}",
                target.display(),
                place.path,
                last.folder
            )));
        }
    }
    Ok(())
}
