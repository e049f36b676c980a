//! Checks an option against its declaration.

use std::net::IpAddr;

use super::table::{
    ALL_GPUS, ContainerOption, FILL_VOLUME, GPUS, ON, OPTIONS, OptionKind, PORT_ADDRESS,
};
use crate::{
    cluster_image,
    compose_container::is_container_name,
    device::{self, DeviceMapping},
    local_volume,
};

/// Separates the options in the text of the setting, so no value may contain it.
pub(super) const SEPARATOR: &str = ";";

/// The only negative number that an option may have.
const NO_LIMIT: i64 = -1;

/// Checks `NAME=VALUE`, and returns the declaration and the value of the option.
pub fn read(item: &str) -> Result<(&'static ContainerOption, &str), String> {
    let (name, value) = item.split_once('=').unwrap_or((item, ""));
    let Some(option) = OPTIONS.iter().find(|option| option.name == name) else {
        return Err(format!("{name:.64} is no option of containers"));
    };

    match check_value(option, value) {
        Ok(()) => Ok((option, value)),
        Err(expected) => Err(format!("{name} must be {expected}, not \"{value:.64}\"")),
    }
}

/// Parses the value of an option that is a number; -1 is no limit.
pub fn number(value: &str) -> Option<i64> {
    value.parse().ok().filter(|number| *number >= NO_LIMIT)
}

/// Checks the value of an option. The error describes the valid values.
fn check_value(option: &ContainerOption, value: &str) -> Result<(), String> {
    require(!value.is_empty() && !value.contains(SEPARATOR), "a value without a semicolon")?;

    // Some options have other values than their kind.
    match option.name {
        "ipc" | "pid" if value.strip_prefix("container:").is_some_and(is_container_name) => Ok(()),
        GPUS => require(is_gpu_request(value), "a number or all"),
        PORT_ADDRESS => require(is_port_address(value), "an IP address"),
        FILL_VOLUME => require(is_volume_fill(value), "VOLUME=IMAGE, with an image of the cluster"),
        _ => check_kind(option.kind, value),
    }
}

/// Checks that a value is of a kind. The error describes the valid values.
fn check_kind(kind: OptionKind, value: &str) -> Result<(), String> {
    match kind {
        OptionKind::Switch => require(value == ON, ON),
        OptionKind::Number | OptionKind::Bytes => {
            require(number(value).is_some(), "a whole number")
        }
        OptionKind::Word(words) => require(words.contains(&value), &words.join(" or ")),
        OptionKind::Pairs => require(value.contains('='), "KEY=VALUE"),
        OptionKind::Device => {
            let is_device = device::is_cdi(value) || DeviceMapping::parse(value).is_some();
            require(is_device, "PATH[:PATH][:rwm] or VENDOR/CLASS=NAME")
        }
        OptionKind::Text | OptionKind::List => Ok(()),
    }
}

/// Fails with the description of the expected value unless the value is valid.
fn require(is_valid: bool, expected: &str) -> Result<(), String> {
    if is_valid { Ok(()) } else { Err(expected.to_owned()) }
}

fn is_gpu_request(value: &str) -> bool {
    value == ALL_GPUS || value.parse::<u16>().is_ok_and(|count| count > 0)
}

/// Whether a value is `PORT=ADDRESS`. The leader compares the port with those of the service.
fn is_port_address(value: &str) -> bool {
    let Some((_port, address)) = value.split_once('=') else { return false };
    address.parse::<IpAddr>().is_ok()
}

/// Whether a value is `VOLUME=IMAGE`, with an image of the cluster.
fn is_volume_fill(value: &str) -> bool {
    let Some((volume, image)) = value.split_once('=') else { return false };
    local_volume::is_name(volume) && cluster_image::reference(image).is_some()
}
