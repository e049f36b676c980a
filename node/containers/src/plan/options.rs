//! Translates the engine flags of a container, except for GPUs and CDI devices. Those depend on what the engine
//! supports, so `node/containers/src/mounts/cdi.rs` adds them later.
//!
//! Engine flags are options of `docker run` for which SwarmKit's spec has no field.

use bollard::models::{ContainerCreateBody, DeviceMapping, HostConfig};
use protocol::{
    container_option::{EngineFlags, HostConfigField, HostConfigValue, RequestedDevice},
    wire::ContainerSpec,
};
use serde_json::{Value, json};

use super::{list, text};
use crate::engine::answers::texts;

/// The security option that uncovers the paths in `/proc` and `/sys` which the engine protects.
const UNCONFINED_PATHS: &str = "systempaths=unconfined";

/// Adds the engine flags of a container to the request that creates it.
pub(super) fn apply(
    container: &ContainerSpec,
    body: &mut ContainerCreateBody,
) -> Result<(), String> {
    if container.options.is_empty() {
        return Ok(());
    }
    let flags = container.engine_flags();

    // Flags name their fields as the Engine API does, so they are written to the JSON form.
    let mut host_json = json!(body.host_config);
    for field in flags.host_config_fields() {
        write_field(&mut host_json, field?);
    }
    let mut host: HostConfig =
        serde_json::from_value(host_json).map_err(|error| error.to_string())?;

    host.devices = list(device_files(flags));
    translate_unconfined_paths(&mut host);

    body.host_config = Some(host);
    body.domainname = flags.domain_name().map(str::to_owned);
    Ok(())
}

/// Writes one flag to a `HostConfig` in its JSON form. An item of a list or a map is added to the
/// present items.
fn write_field(host: &mut Value, field: HostConfigField<'_>) {
    let target = &mut host[field.name];
    match field.value {
        HostConfigValue::On => *target = true.into(),
        HostConfigValue::Number(number) => *target = number.into(),
        HostConfigValue::Text(text) => *target = text.into(),
        HostConfigValue::ListItem(item) => *target = texts(target).chain([item]).collect(),
        HostConfigValue::MapEntry { key, value } => target[key] = value.into(),
    }
}

/// Returns the devices that a container names by their paths, in the form for the engine.
fn device_files(flags: EngineFlags<'_>) -> Vec<DeviceMapping> {
    let mut files = Vec::new();
    for device in flags.devices() {
        if let RequestedDevice::Path(file) = device {
            files.push(device_mapping(file.on_node, file.in_container, file.permissions));
        }
    }
    files
}

/// Replaces [`UNCONFINED_PATHS`] by empty lists of protected paths. The engine does not know this
/// option; Docker's command line translates it in the same way.
fn translate_unconfined_paths(host: &mut HostConfig) {
    let Some(options) = &mut host.security_opt else { return };
    if options.iter().any(|option| option == UNCONFINED_PATHS) {
        options.retain(|option| option != UNCONFINED_PATHS);
        host.masked_paths = Some(Vec::new());
        host.readonly_paths = Some(Vec::new());
    }
}

/// Returns a device file in the form for the engine.
pub(crate) fn device_mapping(
    on_node: &str,
    in_container: &str,
    permissions: &str,
) -> DeviceMapping {
    DeviceMapping {
        path_on_host: text(on_node),
        path_in_container: text(in_container),
        cgroup_permissions: text(permissions),
    }
}
