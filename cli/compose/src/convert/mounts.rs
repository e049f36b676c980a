//! The mounts of a service. No request creates a volume: its definition travels in each mount.

use std::collections::BTreeSet;

use protocol::{
    compose_container::is_labelled_tmpfs_option,
    wire::{
        ContainerSpec, Driver, Mount,
        mount::{
            BindOptions, Consistency, TmpfsOptions, Type, VolumeOptions, bind_options::Propagation,
        },
    },
};

use super::scope::{Definition, StackScope};
use crate::{
    diagnostic::Result,
    notation,
    tree::{Field, Keys, Mapping, Node, RELATIVE_SOURCE_KEY},
};

const TYPES: [(&str, Type); 5] = [
    ("volume", Type::Volume),
    ("bind", Type::Bind),
    ("tmpfs", Type::Tmpfs),
    ("cluster", Type::Cluster),
    ("npipe", Type::Npipe),
];
const CONSISTENCIES: [(&str, Consistency); 4] = [
    ("default", Consistency::Default),
    ("consistent", Consistency::Consistent),
    ("cached", Consistency::Cached),
    ("delegated", Consistency::Delegated),
];
const PROPAGATIONS: [(&str, Propagation); 6] = [
    ("rprivate", Propagation::Rprivate),
    ("private", Propagation::Private),
    ("rshared", Propagation::Rshared),
    ("shared", Propagation::Shared),
    ("rslave", Propagation::Rslave),
    ("slave", Propagation::Slave),
];

/// Gives a container the mounts of `volumes` and `tmpfs`.
pub(super) fn add(
    keys: &mut Keys<'_>,
    container: &mut ContainerSpec,
    scope: &mut StackScope<'_, '_>,
) -> Result<()> {
    let mut mounts: Vec<Mount> = Vec::new();
    let mut targets = BTreeSet::new();

    for item in keys.take("volumes").list()? {
        if scope.context.is_compose && item.text_of("type") == "image" {
            add_image(item, container)?;
            continue;
        }

        let mount = mount(item, scope)?;
        let is_repeated = !targets.insert(mount.target.clone());
        if is_repeated && scope.context.is_compose {
            scope.warn(item, format!("replaces the earlier mount at {}", mount.target));
            mounts.retain(|earlier| earlier.target != mount.target);
        } else if is_repeated {
            scope.refuse(&item.place, format!("{} is mounted twice: remove one", mount.target));
        }
        if scope.context.is_compose && mount.r#type() == Type::Bind {
            let selinux = Field(item.get("bind").and_then(|bind| bind.get("selinux")));
            let option = selinux.choice(&[("", ""), ("z", "z"), ("Z", "Z")])?;
            if !option.is_empty() {
                container.set_mount_options(&mount.target, &[option]);
            }
        }
        mounts.push(mount);
    }

    for item in keys.take("tmpfs").list()? {
        let mount = short_tmpfs(item, container, scope)?;
        match targets.insert(mount.target.clone()) {
            true => mounts.push(mount),
            false => scope.ignore(Field(Some(item)), "another mount has this target"),
        }
    }
    container.mounts = mounts;
    Ok(())
}

/// Adds an item of `volumes` with `type: image`, which is always read-only.
fn add_image(item: &Node, container: &mut ContainerSpec) -> Result<()> {
    let [source, target, options, ..] =
        item.fields(["source", "target", "image", "type", "read_only"])?;
    let [subpath] = options.fields(["subpath"])?;

    let image = source.required(item, "source")?.text()?;
    let target = target.required(item, "target")?.text()?;
    container
        .add_image_mount(image, subpath.text()?.trim_matches('/'), target)
        .map_err(|why| item.error(why))
}

/// Parses `PATH[:OPTIONS]`. The options that a mount cannot have become a label of a project's container, and are ignored
/// in a stack.
fn short_tmpfs(
    item: &Node,
    container: &mut ContainerSpec,
    scope: &mut StackScope<'_, '_>,
) -> Result<Mount> {
    let text = item.text()?;
    let (target, options) = text.split_once(':').unwrap_or((text, ""));
    let options = options.to_lowercase();
    let is_known = |option: &&str| {
        let name = option.split('=').next().unwrap_or_default();
        matches!(name, "" | "ro" | "rw" | "exec" | "noexec" | "size" | "mode")
    };
    // Engines set these two on every tmpfs.
    let options = options.split(',').filter(|option| !matches!(*option, "nosuid" | "nodev"));
    let (known, mut others): (Vec<_>, Vec<_>) = options.partition(is_known);

    if scope.context.is_compose {
        let mut labelled = [&known[..], &others].concat();
        labelled.retain(|option| is_labelled_tmpfs_option(option));
        container.set_mount_options(target, &labelled);
        others.retain(|option| !labelled.contains(option));
    }
    if !others.is_empty() {
        scope.warn(item, format!("these options are ignored: {}", others.join(", ")));
    }

    item.with_text(format!("{target}:{}", known.join(","))).parsed(notation::tmpfs)
}

/// Converts an item of `volumes`. Each kind of mount takes its own options, and the rest cause warnings.
fn mount(item: &Node, scope: &mut StackScope<'_, '_>) -> Result<Mount> {
    let [kind, source, target, read_only, consistency, mut bind, mut volume, mut tmpfs, image] =
        item.fields([
            "type",
            "source",
            "target",
            "read_only",
            "consistency",
            "bind",
            "volume",
            "tmpfs",
            "image",
        ])?;
    let kind = kind.required(item, "type")?.choice(&TYPES)?;
    let mut mount = Mount {
        r#type: kind.into(),
        source: source.text()?,
        target: target.required(item, "target")?.text()?.to_owned(),
        readonly: read_only.flag()?,
        consistency: consistency.choice(&CONSISTENCIES)?.into(),
        ..Mount::default()
    };
    match (kind, &*mount.source) {
        (Type::Volume, "") => {}
        (Type::Tmpfs, "") => mount.tmpfs_options = Field(tmpfs.0.take()).read(tmpfs_options)?,
        (Type::Tmpfs, _) => return Err(item.error("a tmpfs has no `source`: remove it")),
        (Type::Bind | Type::Npipe | Type::Cluster, "") => {
            return Err(item.error("add the key `source`"));
        }
        (Type::Bind | Type::Npipe, source) => {
            if let Some(relative) = item.get(RELATIVE_SOURCE_KEY).and_then(Node::as_text) {
                scope.relative_sources.insert(source.to_owned(), relative.to_owned());
            }
            mount.bind_options = Field(bind.0.take()).read(|bind| bind_options(bind, scope))?;
        }
        (Type::Cluster, source) if source.starts_with("group:") => {}
        (Type::Cluster, key) => mount.source = scope.resolve("volumes", key, item)?.name,
        (Type::Volume, key) => {
            let definition = scope.resolve("volumes", key, item)?;
            let [nocopy, subpath, labels] =
                Field(volume.0.take()).fields(["nocopy", "subpath", "labels"])?;
            scope.ignore(labels, "the top-level `volumes` set labels");
            let defined = volume_options(&definition, scope)?;
            mount.volume_options =
                Some(VolumeOptions { nocopy: nocopy.flag()?, subpath: subpath.text()?, ..defined });
            // A template stands for names that only the tasks know.
            if definition.is_external && !definition.name.contains("{{") {
                scope.external_volumes.insert(definition.name.clone(), definition.place.clone());
            }
            let key = key.to_owned();
            mount.source = definition.name;
            mount.mark_as_named_by_user(&key);
        }
    }
    for options in [bind, volume, tmpfs, image] {
        scope.ignore(options, "these options are for another kind of mount");
    }
    Ok(mount)
}

fn tmpfs_options(options: &Node) -> Result<TmpfsOptions> {
    let [size, mode] = options.fields(["size", "mode"])?;
    Ok(TmpfsOptions {
        size_bytes: size.read(|size| size.parsed(notation::capacity_bytes))?.unwrap_or_default(),
        mode: mode.read(Node::mode)?.unwrap_or_default(),
        options: String::new(),
    })
}

fn bind_options(options: &Node, scope: &mut StackScope<'_, '_>) -> Result<BindOptions> {
    let [propagation, create, recursive, selinux] =
        options.fields(["propagation", "create_host_path", "recursive", "selinux"])?;
    if !scope.context.is_compose {
        scope.ignore(selinux, "files keep their SELinux labels");
    }
    let words = ["enabled", "disabled", "writable", "readonly"];
    let recursive = recursive.choice(&words.map(|word| (word, word)))?;
    Ok(BindOptions {
        propagation: propagation.choice(&PROPAGATIONS)?.into(),
        nonrecursive: recursive == "disabled",
        createmountpoint: create.flag()?,
        readonlynonrecursive: recursive == "writable",
        readonlyforcerecursive: recursive == "readonly",
    })
}

fn volume_options(
    definition: &Definition<'_>,
    scope: &mut StackScope<'_, '_>,
) -> Result<VolumeOptions> {
    let [driver, options, labels, ..] =
        definition.keys.fields(["driver", "driver_opts", "labels", "name", "external"])?;
    scope.ignore_external(definition)?;
    if definition.is_external {
        return Ok(VolumeOptions::default());
    }
    let driver = Driver { name: driver.text()?, options: options.pairs()? };
    Ok(VolumeOptions {
        labels: scope.labels(labels)?,
        driver_config: Some(driver).filter(|driver| *driver != Driver::default()),
        ..VolumeOptions::default()
    })
}

/// Returns the sources of the writable bind mounts of services that are not converted. An invalid mount is skipped.
pub(super) fn written_sources(services: &Mapping) -> BTreeSet<String> {
    let mounts =
        services.values().filter_map(|service| service.get("volumes")).flat_map(Node::one_or_more);
    let is_written = |mount: &&Node| {
        mount.text_of("type") == "bind"
            && Field(mount.get("read_only")).flag().is_ok_and(|is_read_only| !is_read_only)
    };

    mounts.filter(is_written).map(|mount| mount.text_of("source").to_owned()).collect()
}

/// Checks the volumes that no service mounts.
pub(super) fn check_definitions(scope: &mut StackScope<'_, '_>) -> Result<()> {
    for (key, node) in Field(scope.root.get("volumes")).entries()? {
        volume_options(&scope.definition(key, node)?, scope)?;
        if !scope.is_used("volumes", key) {
            scope.ignore(Field(Some(node)), "no service mounts it");
        }
    }
    Ok(())
}
