//! Joins the raft group as a new manager.

use std::sync::Arc;

use anyhow::{Context, Result};
use futures_util::FutureExt;
use node_api::service;
use node_transport::{
    identity::{Credentials, Identity},
    join::{self, JoinedMember},
    remote::RemoteListener,
};
use rustls::ClientConfig;
use tokio::sync::oneshot;

use crate::daemon::NodeContext;

/// Joins the raft group as the manager at `address`. The leader connects back meanwhile, so `port`
/// is served, and is returned with the new membership.
pub(super) async fn join_group(
    node: &NodeContext,
    identity: &Identity,
    address: &str,
    tls: &Arc<ClientConfig>,
    port: RemoteListener,
) -> Result<(RemoteListener, JoinedMember)> {
    let managers = node.issuers.managers();
    let own = identity.node_id();
    let joining =
        join::join_raft_group(&managers, own, address, tls.clone(), |key| node.lock_keys(key));

    let (port, joined) = Box::pin(serve_while_joining(port, &node.credentials, joining)).await?;
    Ok((port, joined?))
}

/// Serves the leader, which connects to a joining manager, until `joining` resolves.
async fn serve_while_joining<T>(
    port: RemoteListener,
    credentials: &Arc<Credentials>,
    joining: impl Future<Output = T>,
) -> Result<(RemoteListener, T)> {
    let (served_port, kept_port) =
        port.share().context("the port for other nodes cannot be shared")?;
    let (stop, stopped) = oneshot::channel::<()>();
    let tls = credentials.remote_config()?;

    let serving = service::serve_joining(served_port, tls, stopped.map(drop).boxed().shared());
    let join_and_stop = async {
        let outcome = joining.await;
        drop(stop);
        outcome
    };

    let (served, outcome) = tokio::join!(serving, join_and_stop);
    served.context("cannot serve remote API")?;
    Ok((kept_port, outcome))
}
