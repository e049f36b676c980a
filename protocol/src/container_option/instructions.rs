//! The options with which `swarmctl up` makes a service behave as it would under Compose. The
//! scheduler and the node follow them; the engine does not know them. The module also derives the
//! name of a volume from the path that the volume holds.

use super::{
    encoding::EncodedOptions,
    table::{
        FILL_VOLUME, IPC_OF, KEEP_IMAGE_VOLUMES, NETWORK_OF, ON, OWN_NAMES, PID_OF, PORT_ADDRESS,
        SHARE_VOLUMES, UNPACK,
    },
};
use crate::{
    cluster_image,
    wire::{ContainerSpec, PortConfig, Task, TaskSpec},
};

/// The maximum size of all packed secrets of a task after unpacking. The files are in memory.
pub const UNPACKED_BYTES_MAX: u64 = 16 << 20;

/// What each entry of a packed secret counts towards [`UNPACKED_BYTES_MAX`] beside its data.
pub const UNPACKED_ENTRY_BYTES: u64 = 4 << 10;

/// The published port in a spec that lets the engine choose one.
const ANY_PORT: u32 = 0;

/// A namespace of the kernel that containers can share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Namespace {
    Network,
    Ipc,
    Pid,
}

impl Namespace {
    pub const ALL: [Self; 3] = [Self::Network, Self::Ipc, Self::Pid];

    /// Returns the key of a service in compose files.
    pub fn compose_key(self) -> &'static str {
        match self {
            Self::Network => "network_mode",
            Self::Ipc => "ipc",
            Self::Pid => "pid",
        }
    }

    /// Returns what messages call the namespace.
    pub fn noun(self) -> &'static str {
        match self {
            Self::Network => "network",
            Self::Ipc => "IPC namespace",
            Self::Pid => "PID namespace",
        }
    }

    fn option(self) -> &'static str {
        match self {
            Self::Network => NETWORK_OF,
            Self::Ipc => IPC_OF,
            Self::Pid => PID_OF,
        }
    }
}

/// An instruction to add to a container.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Instruction<'a> {
    /// A volume gets its content from an image of the cluster.
    FillVolume { volume: &'a str, image: &'a str },
    /// The volumes that the image declares outlast the task.
    KeepImageVolumes,
    /// The container has a namespace of the container of another service on its node.
    Share { namespace: Namespace, service: &'a str },
    /// In the container, the names of its service resolve to the container itself.
    OwnNames,
    /// A port in host mode listens only on one IP address of its node.
    PortAddress { port: &'a PortConfig, address: &'a str },
    /// All replicas run at the main copies of their volumes, and new volumes begin beside the
    /// others of the stack.
    ShareVolumes { stack: &'a str },
    /// The secret with this target is a packed file or folder.
    Unpack { target: &'a str },
}

/// The instructions that a container has.
#[derive(Clone, Copy, Debug, Default)]
pub struct Instructions<'a>(EncodedOptions<'a>);

/// Where a volume gets its first content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolumeFill<'a> {
    /// The name of the volume.
    pub volume: &'a str,
    /// The image of the cluster that has the content.
    pub image: &'a str,
}

/// An address to which a port in host mode is limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PortAddress<'a> {
    /// The port as messages name it, such as `8080:80/tcp`.
    pub port: &'a str,
    /// The IP address as the user has written it.
    pub address: &'a str,
}

impl PortAddress<'_> {
    /// Whether the address is for this port of a spec.
    pub fn is_for(&self, port: &PortConfig) -> bool {
        self.port == port.address_key()
    }
}

impl<'a> Instructions<'a> {
    /// Returns the volumes that get their first content from an image.
    pub fn volume_fills(self) -> impl Iterator<Item = VolumeFill<'a>> {
        self.0.pairs(FILL_VOLUME).map(|(volume, image)| VolumeFill { volume, image })
    }

    /// Returns where this volume gets its first content.
    pub fn fill_of(self, volume: &str) -> Option<VolumeFill<'a>> {
        self.volume_fills().find(|fill| fill.volume == volume)
    }

    /// Whether the volumes that the image declares outlast the task.
    pub fn keeps_image_volumes(self) -> bool {
        self.0.contains(KEEP_IMAGE_VOLUMES)
    }

    /// Returns the name of the service whose container shares its network with this one.
    pub fn network_owner(self) -> Option<&'a str> {
        self.0.values(NETWORK_OF).next()
    }

    /// Returns the namespaces that the container gets from the service of [`Self::namespace_owner`].
    pub fn shared_namespaces(self) -> impl Iterator<Item = Namespace> + use<'a> {
        Namespace::ALL.into_iter().filter(move |namespace| self.0.contains(namespace.option()))
    }

    /// Returns the name of the service whose container shares any namespace with this one. There is at most one.
    pub fn namespace_owner(self) -> Option<&'a str> {
        self.0.values(self.shared_namespaces().next()?.option()).next()
    }

    /// Whether, in the container, the names of its service resolve to the container itself.
    pub fn has_own_names(self) -> bool {
        self.0.contains(OWN_NAMES)
    }

    /// Returns the addresses to which ports are limited. A port can have several.
    pub fn port_addresses(self) -> impl Iterator<Item = PortAddress<'a>> {
        self.0.pairs(PORT_ADDRESS).map(|(port, address)| PortAddress { port, address })
    }

    /// Returns the first address on which a port of a spec or of a running task listens; `None` if
    /// the port listens on all addresses.
    pub fn address_of(self, port: &PortConfig) -> Option<&'a str> {
        // If the spec leaves the published port to the engine, the address is stored under `ANY_PORT`,
        // but a running task reports the port that the engine has chosen. So both forms are looked up.
        let before_choice = PortConfig { published_port: ANY_PORT, ..port.clone() };

        let mut limits = self.port_addresses();
        let limit = limits.find(|limit| limit.is_for(port) || limit.is_for(&before_choice))?;
        Some(limit.address)
    }

    /// Returns the name of the service's stack if all replicas must share their volumes, and so run on
    /// the node that has the data; `None` without that instruction.
    pub fn volume_sharing_stack(self) -> Option<&'a str> {
        self.0.values(SHARE_VOLUMES).next()
    }

    /// Whether the secret with this target is a packed file or folder.
    pub fn is_packed(self, target: &str) -> bool {
        self.0.values(UNPACK).any(|packed| packed == target)
    }
}

impl ContainerSpec {
    /// Returns the options that the scheduler and the node follow.
    pub fn instructions(&self) -> Instructions<'_> {
        Instructions(EncodedOptions(&self.options))
    }

    /// Checks an instruction and stores it as an option.
    pub fn add_instruction(&mut self, instruction: Instruction<'_>) -> Result<(), String> {
        match instruction {
            Instruction::FillVolume { volume, image } => {
                self.add_option(FILL_VOLUME, &format!("{volume}={image}"))
            }
            Instruction::KeepImageVolumes => self.add_option(KEEP_IMAGE_VOLUMES, ON),
            Instruction::Share { namespace, service } => {
                self.add_option(namespace.option(), service)
            }
            Instruction::OwnNames => self.add_option(OWN_NAMES, ON),
            Instruction::PortAddress { port, address } => {
                self.add_option(PORT_ADDRESS, &format!("{}={address}", port.address_key()))
            }
            Instruction::ShareVolumes { stack } => self.add_option(SHARE_VOLUMES, stack),
            Instruction::Unpack { target } => self.add_option(UNPACK, target),
        }
    }

    /// Removes the instruction that gives a volume its first content, and keeps those of other volumes.
    pub fn remove_volume_fill(&mut self, volume: &str) {
        let start = format!("{FILL_VOLUME}={volume}=");
        self.options.retain(|item| !item.starts_with(&start));
    }

    /// Returns the images of the cluster that the container runs, mounts or fills its volumes from.
    pub fn cluster_images(&self) -> impl Iterator<Item = &str> {
        let of_volumes = self.instructions().volume_fills().map(|fill| fill.image);
        let mounted = self.image_mounts().map(|mount| mount.image);
        let images = of_volumes.chain(mounted).chain([self.image.as_str()]);
        images.filter(|image| cluster_image::reference(image).is_some())
    }

    /// Returns the address on which a port listens, for people; `*` for all.
    pub fn port_address(&self, port: &PortConfig) -> &str {
        self.instructions().address_of(port).unwrap_or("*")
    }
}

impl TaskSpec {
    /// Returns the instructions of the container. A task without a container has none.
    pub fn instructions(&self) -> Instructions<'_> {
        self.container().map(ContainerSpec::instructions).unwrap_or_default()
    }
}

impl Task {
    /// Returns the instructions of the container. A task without a container has none.
    pub fn instructions(&self) -> Instructions<'_> {
        self.container().map(ContainerSpec::instructions).unwrap_or_default()
    }
}

impl PortConfig {
    /// Returns the name of this port in the option `port-address`, such as `8080:80/tcp`.
    pub fn address_key(&self) -> String {
        let protocol = self.protocol().as_str_name().to_lowercase();
        format!("{}:{}/{protocol}", self.published_port, self.target_port)
    }
}

/// Returns the name of the volume that holds `path` for `owner`, a service or a stack. For `db` and
/// `/var/lib`, the name is `db_var-lib-` and a checksum. The checksum tells apart paths such as
/// `/var/lib` and `/var-lib`.
pub fn volume_name(owner: &str, path: &str) -> String {
    let path = path.trim_matches('/');
    let readable = path.replace(|character: char| !character.is_ascii_alphanumeric(), "-");
    let checksum = crc32c::crc32c(format!("{owner}/{path}").as_bytes());

    format!("{owner}_{readable:.100}-{checksum:08x}")
}
