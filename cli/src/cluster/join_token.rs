//! `cluster join-token`.

use clap::{Args, ValueEnum};
use protocol::wire::{Cluster, KeyRotation, ListClustersRequest, UpdateClusterRequest};
use swarm_client::{Client, Error, resolve::only, retry::retry_on_conflict};

use crate::{join_address::manager_address, text};

/// The arguments of `cluster join-token`.
#[derive(Args)]
pub(crate) struct JoinTokenArguments {
    /// Role of the node that joins
    #[arg(value_enum)]
    role: JoinRole,
    /// Print only the token
    #[arg(short, long)]
    quiet: bool,
    /// Replace the token first; the old one becomes invalid
    #[arg(long)]
    rotate: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum JoinRole {
    Worker,
    Manager,
}

/// Prints the token of a role, in the command that joins the manager behind the socket.
pub(super) async fn print(client: &mut Client, arguments: JoinTokenArguments) -> Result<(), Error> {
    let cluster = retry_on_conflict(async || cluster(client, &arguments).await).await?;
    let tokens = cluster.root_ca.and_then(|root| root.join_tokens).unwrap_or_default();
    let (role, token) = match arguments.role {
        JoinRole::Worker => ("worker", tokens.worker),
        JoinRole::Manager => ("manager", tokens.manager),
    };
    if token.is_empty() {
        return Err(Error::Failed("only an admin can read the join tokens".to_owned()));
    }
    if arguments.quiet {
        return text::print_line(token);
    }

    let address = manager_address(client).await?;
    text::print(&text::Page::of_document(format!(
        "To add a {role} to this cluster on a machine with the package, run:\n\n    \
         swarmctl cluster join {address} --token {token}\n\n\
         On a machine where swarmd does not run yet:\n\n    \
         swarmd --join-addr {address} --join-token {token}\n"
    )))
}

/// Returns the cluster, after the rotation of the token if that is requested.
async fn cluster(client: &mut Client, arguments: &JoinTokenArguments) -> Result<Cluster, Error> {
    let rotation = KeyRotation {
        worker_join_token: arguments.role == JoinRole::Worker,
        manager_join_token: arguments.role == JoinRole::Manager,
        manager_unlock_key: false,
    };
    rotated(client, arguments.rotate.then_some(rotation)).await
}

/// Returns the cluster after a rotation, or as it is.
pub(super) async fn rotated(
    client: &mut Client,
    rotation: Option<KeyRotation>,
) -> Result<Cluster, Error> {
    let found = client.control.list_clusters(ListClustersRequest::default()).await?;
    let cluster = only("cluster", "default", found.into_inner().clusters)?;
    if rotation.is_none() {
        return Ok(cluster);
    }
    let request = UpdateClusterRequest {
        cluster_id: cluster.id,
        cluster_version: cluster.meta.and_then(|meta| meta.version),
        spec: cluster.spec,
        rotation,
    };
    Ok(client.control.update_cluster(request).await?.into_inner().cluster.unwrap_or_default())
}
