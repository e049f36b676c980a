//! `node rm`: removes a node, and names the data that the cluster loses with it.

use std::collections::BTreeSet;

use protocol::{swarm::LocalVolume, wire::RemoveNodeRequest};
use swarm_client::{Client, Error};

use crate::text;

/// Removes a node from the cluster, and warns of the volumes that are still bound to it.
pub(super) async fn remove(client: &mut Client, name: &str, force: bool) -> Result<(), Error> {
    let node_id = client.node(name).await?.id;
    // A failed listing must not prevent the removal: SwarmKit's managers know no local volumes.
    let listed = client.local_volumes(Some(&node_id)).await.unwrap_or_default();

    client.control.remove_node(RemoveNodeRequest { node_id, force }).await?;

    if let Some(warning) = stranded_data(name, &listed.volumes) {
        text::warn_line(warning);
    }
    Ok(())
}

/// Returns a warning if a removed node has current data. Copies that a move has left behind do not count.
fn stranded_data(node: &str, volumes: &[LocalVolume]) -> Option<String> {
    let is_bound = |volume: &&LocalVolume| !["", "left behind"].contains(&volume.binding.as_str());
    let names: BTreeSet<_> = volumes.iter().filter(is_bound).map(|volume| &*volume.name).collect();
    if names.is_empty() {
        return None;
    }

    Some(format!(
        "the data of these volumes stays on the disk of {node}: {}. To keep it, let that machine \
         join again, or restore the volumes from a backup",
        Vec::from_iter(names).join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(name: &str, binding: &str) -> LocalVolume {
        LocalVolume { name: name.into(), binding: binding.into(), ..Default::default() }
    }

    #[test]
    fn bound_volumes_are_named_even_if_the_node_has_not_answered() {
        let volumes = [volume("data", "bound"), volume("uploads", "not listed")];

        assert!(stranded_data("w1", &volumes).unwrap().contains("w1: data, uploads."));
    }

    #[test]
    fn old_copies_and_unbound_volumes_cause_no_warning() {
        let volumes = [volume("data", "left behind"), volume("cache", "")];

        assert_eq!(stranded_data("w1", &volumes), None);
    }
}
