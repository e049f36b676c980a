//! The thread of the agent, which runs the tasks of this node, and of the certificate renewer.
//! The proxy for published ports and the container network have another one, so that they delay no task.

use std::{
    future::ready,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener},
    path::{Path, PathBuf},
    rc::Rc,
};

use actors_agent::agent::{
    self,
    traits::{NodeFacilities, ProxyChannels},
};
use actors_manager::tree;
use actors_runtime::supervision::{Address, Tree};
use actors_sessions::dispatcher::LocalSelector;
use anyhow::{Context, Result};
use bytes::Bytes;
use network::{AddressSources, NodeNetwork};
use nix::{
    sys::statfs::{TMPFS_MAGIC, statfs},
    unistd::geteuid,
};
use node_api::{
    metrics::{VITALS_SAMPLE_INTERVAL, VitalsMeter},
    service::dial_for_images,
};
use node_docker_api::NodeState;
use node_executor::{ClusterVolumes, KeptLogs, docker, raise_open_files};
use node_images::ImageSources;
use node_ingress as ingress;
use node_ingress::Ingress;
use node_os::{background::supervise, thread::ActorThread};
use node_shim::Ulimit;
use node_transport::remote::PersistentRemotes;
use node_transport::{
    identity::{NodeUpdated, Renew, Renewer, RenewerDependencies, UpdateRoots},
    remote::{DedicatedThread, NodeUpdateHandler, Removal, SelectorConfig, WeightedSelector},
};
use protocol::random::os_random;
use protocol::{
    id::NodeId,
    wire::{NodeRole, issuance_status::State},
};
use rand::RngExt;
use tokio::{
    net::lookup_host,
    sync::{mpsc, watch},
};

use super::{
    NodeContext,
    executor::{BackupFolders, StorageParts, node_executor},
    on_lost,
    removal::{Rejected, mark},
};
use crate::{
    configuration::Configuration,
    state_directory::{
        CLUSTER_VOLUMES, CONTAINERS, KEPT_LOGS, LOCAL_VOLUMES, MIRRORS, NETWORK, RESTIC, SOCKETS,
        TASKS, WORKER,
    },
    task_database::SledDatabase,
};

/// The actors of the agent's thread that the daemon talks to.
pub(super) struct AgentHandles {
    pub(super) renewer: Address<Renewer>,
    pub(super) agent: agent::AgentHandle,
}

pub(super) async fn start_agent(
    node: &NodeContext,
    node_id: NodeId,
    renewal: RenewerDependencies,
) -> Result<(Vec<ActorThread>, AgentHandles)> {
    let NodeContext { context, configuration, state, dispatcher_handle, credentials, .. } = node;
    let worker = state.folder(WORKER)?;
    let plugins = configuration.csi_plugin.clone();
    let csi_folder = volume_folder(node, CLUSTER_VOLUMES)?;
    let open_files = raise_open_files().context("cannot raise the open file limit")?;
    let payload_folder = payload_folder(&node_id);
    let (proxy_thread, (ingress, network)) = start_ingress(node, &node_id, open_files.hard).await?;
    let processes = process_config(node, &payload_folder, open_files, ingress)?;
    let containers = container_config(node, &node_id, payload_folder)?;
    let meter = vitals_meter(node);
    let backups = backup_folders(node)?;
    let logs = kept_logs(node);
    let tight_disks = meter.tight_disks.clone();
    let kind = configuration.executor;
    let proxy = node.sources.proxy.clone();
    let database = SledDatabase::open(&worker)?;

    let heartbeat_thread =
        DedicatedThread::start("heartbeats").context("cannot start heartbeat thread")?;
    let tls = credentials.client_config()?;
    let local = LocalSelector::new(node_id.clone(), dispatcher_handle.clone());
    let tls_info = credentials.tls_info();
    let (remotes, removal) = (node.remotes.clone(), node.removal.clone());
    let (last_words, folder) = (context.fatal_errors.clone(), state.path().to_owned());
    let (environment, registry) = (context.environment.clone(), context.registry.clone());
    let (agent_lost, is_registered) = (on_lost(context), node.links.is_registered.clone());
    let needs_new_private_key = node.needs_new_private_key.clone();

    let started = ActorThread::start("agent", async move || {
        let tree = Tree::root("agent", tree::AGENT, registry.clone(), agent_lost);
        let renewer = tree.child("renewer", Renewer::factory(renewal));
        let own = renewer.clone();
        supervise(&tree, "key-replacer", move || {
            replace_key(needs_new_private_key.clone(), own.clone())
        });
        keep_writing(&tree, remotes.clone());

        let listener = RenewerNotifier {
            renewer: renewer.clone(),
            node_id: node_id.clone(),
            state: folder.clone(),
            removal: removal.clone(),
            fatal_errors: last_words,
            is_registered,
        };
        let cluster = ClusterVolumes::new(csi_folder, &plugins, node_id.to_string());
        let config = SelectorConfig {
            own: node_id,
            local: Some(local),
            tls,
            heartbeat_thread,
            remotes,
            removal,
            environment: environment.clone(),
            listener: Rc::new(listener),
        };

        let storage = StorageParts { cluster, backups, logs, state_folder: folder, tight_disks };
        let (executor, facilities) =
            node_executor(&tree, kind, processes, containers, storage, network, proxy);
        let dependencies = agent::AgentDependencies {
            managers: Rc::new(WeightedSelector::new(config)),
            executor: Rc::new(executor),
            facilities: NodeFacilities { vitals: Some(keep_sampling(&tree, meter)), ..facilities },
            database: Rc::new(database),
            tls_info,
        };
        let agent = agent::start(&tree, registry, dependencies, environment);
        (tree, AgentHandles { renewer, agent })
    });
    let (thread, handles) = started.await.context("cannot start agent thread")?;
    Ok((vec![proxy_thread, thread], handles))
}

fn keep_writing(tree: &Tree, remotes: PersistentRemotes) {
    supervise(tree, "remotes-writer", move || remotes.clone().repeat_failed_writes());
}

fn vitals_meter(node: &NodeContext) -> VitalsMeter {
    let group = node.dispatcher_handle.raft_group().clone();
    let state_directory = node.state.path().to_owned();

    VitalsMeter::new(node.sources.clone(), group, node.links.audit.clone(), state_directory)
}

/// Lets a meter record its counters, so that it can tell recent events from old ones.
fn keep_sampling(tree: &Tree, meter: VitalsMeter) -> Rc<VitalsMeter> {
    let meter = Rc::new(meter);

    let sampled = meter.clone();
    supervise(tree, "vitals-sampler", move || {
        let meter = sampled.clone();
        async move {
            loop {
                meter.sample();
                tokio::time::sleep(VITALS_SAMPLE_INTERVAL).await;
            }
        }
    });
    meter
}

/// Has the certificate renewed, and with it the private key, whenever that is wanted.
async fn replace_key(wanted: watch::Sender<bool>, renewer: Address<Renewer>) {
    while wanted.subscribe().wait_for(|is_so| *is_so).await.is_ok() {
        wanted.send_replace(false);
        renewer.send(Renew).await.ok();
    }
}

fn volume_folder(node: &NodeContext, name: &str) -> Result<PathBuf> {
    node.state.folder(name)?.canonicalize().context("cannot open volume directory")
}

fn backup_folders(node: &NodeContext) -> Result<BackupFolders> {
    let mirrors = volume_folder(node, MIRRORS)?;
    Ok(BackupFolders { mirrors, restic: node.state.path().join(RESTIC) })
}

fn kept_logs(node: &NodeContext) -> KeptLogs {
    KeptLogs::new(node.state.path().join(KEPT_LOGS), node.context.environment.clock.clone())
}

fn process_config(
    node: &NodeContext,
    payload_folder: &Path,
    open_files: Ulimit,
    ingress: Ingress,
) -> Result<node_executor::Config> {
    let NodeContext { configuration, state, .. } = node;
    let tasks = state.folder(TASKS)?.canonicalize().context("cannot open task directory")?;
    Ok(node_executor::Config {
        payload_folder: payload_folder.with_added_extension("processes"),
        hostname: configuration.hostname.clone(),
        generic_resources: configuration.generic_node_resources.clone().unwrap_or_default().0,
        open_files: Some(open_files),
        ingress: Some(ingress),
        advertised_ip: ip_of(&configuration.advertised(configuration.listen_remote_api))
            .filter(|ip| !ip.is_unspecified()),
        volume_folder: volume_folder(node, LOCAL_VOLUMES)?,
        ..node_executor::Config::new(tasks)
    })
}

fn container_config(
    node: &NodeContext,
    node_id: &NodeId,
    payload_folder: PathBuf,
) -> Result<docker::Config> {
    Ok(docker::Config {
        engine: node.configuration.engine_addr.clone(),
        node_id: node_id.to_string(),
        hostname: node.configuration.hostname.clone(),
        record_folder: node.state.folder(CONTAINERS)?,
        payload_folder,
        socket_folder: Some(node.state.folder(SOCKETS)?.canonicalize()?),
        gateway_subnet: node.configuration.gateway_subnet,
        api: node.links.executor.clone(),
        images: image_sources(node)?,
        keeps_images: node.configuration.keep_images,
    })
}

/// Returns the managers from which the node fetches the cluster's images: first the manager in this process,
/// if any, and then the remote managers. Each node begins at a random remote manager, which spreads the load.
fn image_sources(node: &NodeContext) -> Result<ImageSources> {
    let state = node.links.node_state.subscribe();
    let remotes = node.remotes.clone();
    let tls = node.credentials.client_config()?;
    let offset = os_random().random_range(0..=usize::MAX);

    Ok(ImageSources::new(move || {
        let mut managers = Vec::from_iter(
            remotes.addresses().into_iter().map(|address| dial_for_images(address, tls.clone())),
        );
        let first = offset % managers.len().max(1);
        managers.rotate_left(first);

        if let NodeState::Member(member) = &*state.borrow()
            && member.is_manager
        {
            managers.insert(0, Box::pin(ready(Ok(member.calls.clone()))));
        }
        managers
    }))
}

async fn start_ingress(
    node: &NodeContext,
    node_id: &NodeId,
    open_files_max: u64,
) -> Result<(ActorThread, (Ingress, NodeNetwork))> {
    let NodeContext { context, configuration, state, sources, .. } = node;
    let folder = state.folder(NETWORK)?.canonicalize().context("cannot open network directory")?;
    let (cluster_id, node_id) = (sources.cluster_id.to_string(), node_id.to_string());
    let publish_address = match configuration.ingress_addr.map(|ip| ip.to_canonical()) {
        Some(IpAddr::V4(ip)) => Some(ip).filter(|ip| !ip.is_unspecified()),
        // Containers have no ports on IPv6 addresses. That is no reason to open them on all others.
        Some(IpAddr::V6(ip)) => (!ip.is_unspecified()).then_some(Ipv4Addr::LOCALHOST),
        None => None,
    };
    let address_sources = Box::new(address_sources(node));

    let ip = configuration.ingress_addr.unwrap_or(configuration.listen_remote_api.ip());
    let config =
        ingress::Config { ip, relay_port: configuration.ingress_relay_port, open_files_max };
    let (registry, lost, worker) =
        (context.registry.clone(), on_lost(context), state.folder(WORKER)?);
    let http = ingress::HttpProxyConfig {
        folder: worker.clone(),
        access_log: state.path().join("http-access.log"),
        channels: ProxyChannels { table: Default::default(), ..sources.proxy.clone() },
    };
    let received = sources.proxy.clone();

    let network_metrics = sources.network.clone();
    let started = ActorThread::start("ingress", async move || {
        let tree = Tree::root("ingress", tree::AGENT, registry, lost);
        let ingress = Ingress::start(&tree, config);
        ingress.keep_callers(&tree, worker);
        let http_table = http.channels.table.clone();
        ingress.keep_http_proxy(&tree, http);
        ingress.answer_dns_challenges(&tree, received.clone());
        let (program, closed_ports) = ("/proc/self/exe".into(), ingress.closed_ports());
        let config = network::Config {
            cluster_id,
            node_id,
            folder,
            program,
            publish_address,
            address_sources,
            closed_ports,
        };
        let network = NodeNetwork::start(&tree, config);
        network_metrics.store(Some(network.channels().report.into()));

        let excluded = network.excluded_tasks();
        supervise(&tree, "withdrawn-tasks", move || {
            ingress::exclude_withdrawn_tasks(
                excluded.clone(),
                received.table.clone(),
                http_table.clone(),
            )
        });
        (tree, (ingress, network))
    });
    started.await.context("cannot start ingress thread")
}

/// Returns the function that tells what the data path address depends on now.
pub(super) fn address_sources(node: &NodeContext) -> impl Fn() -> AddressSources + use<> {
    let configured = configured_sources(&node.configuration);
    let remotes = node.remotes.clone();

    move || {
        let mut managers = Vec::from_iter(remotes.addresses().iter().filter_map(|it| ip_of(it)));
        managers.sort();
        AddressSources { managers, ..configured.clone() }
    }
}

/// Returns the data path address that this node will have after it has joined through a manager.
pub(crate) async fn data_path_after_join(configuration: &Configuration, manager: &str) -> Ipv4Addr {
    // The join itself reports a name that cannot be resolved.
    let resolved = lookup_host(manager).await.into_iter().flatten();
    let managers = resolved.map(|address| address.ip()).collect();

    AddressSources { managers, ..configured_sources(configuration) }.address()
}

/// Returns what the data path address depends on, apart from the managers.
fn configured_sources(configuration: &Configuration) -> AddressSources {
    let listens = configuration.listen_remote_api;
    let advertised_ip = ip_of(&configuration.advertised(listens));
    let advertised = match advertised_ip {
        Some(IpAddr::V4(ip)) => Some(ip),
        Some(IpAddr::V6(_)) | None => None,
    };

    let mut own = Vec::from_iter(advertised_ip);
    own.push(listens.ip());
    own.dedup();

    AddressSources { fixed: configuration.data_path_addr, advertised, own, managers: Vec::new() }
}

/// Returns the IP of an address with a port. Host names are not resolved.
pub(super) fn ip_of(address: &str) -> Option<IpAddr> {
    address.parse::<SocketAddr>().ok().map(|address| address.ip())
}

/// Checks `--ingress-addr` and `--data-path-addr` at the start, because a mistake would otherwise
/// show much later. Only the ingress address is tested by binding it: behind NAT, the data path
/// address is not on this machine.
pub(crate) fn check_local_addresses(configuration: &Configuration) -> Result<()> {
    if let Some(ip) = configuration.ingress_addr {
        let bound = TcpListener::bind((ip, 0));
        bound.with_context(|| format!("--ingress-addr {ip} is not an address of this machine"))?;
    }

    let is_specific =
        configuration.data_path_addr.is_none_or(protocol::overlay::is_data_path_address);
    anyhow::ensure!(is_specific, "--data-path-addr needs one address of this machine");
    Ok(())
}

/// Returns the folder for the secrets and configs of this node's containers, on a file system that
/// exists only in memory. That for processes is beside it, because their users must pass through.
/// An executor creates its folder when a task needs it.
fn payload_folder(node_id: &NodeId) -> PathBuf {
    memory_folder().join(format!("swarmd-{node_id}"))
}

/// Returns the folder in memory below which the nodes of this user keep secrets and configs.
pub fn memory_folder() -> PathBuf {
    let user = geteuid();
    let usual: PathBuf =
        if user.is_root() { "/run".into() } else { format!("/run/user/{user}").into() };
    let is_in_memory =
        |folder: &PathBuf| statfs(folder).is_ok_and(|found| found.filesystem_type() == TMPFS_MAGIC);
    // If this daemon runs in a container itself, `/run` is often on a disk.
    Some(usual).filter(is_in_memory).unwrap_or_else(|| "/dev/shm".into())
}

/// Passes updates of the node's role, certificate and roots to the renewer. Stops the daemon when
/// the cluster rejects this node.
struct RenewerNotifier {
    renewer: Address<Renewer>,
    node_id: NodeId,
    state: PathBuf,
    removal: Removal,
    fatal_errors: mpsc::Sender<anyhow::Error>,
    is_registered: watch::Sender<bool>,
}

impl NodeUpdateHandler for RenewerNotifier {
    fn on_node_changed(&self, role: NodeRole, certificate: State) {
        self.is_registered.send_replace(true);
        // A full mailbox already contains such an update.
        self.renewer.try_send(NodeUpdated { role, rotates: certificate == State::Rotate }).ok();
    }

    fn on_root_changed(&self, pem: Bytes) {
        self.renewer.try_send(UpdateRoots { root_pem: pem }).ok();
    }

    fn on_removed(&self) {
        // Without the marker file, a manager reports the removal again after the next start.
        if let Err(error) = mark(&self.state, &self.node_id) {
            tracing::warn!(%error, "removal of the node was not written to the state directory");
        }

        // A node of which the cluster has no record counts as removed (`is_known`) only if it has
        // the flags to join again. `Forgotten` makes it join.
        let rejected = if self.removal.is_forgotten() && self.removal.is_known() {
            Rejected::Forgotten
        } else {
            Rejected::Removed(self.node_id.to_string())
        };
        self.fatal_errors.try_send(rejected.into()).ok();
    }

    fn on_duplicate(&self, error: String) {
        self.fatal_errors.try_send(Rejected::Duplicate(error).into()).ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_path_address_is_one_address_of_this_machine() {
        #[derive(clap::Parser)]
        struct Flags {
            #[command(flatten)]
            configuration: Configuration,
        }
        let check = |address| {
            let flags: Flags = clap::Parser::parse_from(["swarmd", "--data-path-addr", address]);
            check_local_addresses(&flags.configuration).map_err(|error| error.to_string())
        };

        assert_eq!(check("127.0.0.1"), Ok(()));
        assert_eq!(check("203.0.113.7"), Ok(()), "it may be the address of a NAT");
        for address in ["0.0.0.0", "224.0.0.1", "255.255.255.255"] {
            let error = check(address).unwrap_err();
            assert_eq!(error, "--data-path-addr needs one address of this machine");
        }
    }

    #[test]
    fn only_ip_addresses_count_for_the_data_path() {
        assert_eq!(ip_of("10.0.0.1:4242"), Some([10, 0, 0, 1].into()));
        assert_eq!(["manager:4242", "10.0.0.1", ""].map(ip_of), [None; 3]);
    }

    #[test]
    fn secrets_are_only_in_memory() {
        let folder = payload_folder(&"n1".into());
        assert!(folder.ends_with("swarmd-n1"));
        let parent = folder.parent().unwrap();
        assert_eq!(statfs(parent).unwrap().filesystem_type(), TMPFS_MAGIC);
    }
}
