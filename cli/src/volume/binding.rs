//! What `volume move`, `use` and `release` share: the commands that change where the tasks of a local volume run.

use protocol::swarm::{BindVolumeRequest, VolumeChange};
use swarm_client::{Client, Error};
use tonic::{Response, Status};

use crate::text;

/// Converts the status of a call, and names the feature if Docker lacks it.
pub(super) fn call_error(status: Status) -> Error {
    Error::of_call("volume data", status)
}

/// Prints the leader's description of what a call has changed, or returns the error of the call.
pub(super) fn print_change(answer: Result<Response<VolumeChange>, Status>) -> Result<(), Error> {
    text::print_line(answer.map_err(call_error)?.into_inner().message)
}

/// Returns the ID of the node that a flag names. Without the flag the ID is empty, which leaves the choice to the
/// leader.
pub(super) async fn node_id(client: &mut Client, name: Option<String>) -> Result<String, Error> {
    let Some(name) = name else { return Ok(String::new()) };
    let lookup_error = match client.node(&name).await {
        Ok(node) => return Ok(node.id),
        Err(error) => error,
    };

    // A volume can still be bound to a node that was removed. The lookup fails for such a node, so its ID is
    // accepted if a volume has that ID as its node.
    let volumes = client.local_volumes(None).await?.volumes;
    let is_removed_node = volumes.iter().any(|volume| volume.node_id == name);
    if is_removed_node { Ok(name) } else { Err(lookup_error) }
}

/// Builds the request that `volume move`, `use` and `release` share, with the IDs of the named nodes. `node` is the
/// node to move to, use or release. `from` selects the volume's users by their present node.
pub(super) async fn request(
    client: &mut Client,
    name: String,
    node: Option<String>,
    from: Option<String>,
) -> Result<BindVolumeRequest, Error> {
    Ok(BindVolumeRequest {
        name,
        node_id: node_id(client, node).await?,
        from_node_id: node_id(client, from).await?,
        ..Default::default()
    })
}
