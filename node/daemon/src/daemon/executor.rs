//! Puts the executors of a node together with its volumes and its watchers.

use std::{path::PathBuf, rc::Rc};

use actors_agent::agent::traits::{NodeFacilities, ProxyChannels};
use actors_runtime::supervision::Tree;
use network::NodeNetwork;
use node_containers::DockerExecutor;
use node_executor::{
    ClusterVolumes, KeptLogs, NodeExecutor, NodeVolumes, ProcessExecutor, WatchedFolders, docker,
};
use node_restic::Programs;
use protocol::swarm::TightDisk;
use tokio::sync::watch;

/// What a node stores beside its tasks.
pub(super) struct StorageParts {
    pub(super) cluster: ClusterVolumes,
    pub(super) backups: BackupFolders,
    pub(super) logs: KeptLogs,
    pub(super) state_folder: PathBuf,
    /// Gets the figures of the disks that have little space left.
    pub(super) tight_disks: watch::Sender<Vec<TightDisk>>,
}

pub(super) struct BackupFolders {
    pub(super) mirrors: PathBuf,
    pub(super) restic: PathBuf,
}

/// Builds the executor of the node's tasks, and the agent's handles on the proxies, the networks
/// and the volumes.
pub(super) fn node_executor(
    tree: &Tree,
    kind: node_executor::ExecutorKind,
    processes: node_executor::Config,
    containers: docker::Config,
    storage: StorageParts,
    network: NodeNetwork,
    proxy: ProxyChannels,
) -> (NodeExecutor, NodeFacilities) {
    let ingress = processes.ingress.as_ref().map(|ingress| (ingress.routes(), ingress.callers()));
    let volume_folder = processes.volume_folder.clone();
    let processes = ProcessExecutor::new(processes);
    let containers = DockerExecutor::with_network(containers, Some(network.clone()));
    containers.supervise(tree);
    let engine = containers.obstacle();

    let StorageParts { cluster, backups, logs, state_folder, tight_disks } = storage;
    let folders = WatchedFolders {
        state: state_folder,
        engine: containers.folders(),
        volumes: volume_folder,
    };
    let disks = node_executor::watch_disks(tree, folders, tight_disks);
    logs.supervise(tree);
    let volumes = NodeVolumes::new(kind, cluster, &processes, &containers, backups.mirrors);
    let volumes = Rc::new(volumes.with_restic(Programs::new(&backups.restic)));
    volumes.supervise(tree);

    let facilities = NodeFacilities {
        ingress,
        proxy,
        networks: Some(network.channels()),
        storage: Some(volumes.clone()),
        vitals: None,
        logs: Some(Rc::new(logs)),
    };

    let executor = NodeExecutor::new(kind, processes, containers)
        .with_volumes(volumes)
        .with_conditions(disks)
        .with_conditions(node_executor::watch_memory(tree))
        .with_conditions(network.watch_isolation(tree))
        .with_network(network, engine);
    (executor, facilities)
}
