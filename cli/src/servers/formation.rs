//! The calls with which `node add` creates a cluster, joins servers to it, and gives it its managers.
//!
//! A cluster is *forming* from its creation until it has all its managers. A label of the cluster records that, so that a
//! repeated command knows whether it may still promote nodes.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    slice,
    time::Duration,
};

use protocol::{
    swarm::{
        BackupStanding, GetSummaryRequest, InitClusterRequest, JoinClusterRequest, NodeAddresses,
        local_node_client::LocalNodeClient,
    },
    wire::{
        Cluster, ClusterSpec, ListServicesRequest, Node, NodeRole, NodeSpec, UpdateClusterRequest,
        UpdateNodeRequest, node_status::State, raft_member_status::Reachability,
    },
};
use swarm_client::{Client, Error, retry::retry_on_conflict, ssh::SshContext};
use tokio::time::{Instant, sleep};
use tonic::Code;

use super::{addresses::MANAGER_PORT, server::Server};
use crate::join_address;

const FORMING_LABEL: &str = "swarm.cluster.forming";

pub(crate) const TWO_MANAGERS_REMAIN: &str = "two managers remain, and the cluster has no leader if either fails: add a third with \
     `swarmctl node promote NODE`";

/// How long a node may take to become ready, or a reachable manager.
const NODE_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(super) async fn connect(server: &Server) -> Result<Client, Error> {
    let context = SshContext::of(slice::from_ref(&server.destination));

    Box::pin(Client::open_ssh(&context, true)).await
}

pub(super) async fn read_cluster(client: &mut Client) -> Result<Cluster, Error> {
    client.until_answered(async |client| client.cluster("default").await).await
}

pub(super) async fn read_nodes(client: &mut Client) -> Result<Vec<Node>, Error> {
    client.until_answered(async |client| client.all_nodes().await).await
}

pub(super) async fn read_labels(client: &mut Client) -> Result<BTreeMap<String, String>, Error> {
    let annotations = read_cluster(client).await?.spec.unwrap_or_default().annotations;

    Ok(annotations.unwrap_or_default().labels)
}

/// Sets a label of the cluster, or removes it for `None`.
pub(super) async fn set_label(
    client: &mut Client,
    key: &str,
    value: Option<&str>,
) -> Result<(), Error> {
    change_spec(client, |spec| {
        let labels = &mut spec.annotations.get_or_insert_default().labels;
        match value {
            Some(value) => labels.insert(key.to_owned(), value.to_owned()),
            None => labels.remove(key),
        };
    })
    .await
}

/// Whether `cluster rebuild --rehearse` has made the cluster.
pub(super) async fn is_rehearsal(client: &mut Client) -> Result<bool, Error> {
    match client.summaries.get_summary(GetSummaryRequest {}).await {
        Ok(answer) => {
            let backups = answer.into_inner().backups.unwrap_or_default();
            Ok(backups.standing() == BackupStanding::Rehearsal)
        }
        // The manager is Docker.
        Err(status) if status.code() == Code::Unimplemented => Ok(false),
        Err(status) => Err(status.into()),
    }
}

fn node_addresses(address: Ipv4Addr) -> NodeAddresses {
    let address = address.to_string();

    NodeAddresses { advertise: address.clone(), data_path: address, listen: String::new() }
}

/// Creates a cluster on a server. Returns a client of that server, and the ID of its node.
pub(super) async fn create(server: &Server, address: Ipv4Addr) -> Result<(Client, String), Error> {
    server.report(format!("creating the cluster at {address}"));

    let client = connect(server).await?;
    let request =
        InitClusterRequest { addresses: Some(node_addresses(address)), ..Default::default() };
    let answer = LocalNodeClient::new(client.channel.clone()).init_cluster(request).await;

    let node_id = answer.map_err(|status| server.error(status.message()))?.into_inner().node_id;
    Ok((client, node_id))
}

/// Whether a cluster has the label, or has come no further than its creation on one of these servers.
pub(super) async fn is_forming(client: &mut Client, servers: &[Server]) -> Result<bool, Error> {
    if read_labels(client).await?.contains_key(FORMING_LABEL) {
        return Ok(true);
    }

    let [only_node] = &read_nodes(client).await?[..] else { return Ok(false) };
    let is_named = servers.iter().any(|server| server.node_id.as_ref() == Some(&only_node.id));
    Ok(is_named && !has_services(client).await?)
}

pub(super) async fn has_services(client: &mut Client) -> Result<bool, Error> {
    let answer = client.control.list_services(ListServicesRequest::default()).await?;

    Ok(!answer.get_ref().services.is_empty())
}

/// Marks a cluster as forming. It must have no container yet if `encryption` changes its setting.
pub(super) async fn begin(client: &mut Client, encryption: Option<bool>) -> Result<(), Error> {
    change_spec(client, |spec| {
        let labels = &mut spec.annotations.get_or_insert_default().labels;
        labels.insert(FORMING_LABEL.to_owned(), true.to_string());

        spec.encrypt_networks = encryption.or(spec.encrypt_networks);
    })
    .await
}

pub(super) async fn end(client: &mut Client) -> Result<(), Error> {
    set_label(client, FORMING_LABEL, None).await
}

async fn change_spec(client: &mut Client, change: impl Fn(&mut ClusterSpec)) -> Result<(), Error> {
    let attempt = async |client: &mut Client| {
        let cluster = client.cluster("default").await?;
        let mut spec = cluster.spec.unwrap_or_default();
        change(&mut spec);

        let request = UpdateClusterRequest {
            cluster_id: cluster.id,
            cluster_version: cluster.meta.and_then(|meta| meta.version),
            spec: Some(spec),
            rotation: None,
        };
        client.control.update_cluster(request).await?;
        Ok(())
    };

    client
        .until_answered(async |client| retry_on_conflict(async || attempt(client).await).await)
        .await
}

/// Returns the addresses at which new nodes can join.
pub(super) async fn read_manager_addresses(client: &mut Client) -> Result<Vec<SocketAddr>, Error> {
    let recorded = manager_addresses(&read_nodes(client).await?);
    if !recorded.is_empty() {
        return Ok(recorded);
    }

    // The cluster has no address of a lone manager that advertises none, as after a restore.
    let own_address = join_address::manager_address(client).await?.parse().ok();
    Ok(own_address.filter(is_usable).into_iter().collect())
}

fn is_usable(address: &SocketAddr) -> bool {
    address.is_ipv4() && !address.ip().is_unspecified() && !address.ip().is_loopback()
}

/// Returns the addresses of the managers that the leader reaches.
fn manager_addresses(nodes: &[Node]) -> Vec<SocketAddr> {
    let mut addresses = Vec::new();

    for node in nodes.iter().filter(|node| is_reachable_manager(node)) {
        let advertised = node.manager_status.as_ref().and_then(|own| own.addr.parse().ok());
        let Some(mut address): Option<SocketAddr> = advertised else { continue };

        // A manager that has started without --advertise-addr is known only by its wildcard.
        if address.ip().is_unspecified() {
            let seen = node.status.as_ref().and_then(|status| status.addr.parse().ok());
            address.set_ip(seen.unwrap_or(address.ip()));
        }
        if is_usable(&address) {
            addresses.push(address);
        }
    }
    addresses
}

/// Joins a server as a worker, and returns the ID of its node. The token travels inside the connection to its daemon.
pub(super) async fn join(
    server: &Server,
    address: Ipv4Addr,
    managers: &[SocketAddr],
    token: &str,
) -> Result<String, Error> {
    server.report(format!("joining at {address}"));

    let request = JoinClusterRequest {
        addresses: Some(node_addresses(address)),
        managers: managers.iter().map(ToString::to_string).collect(),
        token: token.to_owned(),
        ..Default::default()
    };
    let answer = LocalNodeClient::new(connect(server).await?.channel).join_cluster(request).await;

    Ok(answer.map_err(|status| server.error(status.message()))?.into_inner().node_id)
}

pub(super) fn founder_address(address: Ipv4Addr) -> SocketAddr {
    (address, MANAGER_PORT).into()
}

/// Returns how many managers a new cluster with this many nodes gets, if `eligible` of them are or can become managers.
pub(super) fn manager_count(nodes: usize, eligible: usize) -> usize {
    match (nodes, eligible) {
        (7.., 5..) => 5,
        (3.., 3..) => 3,
        _ => 1,
    }
}

pub(crate) fn is_meant_to_manage(node: &Node) -> bool {
    node.spec.as_ref().is_some_and(|spec| spec.desired_role() == NodeRole::Manager)
}

pub(super) fn is_ready(node: &Node) -> bool {
    node.status.as_ref().is_some_and(|status| status.state() == State::Ready)
}

pub(super) fn is_reachable_manager(node: &Node) -> bool {
    let status = node.manager_status.as_ref();

    status.is_some_and(|status| status.reachability() == Reachability::Reachable)
}

/// Whether a node is ready and, if it is meant to be a manager, a reachable one.
pub(super) fn is_working(node: &Node) -> bool {
    is_ready(node) && (!is_meant_to_manage(node) || is_reachable_manager(node))
}

pub(super) async fn promote(client: &mut Client, node_id: &str) -> Result<(), Error> {
    change_node(client, node_id, |spec| spec.set_desired_role(NodeRole::Manager)).await
}

pub(super) async fn change_node(
    client: &mut Client,
    node_id: &str,
    change: impl Fn(&mut NodeSpec),
) -> Result<(), Error> {
    let attempt = async |client: &mut Client| {
        let node = client.node(node_id).await?;
        let mut spec = node.spec.unwrap_or_default();
        change(&mut spec);

        let node_version = node.meta.and_then(|meta| meta.version);
        let request = UpdateNodeRequest { node_id: node.id, node_version, spec: Some(spec) };
        client.control.update_node(request).await?;
        Ok(())
    };

    client
        .until_answered(async |client| retry_on_conflict(async || attempt(client).await).await)
        .await
}

/// Waits until a check of the node of a server passes. The cluster may be without a leader meanwhile.
pub(super) async fn await_node(
    client: &mut Client,
    server: &Server,
    node_id: &str,
    mut check: impl AsyncFnMut(&mut Client, &Node) -> bool,
) -> Result<(), Error> {
    let deadline = Instant::now() + NODE_TIMEOUT;

    while Instant::now() < deadline {
        let node = client.until_answered(async |client| client.node(node_id).await).await?;
        if check(client, &node).await {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }

    Err(server.error(format!(
        "its node is not ready after {} s: read `journalctl -u swarmd` there, and repeat this command",
        NODE_TIMEOUT.as_secs()
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_of_managers_is_odd_and_fits_the_nodes() {
        let with_all_eligible = [1, 2, 3, 4, 6, 7, 50].map(|nodes| manager_count(nodes, nodes));
        assert_eq!(with_all_eligible, [1, 1, 3, 3, 3, 5, 5]);

        assert_eq!([2, 4].map(|eligible| manager_count(7, eligible)), [1, 3]);
    }
}
