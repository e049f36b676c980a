//! The declaration of every option of containers.

use self::OptionKind::{Bytes, Device, List, Number, Pairs, Switch, Text, Word};

/// The flag with a device of the node, by its path or its CDI name.
pub const DEVICE: &str = "device";
/// The flag with the domain of the container.
pub const DOMAIN_NAME: &str = "domainname";
/// The flag whose only value, `none`, leaves the container with just a loopback interface.
pub const NETWORK: &str = "network";
/// The flag with a number of GPUs, or with `all` for those that are free.
pub const GPUS: &str = "gpus";

/// The instruction that limits a port in host mode to an address:
/// `PUBLISHED:TARGET/PROTOCOL=ADDRESS`.
pub const PORT_ADDRESS: &str = "port-address";
/// The instruction that gives a volume its first content: `VOLUME=IMAGE`.
pub const FILL_VOLUME: &str = "fill-volume";
/// The instruction with the target of a secret that is a packed file or folder.
pub const UNPACK: &str = "unpack";
/// The instruction with the name of a service on the same node, whose container shares its network with this one.
pub const NETWORK_OF: &str = "network-of";
/// The same for the IPC namespace.
pub(super) const IPC_OF: &str = "ipc-of";
/// The same for the namespace of processes.
pub(super) const PID_OF: &str = "pid-of";
/// The instruction that resolves the names of a service, in each container, to that container.
pub const OWN_NAMES: &str = "own-names";
/// The instruction that lets the volumes which an image declares outlast the task.
pub const KEEP_IMAGE_VOLUMES: &str = "keep-image-volumes";
/// The instruction that runs all replicas at the main copies of their volumes. Its value is the
/// name of a stack, beside whose volumes new ones begin.
pub const SHARE_VOLUMES: &str = "share-volumes";

/// An image that the container mounts: `TARGET=SUBPATH=IMAGE`.
pub const IMAGE_MOUNT: &str = "image-mount";

/// A command that the node runs in the container: `PHASE.POSITION=COMMAND`.
pub(super) const HOOK: &str = "hook";
/// The same with all capabilities.
pub(super) const PRIVILEGED_HOOK: &str = "privileged-hook";

/// The options whose `KEY=VALUE` can contain a password.
pub(super) const CONFIDENTIAL: [&str; 4] = ["annotation", HOOK, PRIVILEGED_HOOK, "storage-opt"];

/// The value of a switch that is on. A switch that is off is not stored.
pub(super) const ON: &str = "true";
/// The value of [`GPUS`] for all free GPUs of a node.
pub(super) const ALL_GPUS: &str = "all";
/// The value of [`NETWORK`].
pub(super) const NO_NETWORK: &str = "none";

/// The values of an option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionKind {
    /// `true`.
    Switch,
    /// A whole number.
    Number,
    /// A number that users write with a unit.
    Bytes,
    /// Any text.
    Text,
    /// One of the listed words.
    Word(&'static [&'static str]),
    /// Any number of texts.
    List,
    /// Any number of `KEY=VALUE`.
    Pairs,
    /// Any number of devices.
    Device,
}

/// The declaration of an option.
#[derive(Debug)]
pub struct ContainerOption {
    /// The name of the option, which is that of the flag of `docker run` if one exists.
    pub name: &'static str,
    /// The key of a service in compose files with exactly the same meaning; empty if none has.
    pub compose_key: &'static str,
    /// The field in `HostConfig` of the Engine API; empty if the node applies the option in another
    /// way.
    pub field: &'static str,
    /// The values that the option accepts.
    pub kind: OptionKind,
    /// Whether the option gives access to the node.
    pub needs_admin: bool,
}

/// Declares an option that deployers may set.
const fn option(name: &'static str, kind: OptionKind) -> ContainerOption {
    ContainerOption { name, compose_key: "", field: "", kind, needs_admin: false }
}

impl ContainerOption {
    /// Names the key of compose files that sets the option.
    const fn in_compose(self, compose_key: &'static str) -> Self {
        Self { compose_key, ..self }
    }

    /// Names the field of the engine's `HostConfig` that gets the value.
    const fn in_engine(self, field: &'static str) -> Self {
        Self { field, ..self }
    }

    /// Reserves the option for admins, because it gives access to the node.
    const fn for_admins(self) -> Self {
        Self { needs_admin: true, ..self }
    }
}

/// All options.
pub const OPTIONS: &[ContainerOption] = &[
    option("annotation", Pairs).in_compose("annotations").in_engine("Annotations").for_admins(),
    option("cgroup-parent", Text)
        .in_compose("cgroup_parent")
        .in_engine("CgroupParent")
        .for_admins(),
    option("cgroupns", Word(&["host", "private"]))
        .in_compose("cgroup")
        .in_engine("CgroupnsMode")
        .for_admins(),
    option("cpu-period", Number).in_compose("cpu_period").in_engine("CpuPeriod"),
    option("cpu-quota", Number).in_compose("cpu_quota").in_engine("CpuQuota"),
    option("cpu-rt-period", Number)
        .in_compose("cpu_rt_period")
        .in_engine("CpuRealtimePeriod")
        .for_admins(),
    option("cpu-rt-runtime", Number)
        .in_compose("cpu_rt_runtime")
        .in_engine("CpuRealtimeRuntime")
        .for_admins(),
    option("cpu-shares", Number).in_compose("cpu_shares").in_engine("CpuShares"),
    option("cpuset-cpus", Text).in_compose("cpuset").in_engine("CpusetCpus"),
    option(DEVICE, Device).in_compose("devices").for_admins(),
    option("device-cgroup-rule", List)
        .in_compose("device_cgroup_rules")
        .in_engine("DeviceCgroupRules")
        .for_admins(),
    option(DOMAIN_NAME, Text).in_compose("domainname"),
    option(FILL_VOLUME, Pairs),
    option(GPUS, Text).for_admins(),
    option(HOOK, Pairs),
    option(IMAGE_MOUNT, List),
    option("ipc", Word(&["host", "none", "private", "shareable"]))
        .in_compose("ipc")
        .in_engine("IpcMode")
        .for_admins(),
    option(IPC_OF, Text).for_admins(),
    option(KEEP_IMAGE_VOLUMES, Switch),
    option(NETWORK, Word(&[NO_NETWORK])).in_engine("NetworkMode"),
    option(NETWORK_OF, Text).for_admins(),
    option("oom-kill-disable", Switch)
        .in_compose("oom_kill_disable")
        .in_engine("OomKillDisable")
        .for_admins(),
    option(OWN_NAMES, Switch),
    option("pid", Word(&["host"])).in_compose("pid").in_engine("PidMode").for_admins(),
    option(PID_OF, Text).for_admins(),
    option(PORT_ADDRESS, Pairs),
    option("privileged", Switch).in_compose("privileged").in_engine("Privileged").for_admins(),
    option(PRIVILEGED_HOOK, Pairs).for_admins(),
    option("runtime", Text).in_compose("runtime").in_engine("Runtime").for_admins(),
    option("security-opt", List).in_engine("SecurityOpt").for_admins(),
    option(SHARE_VOLUMES, Text),
    option("shm-size", Bytes).in_compose("shm_size").in_engine("ShmSize"),
    option("storage-opt", Pairs).in_compose("storage_opt").in_engine("StorageOpt").for_admins(),
    option(UNPACK, List),
    option("userns", Word(&["host"]))
        .in_compose("userns_mode")
        .in_engine("UsernsMode")
        .for_admins(),
    option("uts", Word(&["host"])).in_compose("uts").in_engine("UTSMode").for_admins(),
];
