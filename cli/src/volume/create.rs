//! The flags of `volume create`.

use clap::{Args, ValueEnum};
use protocol::wire::{
    Annotations, CapacityRange, Driver, Topology, TopologyRequirement, VolumeAccessMode,
    VolumeSecret, VolumeSpec,
    volume_access_mode::{AccessType, BlockVolume, MountVolume, Scope, Sharing},
    volume_spec::VolumeAvailability,
};
use swarm_client::Error;

use crate::value::{self, List};

/// `volume create`.
#[derive(Args)]
pub(crate) struct CreateVolume {
    /// Volume name
    name: String,
    /// Name of the CSI plugin, as in --csi-plugin of swarmd
    #[arg(short, long)]
    driver: Option<String>,
    /// Parameters for the plugin (key=value)
    #[arg(short, long, allow_hyphen_values = true, value_parser = value::pairs)]
    opt: Option<Vec<List>>,
    /// Volume labels (key=value)
    #[arg(long, allow_hyphen_values = true, value_parser = value::pairs)]
    label: Option<Vec<List>>,
    /// Volume group; a mount with the source group:NAME uses any volume of the group
    #[arg(long, default_value = "", hide_default_value = true)]
    group: String,
    /// Number of nodes that can use the volume at once
    #[arg(long, value_enum, default_value = "single")]
    scope: ScopeFlag,
    /// How tasks share the volume
    #[arg(long, value_enum, default_value = "none")]
    sharing: SharingFlag,
    /// Access type: a file system or a block device
    #[arg(long = "type", value_name = "TYPE", value_enum, default_value = "mount")]
    kind: TypeFlag,
    /// Type of the file system
    #[arg(long)]
    fs_type: Option<String>,
    /// Mount options of the file system
    #[arg(long)]
    mount_flag: Option<Vec<List>>,
    /// Minimum capacity (10g)
    #[arg(long, value_parser = value::capacity_bytes)]
    required_bytes: Option<i64>,
    /// Maximum capacity
    #[arg(long, value_parser = value::capacity_bytes)]
    limit_bytes: Option<i64>,
    /// Secrets for the plugin (key=secret)
    #[arg(long)]
    secret: Option<Vec<List>>,
    /// Topology from which the volume must be accessible (region=a,zone=b)
    #[arg(long)]
    topology_required: Vec<List>,
    /// Topology from which the volume should be accessible
    #[arg(long)]
    topology_preferred: Vec<List>,
    /// Availability of the volume for tasks
    #[arg(long, value_enum, default_value = "active")]
    availability: AvailabilityFlag,
}

#[derive(Clone, Copy, ValueEnum)]
enum ScopeFlag {
    Single,
    Multi,
}

#[derive(Clone, Copy, ValueEnum)]
enum SharingFlag {
    None,
    Readonly,
    Onewriter,
    All,
}

#[derive(Clone, Copy, ValueEnum)]
enum TypeFlag {
    Mount,
    Block,
}

/// The values of `--availability`.
#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum AvailabilityFlag {
    Active,
    Pause,
    Drain,
}

impl From<AvailabilityFlag> for VolumeAvailability {
    fn from(flag: AvailabilityFlag) -> Self {
        match flag {
            AvailabilityFlag::Active => Self::Active,
            AvailabilityFlag::Pause => Self::Pause,
            AvailabilityFlag::Drain => Self::Drain,
        }
    }
}

/// The items of all occurrences of a flag.
pub(super) fn items(flag: Option<&[List]>) -> Vec<String> {
    List::join(flag).unwrap_or_default()
}

impl CreateVolume {
    /// Returns the spec of the new volume. Its secrets are named as on the command line.
    pub(super) fn spec(self) -> Result<VolumeSpec, Error> {
        let access_mode = Some(self.access_mode()?);
        let Some(driver) = self.driver.filter(|driver| driver != "local") else {
            return Err(Error::usage(
                "--driver must name a CSI plugin; a local volume is created by the first task that \
                 mounts it",
            ));
        };
        let range = CapacityRange {
            required_bytes: self.required_bytes.unwrap_or_default(),
            limit_bytes: self.limit_bytes.unwrap_or_default(),
        };
        if range.limit_bytes != 0 && range.limit_bytes < range.required_bytes {
            return Err(Error::usage("--limit-bytes must not be less than --required-bytes"));
        }
        let topology = TopologyRequirement {
            requisite: topologies(&self.topology_required)?,
            preferred: topologies(&self.topology_preferred)?,
        };
        let secrets = items(self.secret.as_deref()).into_iter().map(|item| {
            let (key, secret) = pair(&item, "secret", "key=secret")?;
            Ok(VolumeSecret { key, secret })
        });
        let labels = value::labels(&items(self.label.as_deref()))?;
        let options = value::options(&items(self.opt.as_deref()));
        Ok(VolumeSpec {
            annotations: Some(Annotations { name: self.name, labels, ..Annotations::default() }),
            group: self.group,
            driver: Some(Driver { name: driver, options }),
            access_mode,
            secrets: secrets.collect::<Result<_, Error>>()?,
            accessibility_requirements: Some(topology).filter(|one| *one != Default::default()),
            capacity_range: Some(range).filter(|range| *range != CapacityRange::default()),
            availability: VolumeAvailability::from(self.availability).into(),
        })
    }

    fn access_mode(&self) -> Result<VolumeAccessMode, Error> {
        let mount = MountVolume {
            fs_type: self.fs_type.clone().unwrap_or_default(),
            mount_flags: items(self.mount_flag.as_deref()),
        };
        let access_type = Some(match self.kind {
            TypeFlag::Mount => AccessType::Mount(mount),
            TypeFlag::Block if mount == MountVolume::default() => AccessType::Block(BlockVolume {}),
            TypeFlag::Block => {
                return Err(Error::usage("--fs-type and --mount-flag need --type mount"));
            }
        });
        let scope = match self.scope {
            ScopeFlag::Single => Scope::SingleNode,
            ScopeFlag::Multi => Scope::MultiNode,
        };
        let sharing = match self.sharing {
            SharingFlag::None => Sharing::None,
            SharingFlag::Readonly => Sharing::ReadOnly,
            SharingFlag::Onewriter => Sharing::OneWriter,
            SharingFlag::All => Sharing::All,
        };
        Ok(VolumeAccessMode { scope: scope.into(), sharing: sharing.into(), access_type })
    }
}

/// Returns one topology for each occurrence of a flag.
fn topologies(flags: &[List]) -> Result<Vec<Topology>, Error> {
    let topology = |flag: &List| {
        let items = items(Some(std::slice::from_ref(flag)));
        let segments = items.iter().map(|item| pair(item, "topology segment", "key=value"));
        Ok(Topology { segments: segments.collect::<Result<_, Error>>()? })
    };
    flags.iter().map(topology).collect()
}

fn pair(item: &str, what: &str, form: &str) -> Result<(String, String), Error> {
    let pair = item.split_once('=').filter(|(key, value)| !key.is_empty() && !value.is_empty());
    let invalid = || Error::usage(format!("invalid {what} \"{item}\": expected {form}"));
    pair.map(|(key, value)| (key.to_owned(), value.to_owned())).ok_or_else(invalid)
}
