//! Mounts: host directories, volumes, tmpfs and named pipes.

use compose::notation::{file_mode, size};
use protocol::wire::{
    Mount,
    mount::{Consistency, Type, bind_options::Propagation},
};

use super::{
    Invalid,
    list::{fields, options},
};

/// The fields of a mount that can have no value.
const SWITCHES: &[&str] =
    &["readonly", "ro", "bind-nonrecursive", "bind-create-src", "volume-nocopy"];

/// Parses a mount in Docker's syntax, a record of fields. Without a type it is a volume.
pub(crate) fn mount(text: &str) -> Result<Mount, Invalid> {
    let mut mount = Mount { r#type: Type::Volume.into(), ..Mount::default() };
    for (key, value) in fields(text, SWITCHES)? {
        set_field(&mut mount, &key, &value)?;
    }
    if mount.target.is_empty() {
        return Err(Invalid::new(format!("no target in mount {text}")));
    }
    let kind = mount.r#type();
    let options = [
        ("bind", Type::Bind, mount.bind_options.is_some()),
        ("volume", Type::Volume, mount.volume_options.is_some()),
        ("tmpfs", Type::Tmpfs, mount.tmpfs_options.is_some()),
    ];
    match options.iter().find(|(_, of, is_given)| *is_given && *of != kind) {
        Some((name, ..)) => {
            let kind = kind.as_str_name().to_lowercase();
            Err(Invalid::new(format!("cannot mix '{name}-*' options with mount type '{kind}'")))
        }
        None => Ok(mount),
    }
}

fn set_field(mount: &mut Mount, key: &str, value: &str) -> Result<(), Invalid> {
    let invalid = || Invalid::new(format!("invalid value for {key}: {value}"));
    let is_on = || value.parse::<bool>().map_err(|_| invalid());
    let name = value.to_uppercase();
    match key {
        "type" => mount.r#type = Type::from_str_name(&name).ok_or_else(invalid)?.into(),
        "source" | "src" => mount.source = value.to_owned(),
        "target" | "dst" | "destination" => mount.target = value.to_owned(),
        "readonly" | "ro" => mount.readonly = is_on()?,
        "consistency" => {
            mount.consistency = Consistency::from_str_name(&name).ok_or_else(invalid)?.into();
        }
        "tmpfs-size" => {
            let bytes = size(value).map_err(|_| invalid())? as i64;
            mount.tmpfs_options.get_or_insert_default().size_bytes = bytes;
        }
        "tmpfs-mode" => {
            let mode = file_mode(value).ok_or_else(invalid)?;
            mount.tmpfs_options.get_or_insert_default().mode = mode;
        }
        _ if key.starts_with("volume-") => return set_volume_option(mount, key, value, is_on),
        _ => {
            let bind = mount.bind_options.get_or_insert_default();
            match (key, value) {
                ("bind-propagation", _) => {
                    let propagation = Propagation::from_str_name(&name).ok_or_else(invalid)?;
                    bind.propagation = propagation.into();
                }
                ("bind-nonrecursive", _) => bind.nonrecursive = is_on()?,
                ("bind-create-src", _) => bind.createmountpoint = is_on()?,
                ("bind-recursive", "enabled") => bind.nonrecursive = false,
                ("bind-recursive", "disabled") => bind.nonrecursive = true,
                ("bind-recursive", "writable") => bind.readonlynonrecursive = true,
                ("bind-recursive", "readonly") => bind.readonlyforcerecursive = true,
                ("bind-recursive", _) => return Err(invalid()),
                _ => return Err(Invalid::key(key, &format!("{key}={value}"))),
            }
        }
    }
    Ok(())
}

fn set_volume_option(
    mount: &mut Mount,
    key: &str,
    value: &str,
    is_on: impl Fn() -> Result<bool, Invalid>,
) -> Result<(), Invalid> {
    let volume = mount.volume_options.get_or_insert_default();
    let pair = || options(&[value.to_owned()]);
    match key {
        "volume-nocopy" => volume.nocopy = is_on()?,
        "volume-subpath" => volume.subpath = value.to_owned(),
        "volume-label" => volume.labels.extend(pair()),
        "volume-driver" => {
            volume.driver_config.get_or_insert_default().name = value.to_owned();
        }
        "volume-opt" => volume.driver_config.get_or_insert_default().options.extend(pair()),
        _ => return Err(Invalid::key(key, &format!("{key}={value}"))),
    }
    Ok(())
}

/// Parses a mount of a host directory, `source:target[:options]`.
pub(crate) fn bind(text: &str) -> Result<Mount, Invalid> {
    pair(Type::Bind, "bind", text)
}

/// Parses a mount of a named pipe of the host, `source:target[:options]`.
pub(crate) fn npipe(text: &str) -> Result<Mount, Invalid> {
    pair(Type::Npipe, "npipe", text)
}

fn pair(kind: Type, name: &str, text: &str) -> Result<Mount, Invalid> {
    let mut sections = text.splitn(3, ':');
    let source = sections.next().unwrap_or_default().to_owned();
    let target = sections.next().unwrap_or_default().to_owned();
    if source.is_empty() || target.is_empty() {
        return Err(Invalid::new(format!("{name} format \"{text}\" not supported")));
    }

    let mut mount = Mount { r#type: kind.into(), source, target, ..Mount::default() };
    for option in sections.flat_map(|options| options.split(',')) {
        match (option, Propagation::from_str_name(&option.to_uppercase())) {
            ("ro", _) => mount.readonly = true,
            ("rw", _) if !mount.readonly => {}
            (_, Some(propagation)) if kind == Type::Bind => {
                mount.bind_options.get_or_insert_default().propagation = propagation.into();
            }
            _ => {
                return Err(Invalid::new(format!(
                    "invalid option \"{option}\" in --{name} {text}: use ro or rw; --mount has more \
                     options, and takes a path with a colon"
                )));
            }
        }
    }
    Ok(mount)
}

/// Parses an anonymous volume, which is removed with its task.
pub(crate) fn volume(text: &str) -> Result<Mount, Invalid> {
    if text.is_empty() || text.contains(':') {
        return Err(Invalid::new(format!("volume format \"{text}\" not supported")));
    }
    Ok(Mount { r#type: Type::Volume.into(), target: text.to_owned(), ..Mount::default() })
}
