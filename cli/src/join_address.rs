//! The address that new nodes join.

use protocol::{
    address::Address,
    swarm::{DescribeManagerRequest, local_manager_client::LocalManagerClient},
};
use swarm_client::{Client, Error};

/// Returns the address at which a new node reaches the connected manager. If the cluster knows only a wildcard
/// such as `0.0.0.0`, the manager itself is asked.
pub(crate) async fn manager_address(client: &mut Client) -> Result<String, Error> {
    let node_id = client.node_id.clone();
    let stored = client.node(&node_id).await?.manager_status.unwrap_or_default().addr;

    let is_wildcard = stored.parse::<Address>().is_ok_and(|address| address.is_unspecified());
    if is_wildcard {
        let mut manager = LocalManagerClient::new(client.channel.clone());
        if let Ok(answer) = manager.describe_manager(DescribeManagerRequest {}).await {
            return Ok(answer.into_inner().address);
        }
    }
    Ok(stored)
}
