//! Translates mounts, and finds the volumes that they need.

use bollard::models::{
    Mount, MountBindOptions, MountBindOptionsPropagationEnum, MountTmpfsOptions, MountType,
    MountVolumeOptions, MountVolumeOptionsDriverConfig, VolumeCreateRequest,
};
use protocol::wire::{
    self,
    mount::{
        BindOptions, Consistency, TmpfsOptions, Type, VolumeOptions, bind_options::Propagation,
    },
};

use super::{OWNER, OWNER_LABEL, UnsupportedContainer, flag, list, map, text};

/// Returns the mounts of a container.
pub(super) fn mounts(mounts: &[wire::Mount]) -> Result<Vec<Mount>, UnsupportedContainer> {
    mounts.iter().map(mount).collect()
}

fn mount(mount: &wire::Mount) -> Result<Mount, UnsupportedContainer> {
    let kind = match Type::try_from(mount.r#type) {
        Ok(Type::Bind) => MountType::BIND,
        Ok(Type::Volume) => MountType::VOLUME,
        Ok(Type::Tmpfs) => MountType::TMPFS,
        Ok(Type::Npipe) => MountType::NPIPE,
        // The node has replaced the name of the volume by the path at which it is published.
        Ok(Type::Cluster) if mount.source.starts_with('/') => MountType::BIND,
        Ok(Type::Cluster) => {
            return Err(UnsupportedContainer::ClusterVolume(mount.target.clone()));
        }
        Err(_) => return Err(UnsupportedContainer::MountType(mount.target.clone())),
    };
    let consistency = mount.consistency();
    Ok(Mount {
        typ: Some(kind),
        source: text(&mount.source),
        target: text(&mount.target),
        read_only: flag(mount.readonly),
        consistency: (consistency != Consistency::Default)
            .then(|| consistency.as_str_name().to_lowercase()),
        bind_options: mount.bind_options.as_ref().map(bind_options),
        volume_options: labelled_options(mount).map(volume_options),
        tmpfs_options: mount.tmpfs_options.as_ref().map(tmpfs_options),
        ..Mount::default()
    })
}

fn bind_options(options: &BindOptions) -> MountBindOptions {
    MountBindOptions {
        propagation: Some(match options.propagation() {
            Propagation::Rprivate => MountBindOptionsPropagationEnum::RPRIVATE,
            Propagation::Private => MountBindOptionsPropagationEnum::PRIVATE,
            Propagation::Rshared => MountBindOptionsPropagationEnum::RSHARED,
            Propagation::Shared => MountBindOptionsPropagationEnum::SHARED,
            Propagation::Rslave => MountBindOptionsPropagationEnum::RSLAVE,
            Propagation::Slave => MountBindOptionsPropagationEnum::SLAVE,
        }),
        non_recursive: flag(options.nonrecursive),
        create_mountpoint: flag(options.createmountpoint),
        read_only_non_recursive: flag(options.readonlynonrecursive),
        read_only_force_recursive: flag(options.readonlyforcerecursive),
    }
}

/// Returns the volume options of a mount. A named volume gets the label of this executor, which the
/// engine applies only if it creates the volume.
fn labelled_options(mount: &wire::Mount) -> Option<VolumeOptions> {
    let mut options = mount.volume_options.clone();
    if mount.r#type() == Type::Volume && !mount.source.is_empty() {
        options.get_or_insert_default().labels.insert(OWNER_LABEL.to_owned(), OWNER.to_owned());
    }
    options
}

fn volume_options(options: VolumeOptions) -> MountVolumeOptions {
    MountVolumeOptions {
        no_copy: flag(options.nocopy),
        labels: map(options.labels),
        driver_config: options.driver_config.map(|driver| MountVolumeOptionsDriverConfig {
            name: text(&driver.name),
            options: map(driver.options),
        }),
        subpath: text(&options.subpath),
    }
}

fn tmpfs_options(options: &TmpfsOptions) -> MountTmpfsOptions {
    MountTmpfsOptions {
        size_bytes: (options.size_bytes > 0).then_some(options.size_bytes),
        mode: (options.mode != 0).then_some(options.mode.into()),
        options: list(tmpfs_flags(&options.options)),
    }
}

/// Parses the other options of a tmpfs, each of which is a word or a word and its value. `swarmctl`
/// writes `noexec,…`, and Docker's managers write the JSON of the Engine API.
pub fn tmpfs_flags(text: &str) -> Vec<Vec<String>> {
    match serde_json::from_str::<Option<Vec<Vec<String>>>>(text) {
        Ok(flags) => flags.unwrap_or_default(),
        Err(_) => {
            let flags = text.split(',').filter(|flag| !flag.is_empty());
            flags.map(|flag| flag.splitn(2, '=').map(str::to_owned).collect()).collect()
        }
    }
}

/// Returns the named volumes with a driver configuration. The engine creates all others with the
/// container.
pub(super) fn volumes(mounts: &[wire::Mount]) -> Vec<VolumeCreateRequest> {
    let volumes = mounts.iter().filter(|mount| mount.r#type() == Type::Volume);
    let named = volumes.filter(|mount| !mount.source.is_empty());
    let requests = named.filter_map(|mount| {
        let options = labelled_options(mount)?;
        let driver = options.driver_config?;
        Some(VolumeCreateRequest {
            name: text(&mount.source),
            driver: text(&driver.name),
            driver_opts: map(driver.options),
            labels: map(options.labels),
            ..VolumeCreateRequest::default()
        })
    });
    requests.collect()
}
