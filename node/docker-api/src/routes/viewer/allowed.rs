//! The keys that a viewer gets of the engine's objects, from API version 1.24 on.

use super::filter::{
    AllowedKeys,
    Rule::{Config, EachValue, Emptied, Filtered, Keys, Names, Program, Summary, WithoutCommand},
};

/// One container.
pub(super) const CONTAINER: AllowedKeys = AllowedKeys {
    shown: "Id Created Image ResolvConfPath HostnamePath HostsPath LogPath Name \
        RestartCount Driver Platform ImageManifestDescriptor MountLabel ProcessLabel \
        AppArmorProfile ExecIDs GraphDriver Storage SizeRw SizeRootFs",
    restricted: &[
        ("Path", Program),
        ("Args", Emptied),
        ("State", Filtered(&STATE)),
        ("Config", Config(&CONFIG)),
        ("HostConfig", Filtered(&HOST_CONFIG)),
        ("Mounts", Filtered(&MOUNT_POINT)),
        ("NetworkSettings", Filtered(&NETWORK_SETTINGS)),
    ],
};

/// A container in a list.
pub(super) const LISTED_CONTAINER: AllowedKeys = AllowedKeys {
    shown: "Id Names Image ImageID ImageManifestDescriptor Created Ports SizeRw SizeRootFs \
        Labels State Status",
    restricted: &[
        ("Command", Program),
        ("Health", Filtered(&HEALTH)),
        ("HostConfig", Filtered(&HOST_CONFIG)),
        ("Mounts", Filtered(&MOUNT_POINT)),
        ("NetworkSettings", Filtered(&NETWORK_SETTINGS)),
    ],
};

const STATE: AllowedKeys = AllowedKeys {
    shown: "Status Running Paused Restarting OOMKilled Dead Pid ExitCode StartedAt FinishedAt",
    restricted: &[("Error", Summary), ("Health", Filtered(&HEALTH))],
};

/// The log has the output of the checks.
const HEALTH: AllowedKeys =
    AllowedKeys { shown: "Status FailingStreak", restricted: &[("Log", Emptied)] };

const CONFIG: AllowedKeys = AllowedKeys {
    shown: "Hostname Domainname User AttachStdin AttachStdout AttachStderr ExposedPorts Tty \
        OpenStdin StdinOnce ArgsEscaped Image Volumes WorkingDir NetworkDisabled MacAddress Labels \
        StopSignal StopTimeout Shell",
    restricted: &[
        ("Env", Names),
        ("Entrypoint", Program),
        ("Cmd", Program),
        ("Healthcheck", Filtered(&HEALTH_CHECK)),
        ("OnBuild", Emptied),
    ],
};

const HEALTH_CHECK: AllowedKeys = AllowedKeys {
    shown: "Interval Timeout Retries StartPeriod StartInterval",
    restricted: &[("Test", Program)],
};

const HOST_CONFIG: AllowedKeys = AllowedKeys {
    shown: "AutoRemove Binds BlkioDeviceReadBps BlkioDeviceReadIOps BlkioDeviceWriteBps \
        BlkioDeviceWriteIOps BlkioWeight BlkioWeightDevice CapAdd CapDrop Capabilities Cgroup \
        CgroupParent CgroupnsMode ConsoleSize ContainerIDFile CpuCount CpuPercent CpuPeriod \
        CpuQuota CpuRealtimePeriod CpuRealtimeRuntime CpuShares CpusetCpus CpusetMems \
        DeviceCgroupRules Devices DiskQuota Dns DnsOptions DnsSearch ExtraHosts GroupAdd \
        IOMaximumBandwidth IOMaximumIOps Init IpcMode Isolation KernelMemory KernelMemoryTCP Links \
        MaskedPaths Memory MemoryReservation MemorySwap MemorySwappiness NanoCpus NetworkMode \
        OomKillDisable OomScoreAdj PidMode PidsLimit PortBindings Privileged PublishAllPorts \
        ReadonlyPaths ReadonlyRootfs RestartPolicy Runtime SecurityOpt ShmSize Sysctls Tmpfs \
        UTSMode Ulimits UsernsMode VolumeDriver VolumesFrom",
    restricted: &[
        ("Annotations", Keys),
        ("StorageOpt", Keys),
        ("DeviceRequests", Filtered(&DEVICE_REQUEST)),
        ("LogConfig", Filtered(&LOG_CONFIG)),
        ("Mounts", Filtered(&MOUNT)),
    ],
};

const DEVICE_REQUEST: AllowedKeys =
    AllowedKeys { shown: "Driver Count DeviceIDs Capabilities", restricted: &[("Options", Keys)] };

const LOG_CONFIG: AllowedKeys = AllowedKeys { shown: "Type", restricted: &[("Config", Keys)] };

const MOUNT: AllowedKeys = AllowedKeys {
    shown: "Type Source Target ReadOnly Consistency BindOptions ImageOptions TmpfsOptions",
    restricted: &[("VolumeOptions", Filtered(&VOLUME_OPTIONS))],
};

const VOLUME_OPTIONS: AllowedKeys = AllowedKeys {
    shown: "NoCopy Labels Subpath",
    restricted: &[("DriverConfig", Filtered(&DRIVER))],
};

const DRIVER: AllowedKeys = AllowedKeys { shown: "Name", restricted: &[("Options", Keys)] };

const MOUNT_POINT: AllowedKeys = AllowedKeys {
    shown: "Type Name Source Destination Driver Mode RW Propagation",
    restricted: &[],
};

const NETWORK_SETTINGS: AllowedKeys = AllowedKeys {
    shown: "Bridge SandboxID SandboxKey HairpinMode LinkLocalIPv6Address LinkLocalIPv6PrefixLen \
        Ports SecondaryIPAddresses SecondaryIPv6Addresses EndpointID Gateway GlobalIPv6Address \
        GlobalIPv6PrefixLen IPAddress IPPrefixLen IPv6Gateway MacAddress",
    restricted: &[("Networks", EachValue(&ENDPOINT))],
};

const ENDPOINT: AllowedKeys = AllowedKeys {
    shown: "IPAMConfig Links MacAddress Aliases GwPriority NetworkID EndpointID Gateway IPAddress \
        IPPrefixLen IPv6Gateway GlobalIPv6Address GlobalIPv6PrefixLen DNSNames",
    restricted: &[("DriverOpts", Keys)],
};

/// An image in a list.
pub(super) const LISTED_IMAGE: AllowedKeys = AllowedKeys {
    shown: "Id ParentId RepoTags RepoDigests Created Size SharedSize VirtualSize Labels Containers \
        Manifests Descriptor",
    restricted: &[],
};

/// A volume of the engine or of the cluster. The manager has filtered `ClusterVolume`.
pub(super) const VOLUME: AllowedKeys = AllowedKeys {
    shown: "Name Driver Mountpoint CreatedAt Labels Scope UsageData ClusterVolume",
    restricted: &[("Options", Keys), ("Status", Keys)],
};

/// A network of the engine or of the cluster.
pub(super) const NETWORK: AllowedKeys = AllowedKeys {
    shown: "Name Id Created Scope Driver EnableIPv4 EnableIPv6 Internal Attachable Ingress \
        ConfigFrom ConfigOnly Labels Peers Containers Services Status",
    restricted: &[("Options", Keys), ("IPAM", Filtered(&IPAM))],
};

const IPAM: AllowedKeys = AllowedKeys { shown: "Driver Config", restricted: &[("Options", Keys)] };

/// An event of the engine.
pub(super) const EVENT: AllowedKeys = AllowedKeys {
    shown: "Type Actor scope time timeNano id from",
    restricted: &[("Action", WithoutCommand), ("status", WithoutCommand)],
};

/// The description of the engine. `Swarm` is added afterwards.
pub(super) const INFO: AllowedKeys = AllowedKeys {
    shown: "ID Name Labels ServerVersion Containers ContainersRunning ContainersPaused \
        ContainersStopped Images Driver DriverStatus DockerRootDir SystemStatus Plugins \
        MemoryLimit SwapLimit KernelMemory KernelMemoryTCP CpuCfsPeriod CpuCfsQuota CPUShares \
        CPUSet PidsLimit OomKillDisable IPv4Forwarding BridgeNfIptables BridgeNfIp6tables Debug \
        NFd NGoroutines SystemTime LoggingDriver CgroupDriver CgroupVersion NEventsListener \
        KernelVersion OperatingSystem OSVersion OSType Architecture NCPU MemTotal \
        IndexServerAddress RegistryConfig GenericResources HttpProxy HttpsProxy NoProxy \
        ExperimentalBuild ClusterStore ClusterAdvertise Runtimes DefaultRuntime LiveRestoreEnabled \
        Isolation InitBinary ContainerdCommit RuncCommit InitCommit SecurityOptions ProductLicense \
        DefaultAddressPools FirewallBackend DiscoveredDevices NRI Warnings CDISpecDirs Containerd",
    restricted: &[],
};
