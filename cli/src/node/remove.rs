//! `node rm`: removes a node, and names the data that the cluster loses with it.

use protocol::{finding::FindingCode, swarm::LocalVolume, wire::RemoveNodeRequest};
use swarm_client::{Client, Error};

use crate::text;

/// Removes a node from the cluster, and warns of the volumes that are still bound to it.
pub(super) async fn remove(client: &mut Client, name: &str, force: bool) -> Result<(), Error> {
    let node_id = client.node(name).await?.id;
    let stopping = client.plan_node_change(&node_id, None).await;
    client.control.remove_node(RemoveNodeRequest { node_id: node_id.clone(), force }).await?;

    match client.volumes_of_removed_node(node_id).await {
        Ok(volumes) if volumes.is_empty() => {}
        Ok(volumes) => text::findings::print(&[
            FindingCode::DataLeftBehind.general(stranded_data(name, &volumes))
        ]),
        Err(error) => {
            let message = format!(
                "cannot tell whether {name} had volumes ({error}): check `swarmctl volume ls`"
            );
            text::findings::print(&[FindingCode::CheckIncomplete.general(message)]);
        }
    }
    text::findings::print(&stopping);
    Ok(())
}

fn stranded_data(node: &str, volumes: &[LocalVolume]) -> String {
    let names: Vec<_> = volumes.iter().map(|volume| volume.name.as_str()).collect();

    format!(
        "the data of these volumes stays on the disk of {node}: {}. To keep it, let that machine \
         join again, or restore the volumes from a backup",
        names.join(", ")
    )
}
