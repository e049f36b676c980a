//! `cluster init`, `join`, `reconnect` and `leave`, for a daemon that was started with `--idle`.

use clap::{Args, ValueEnum};
use protocol::{
    defaults,
    finding::FindingCode,
    swarm::{
        AddManagerAddressRequest, InitClusterRequest, JoinClusterRequest, LeaveClusterRequest,
        NodeAddresses, local_node_client::LocalNodeClient,
    },
    wire::{Cluster, NodeRole, node_spec::Availability},
};
use swarm_client::{Client, Error};
use tonic::{Code, Status};

use super::absent_managers;
use crate::text;

/// The settings of a node that enters a cluster. They last until it leaves.
#[derive(Args)]
struct NodeFlags {
    /// IP address or interface at which other nodes reach this one, with or without a port
    #[arg(long)]
    advertise_addr: Option<String>,
    /// Listen address or interface for other nodes [default: --listen-remote-api of swarmd]
    #[arg(long)]
    listen_addr: Option<String>,
    /// IPv4 address or interface for overlay networks
    #[arg(long)]
    data_path_addr: Option<String>,
    /// Availability of the node
    #[arg(long, value_enum, default_value = "active")]
    availability: InitialAvailability,
}

#[derive(Clone, Copy, ValueEnum)]
enum InitialAvailability {
    Active,
    Pause,
    Drain,
}

impl NodeFlags {
    fn split(self) -> (Option<NodeAddresses>, i32) {
        let [listen, advertise, data_path] =
            [self.listen_addr, self.advertise_addr, self.data_path_addr]
                .map(Option::unwrap_or_default);
        let availability = match self.availability {
            InitialAvailability::Active => Availability::Active,
            InitialAvailability::Pause => Availability::Pause,
            InitialAvailability::Drain => Availability::Drain,
        };
        (Some(NodeAddresses { listen, advertise, data_path }), availability.into())
    }
}

/// `cluster init`.
#[derive(Args)]
pub(crate) struct InitCluster {
    #[command(flatten)]
    node: NodeFlags,
    /// UDP port of overlay networks [default: 4789]
    #[arg(long)]
    data_path_port: Option<u32>,
    /// Ranges from which networks get their subnets [default: 10.0.0.0/8]
    #[arg(long, value_delimiter = ',')]
    default_addr_pool: Vec<String>,
    /// Prefix length of the subnets from --default-addr-pool [default: 24]
    #[arg(long)]
    default_addr_pool_mask_length: Option<u32>,
    /// Recover from the loss of most managers: make this manager the only one, and keep the cluster's data
    #[arg(long)]
    force_new_cluster: bool,
}

/// `cluster join`.
#[derive(Args)]
pub(crate) struct JoinCluster {
    /// Addresses of managers, which are tried in order
    #[arg(required = true, value_name = "HOST:PORT")]
    managers: Vec<String>,
    /// Token from `cluster join-token`
    #[arg(long)]
    token: String,
    #[command(flatten)]
    node: NodeFlags,
}

fn failed(status: Status) -> Error {
    if status.code() != Code::Unimplemented {
        return status.into();
    }
    Error::Failed(
        "this swarmd cannot change its cluster while it runs: restart it with --idle to create, \
         join and leave clusters"
            .to_owned(),
    )
}

pub(super) async fn init(mut client: Client, flags: InitCluster) -> Result<(), Error> {
    let (addresses, availability) = flags.node.split();
    let request = InitClusterRequest {
        addresses,
        availability,
        data_path_port: flags.data_path_port.unwrap_or_default(),
        address_pools: flags.default_addr_pool,
        subnet_size: flags.default_addr_pool_mask_length.unwrap_or_default(),
        force_new_cluster: flags.force_new_cluster,
    };
    let answer = LocalNodeClient::new(client.channel.clone()).init_cluster(request).await;
    let node_id = answer.map_err(failed)?.into_inner().node_id;

    if flags.force_new_cluster {
        text::report_line("The cluster keeps its services and data, and has no other manager now.");
    } else {
        // The cluster exists, so a failed read must not fail the command.
        report_encryption(&mut client, &node_id).await.ok();
    }
    text::print_line(format!(
        "Cluster initialized: this node ({node_id}) is a manager. `swarmctl cluster join-token worker` \
         shows how others join."
    ))
}

/// Says so if a new cluster encrypts its networks, and warns if its first node cannot do that.
async fn report_encryption(client: &mut Client, node_id: &str) -> Result<(), Error> {
    let cluster = client.cluster("default").await?;
    if cluster.spec.as_ref().and_then(|spec| spec.encrypt_networks) != Some(true) {
        return Ok(());
    }

    text::report_line(format!(
        "This node has a public address, so the cluster encrypts its networks. Its nodes need UDP \
         port {}.",
        wireguard_port(&cluster)
    ));

    let Some(description) = client.node(node_id).await?.description else { return Ok(()) };
    if let Err(reason) = description.tunnel_key() {
        let finding = FindingCode::ClusterSetting.general(format!(
            "containers in overlay networks will not start here, because this node cannot encrypt: \
             {reason}"
        ));
        text::findings::print(&[finding.with_remedy(
            "use a kernel with WireGuard, or accept plain traffic with \
             `swarmctl cluster update --encrypt-networks=false`",
        )]);
    }
    Ok(())
}

/// Returns the port of encrypted networks: the one after the port of VXLAN.
pub(super) fn wireguard_port(cluster: &Cluster) -> u32 {
    let vxlan_port = match cluster.vxlanudp_port {
        0 => defaults::DATA_PATH_PORT,
        configured => configured,
    };
    vxlan_port + 1
}

pub(super) async fn join(mut client: Client, flags: JoinCluster) -> Result<(), Error> {
    let (addresses, availability) = flags.node.split();
    let request = JoinClusterRequest {
        addresses,
        availability,
        managers: flags.managers,
        token: flags.token,
    };
    let answer = LocalNodeClient::new(client.channel.clone())
        .join_cluster(request)
        .await
        .map_err(failed)?
        .into_inner();
    let role = if answer.role() == NodeRole::Manager { "manager" } else { "worker" };
    text::print_line(format!("This node ({}) joined the cluster as a {role}.", answer.node_id))?;

    if answer.role() == NodeRole::Manager {
        absent_managers::warn(&mut client, &answer.node_id).await;
    }
    Ok(())
}

pub(super) async fn leave(client: Client, force: bool) -> Result<(), Error> {
    LocalNodeClient::new(client.channel)
        .leave_cluster(LeaveClusterRequest { force })
        .await
        .map_err(failed)?;
    text::print_line("This node left the cluster.")
}

/// Tells this node another address of a manager, for when the addresses that it knows no longer answer. A daemon
/// that lacks the call takes such an address only at its start.
pub(super) async fn reconnect(client: Client, address: String) -> Result<(), Error> {
    let request = AddManagerAddressRequest { address: address.clone() };
    match LocalNodeClient::new(client.channel).add_manager_address(request).await {
        Ok(_) => text::print_line(format!("This node now also uses the manager at {address}.")),
        Err(status) if status.code() == Code::Unimplemented => Err(Error::Failed(format!(
            "this swarmd cannot accept a new manager address while it runs: restart it with \
             --join-addr {address}"
        ))),
        Err(status) => Err(status.into()),
    }
}
