//! What the nodes of a machine share: a lock, the last applied state, and the list of the nodes.
//! All of it is in `/run`, and ends with the kernel objects that it describes. The files also hold
//! the machine's WireGuard key and the DNS settings of its containers.

use std::{
    borrow::Cow,
    collections::BTreeMap,
    fs::{self, DirBuilder, File, TryLockError},
    io::{self, Write},
    net::Ipv4Addr,
    os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, symlink},
    path::{Path, PathBuf},
    thread::sleep,
    time::Duration,
};

use prost::Message;
use protocol::random::os_random;
use protocol::{
    overlay::TunnelKey,
    swarm::{NetworkUpdate, OverlayPort},
};
use rand::RngExt;

use crate::{
    kernel::{Describe, ignore_absent, namespace, router::RouterRecord},
    logic::{
        passages::{GatewayBridge, Passages},
        withdrawal::withdraw,
    },
};

const FOLDERS: &str = "/run/swarmd-network";
const NAMESPACES: &str = "/run/netns";
const KEYS: &str = "/run/swarmd-keys";
const CLIENTS: &str = "clients";
const STATE: &str = "state";
const NODES: &str = "nodes";

/// How often and how long a node waits for another one that holds the lock.
const LOCK_ATTEMPTS_MAX: u32 = 10_000;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(2);

/// What was last applied to the machine. The resolver reads it too, also one of another release.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct MachineState {
    #[prost(string, tag = "1")]
    pub(crate) cluster_id: String,
    /// The node that has received `networks`.
    #[prost(string, tag = "2")]
    pub(crate) node_id: String,
    #[prost(message, required, tag = "3")]
    pub(crate) networks: NetworkUpdate,
    #[prost(btree_map = "fixed32, uint32", tag = "4")]
    pub(crate) peer_numbers: BTreeMap<u32, u32>,
    /// The routers that are complete, by the ID of their network.
    #[prost(btree_map = "string, message", tag = "5")]
    pub(crate) routers: BTreeMap<String, RouterRecord>,
    /// The ports that are not published because another program holds them.
    #[prost(message, repeated, tag = "6")]
    pub(crate) taken_ports: Vec<OverlayPort>,
    /// The only address with published ports, or 0.
    #[prost(fixed32, tag = "7")]
    pub(crate) publish_address: u32,
    /// The generation of the host's nftables when our table was complete, or 0.
    #[prost(uint32, tag = "8")]
    pub(crate) host_generation: u32,
    /// The networks whose routers have been complete. Only they have rules on the host.
    #[prost(string, repeated, tag = "9")]
    pub(crate) guarded: Vec<String>,
    /// The published ports on which another program has begun to listen.
    #[prost(message, repeated, tag = "10")]
    pub(crate) shadowed_ports: Vec<OverlayPort>,
    /// The published ports that answer on IPv6 too.
    #[prost(message, repeated, tag = "11")]
    pub(crate) ipv6_ports: Vec<OverlayPort>,
    /// The dead, unhealthy and unreachable tasks, each with the ID of the node that has found it so.
    #[prost(btree_map = "string, string", tag = "16")]
    pub(crate) withdrawn_tasks: BTreeMap<String, String>,
    /// `None` in a file that release 0.6 has written.
    #[prost(message, optional, tag = "17")]
    pub(crate) passages: Option<Passages>,
}

impl MachineState {
    /// Returns the networks as pools and names must show them. `networks` stays as the leader has sent it, so that a
    /// withdrawal can end without a leader.
    pub(crate) fn without_withdrawn(&self) -> Cow<'_, NetworkUpdate> {
        let mut networks = Cow::Borrowed(&self.networks);
        for task_id in self.withdrawn_tasks.keys() {
            if self
                .networks
                .networks
                .values()
                .any(|overlay| overlay.endpoints.contains_key(task_id))
            {
                withdraw(networks.to_mut(), task_id);
            }
        }
        networks
    }

    /// Returns the gateway bridge to which the routers are connected.
    pub(crate) fn bridge(&self) -> Option<GatewayBridge> {
        self.passages.as_ref()?.bridge
    }

    /// Clones everything but the networks, which are large and usually replaced.
    pub(crate) fn clone_without_networks(&self) -> Self {
        Self {
            cluster_id: self.cluster_id.clone(),
            node_id: self.node_id.clone(),
            networks: NetworkUpdate::default(),
            peer_numbers: self.peer_numbers.clone(),
            routers: self.routers.clone(),
            taken_ports: self.taken_ports.clone(),
            publish_address: self.publish_address,
            host_generation: self.host_generation,
            guarded: self.guarded.clone(),
            shadowed_ports: self.shadowed_ports.clone(),
            ipv6_ports: self.ipv6_ports.clone(),
            withdrawn_tasks: self.withdrawn_tasks.clone(),
            passages: self.passages.clone(),
        }
    }
}

/// The metadata that changes when a daemon replaces the state file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileVersion {
    inode: u64,
    modified_seconds: i64,
    modified_nanos: i64,
    bytes: u64,
}

impl FileVersion {
    /// Returns the present version of a file, if the file exists.
    pub(crate) fn of(path: &Path) -> Option<Self> {
        let file = fs::metadata(path).ok()?;
        Some(Self {
            inode: file.ino(),
            modified_seconds: file.mtime(),
            modified_nanos: file.mtime_nsec(),
            bytes: file.len(),
        })
    }
}

/// What only the node of a container knows about the names outside the cluster. The resolver reads it.
#[derive(Clone, PartialEq, Message)]
pub struct NameSources {
    /// The name servers in the settings of the engine.
    #[prost(string, repeated, tag = "1")]
    pub servers: Vec<String>,
    /// Whether the container is in a network whose names the engine has.
    #[prost(bool, tag = "2")]
    pub has_engine_names: bool,
    /// The ID of the container's process, or 0 before its start.
    #[prost(int32, tag = "3")]
    pub pid: i32,
}

/// Replaces a file atomically, because the resolver may read it at any moment.
fn replace(path: &Path, content: &impl Message) -> io::Result<()> {
    let new = path.with_added_extension("new");
    let saved = fs::write(&new, content.encode_to_vec()).and_then(|()| fs::rename(new, path));
    saved.describe(format_args!("cannot write {}", path.display()))
}

/// Reads the key in a file of [`KEYS`], and first writes a random key if the file is new.
fn read_or_create_key(path: &Path) -> io::Result<TunnelKey> {
    DirBuilder::new().recursive(true).mode(0o700).create(KEYS)?;
    let mut file = File::options().read(true).append(true).create(true).mode(0o600).open(path)?;

    // This needs no lock: if several nodes append a key, all read the first key.
    if file.metadata()?.len() == 0 {
        file.write_all(&os_random().random::<TunnelKey>())?;
    }

    let mut key = TunnelKey::default();
    file.read_exact_at(&mut key, 0)?;
    Ok(key)
}

/// Creates the file that marks a node as a user of the machine's routers, with the present release
/// as its content. An existing marker stays: releases before 0.3.0 left it empty, and a node with
/// an empty marker keeps the tunnel address that those releases chose.
fn create_marker(marker: &Path) -> io::Result<()> {
    if let Some(folder) = marker.parent() {
        fs::create_dir_all(folder)?;
    }
    if !marker.exists() {
        fs::write(marker, env!("CARGO_PKG_VERSION"))?;
    }
    Ok(())
}

/// The files of one machine. Each network namespace counts as a machine.
#[derive(Clone, Debug)]
pub(crate) struct Machine {
    number: u64,
}

impl Machine {
    /// Returns the machine of the calling thread. Without `/proc`, there is only one.
    pub(crate) fn current() -> Self {
        Self { number: fs::metadata(namespace::OWN).map_or(0, |namespace| namespace.ino()) }
    }

    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    pub(crate) fn folder(&self) -> PathBuf {
        Path::new(FOLDERS).join(self.number.to_string())
    }

    pub(crate) fn state_file(&self) -> PathBuf {
        self.folder().join(STATE)
    }

    /// The path of a router's namespace.
    pub(crate) fn namespace(&self, vxlan_id: u32) -> PathBuf {
        Path::new(NAMESPACES).join(format!("swarm-{}-{vxlan_id}", self.number))
    }

    /// The VXLAN IDs of all routers that have a path.
    pub(crate) fn namespaces(&self) -> Vec<u32> {
        let prefix = format!("swarm-{}-", self.number);
        let entries = fs::read_dir(NAMESPACES).into_iter().flatten().flatten();
        entries
            .filter_map(|it| it.file_name().to_str()?.strip_prefix(&prefix)?.parse().ok())
            .collect()
    }

    /// Excludes the other nodes of the machine until the returned file is closed.
    pub(crate) fn lock(&self) -> io::Result<File> {
        let folder = self.folder();
        let what = format!("cannot lock {}", folder.display());
        for _ in 0..LOCK_ATTEMPTS_MAX {
            let created = DirBuilder::new().recursive(true).mode(0o700).create(folder.join(NODES));
            // The holder of the lock may be removing the folder.
            let file = match created.and_then(|()| File::open(&folder)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                file => file.describe(&what)?,
            };
            match file.try_lock() {
                Ok(()) if file.metadata()?.nlink() > 0 && folder.join(NODES).exists() => {
                    return Ok(file);
                }
                Ok(()) | Err(TryLockError::WouldBlock) => sleep(LOCK_RETRY_DELAY),
                Err(TryLockError::Error(error)) => return Err(error).describe(what),
            }
        }
        Err(io::Error::other(format!("{what}: another swarmd on this machine does not release it")))
    }

    /// Opens the file whose lock guards the networks of an engine that nodes share.
    pub(crate) fn engine_lock(&self) -> Option<File> {
        File::open(self.folder().join(NODES)).ok()
    }

    /// Reads the state. Without a valid one, everything is compared with the kernel.
    pub(crate) fn load(&self) -> Option<MachineState> {
        MachineState::decode(&*fs::read(self.state_file()).ok()?).ok()
    }

    /// Replaces the state atomically.
    pub(crate) fn save(&self, state: &MachineState) -> io::Result<()> {
        replace(&self.state_file(), state)
    }

    /// Reads the DNS settings that a node has saved for the container with this address.
    pub(crate) fn name_sources(&self, client: Ipv4Addr) -> Option<NameSources> {
        let bytes = fs::read(self.folder().join(CLIENTS).join(client.to_string())).ok()?;
        NameSources::decode(bytes.as_slice()).ok()
    }

    /// Saves the DNS settings of a container for the resolver. Does nothing on a machine without
    /// routers, whose folder does not exist.
    pub(crate) fn set_name_sources(
        &self,
        client: Ipv4Addr,
        sources: &NameSources,
    ) -> io::Result<()> {
        let folder = self.folder().join(CLIENTS);
        fs::create_dir(&folder).ok();
        ignore_absent(replace(&folder.join(client.to_string()), sources))
    }

    /// Deletes the saved DNS settings of the containers that are no longer on the machine.
    pub(crate) fn retain_name_sources(&self, is_local: impl Fn(Ipv4Addr) -> bool) {
        let Ok(files) = fs::read_dir(self.folder().join(CLIENTS)) else { return };

        for file in files.flatten() {
            let Ok(client) = file.file_name().to_string_lossy().parse() else { continue };
            if !is_local(client) {
                fs::remove_file(file.path()).ok();
            }
        }
    }

    /// Returns the key for WireGuard. The first call after a boot creates it.
    pub(crate) fn private_key(&self) -> io::Result<TunnelKey> {
        let path = Path::new(KEYS).join(self.number.to_string());
        read_or_create_key(&path).describe(format_args!("cannot create {}", path.display()))
    }

    /// Lists a node for as long as `marker`, a file in its state directory, exists. The marker has
    /// the release with which the node first routed, and is empty for releases before 0.3.0.
    pub(crate) fn add_node(&self, node_id: &str, marker: &Path) -> io::Result<()> {
        if self.has_node(node_id) {
            return Ok(());
        }
        self.remove_node(node_id)?;

        let link = self.folder().join(NODES).join(node_id);
        let added = create_marker(marker).and_then(|()| symlink(marker, link));
        added.describe(format_args!("cannot write {}", marker.display()))
    }

    pub(crate) fn remove_node(&self, node_id: &str) -> io::Result<()> {
        ignore_absent(fs::remove_file(self.folder().join(NODES).join(node_id)))
    }

    pub(crate) fn has_node(&self, node_id: &str) -> bool {
        !node_id.is_empty() && self.folder().join(NODES).join(node_id).exists()
    }

    /// Returns the state directory's file of any listed node.
    pub(crate) fn any_node(&self) -> Option<PathBuf> {
        let mut links = fs::read_dir(self.folder().join(NODES)).ok()?.flatten();
        links.find_map(|link| link.path().canonicalize().ok())
    }

    /// Returns why a node of this cluster must leave the machine alone.
    pub(crate) fn foreign_use(&self, state: &MachineState, cluster_id: &str) -> Option<String> {
        let marker = self.any_node().filter(|_| !["", cluster_id].contains(&&*state.cluster_id))?;
        Some(format!(
            "a node of another cluster routes containers on this machine, see {}",
            marker.parent().unwrap_or(&marker).display()
        ))
    }

    /// Removes the folder, and the common one if no other machine uses it.
    pub(crate) fn remove(&self) -> io::Result<()> {
        ignore_absent(fs::remove_dir_all(self.folder()))?;
        fs::remove_dir(FOLDERS).ok();
        Ok(())
    }
}
