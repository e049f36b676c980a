//! Reads the devices, such as GPUs, that files of the Container Device Interface (CDI) describe, and adds those of
//! a task to the request for its container.

use std::{collections::BTreeMap, env, fs, path::Path};

use actors_agent::agent::traits::ExecutorError;
use bollard::models::{ContainerCreateBody, DeviceMapping, DeviceRequest, Mount, MountType};
use protocol::{
    container_option::RequestedDevice,
    device::{ALL_PERMISSIONS, GPU},
    wire::{Task, generic_resource::Resource},
};
use serde_json::Value;

use crate::{
    engine::Engine,
    engine::answers::{self, items, text, texts},
    plan::device_mapping,
    read,
};

/// The folders with CDI files. A device in a later folder overrides one in an earlier folder.
const FOLDERS: &str = "/etc/cdi:/var/run/cdi";
/// The environment variable that replaces [`FOLDERS`].
const FOLDERS_VARIABLE: &str = "SWARM_CDI_DIRS";

const FILE_BYTES_MAX: u64 = 4 << 20;

/// The devices by their names, `VENDOR/CLASS=NAME`.
pub(crate) type CdiDevices = BTreeMap<String, CdiDevice>;

/// How a container has to be edited to get a device.
#[derive(PartialEq)]
pub(crate) struct CdiDevice {
    /// The edits that all devices of its file need.
    common_edits: Value,
    own_edits: Value,
}

/// Reads the devices of this machine. Folders and files that cannot be read are skipped.
pub(crate) fn devices() -> CdiDevices {
    let folders = env::var_os(FOLDERS_VARIABLE).unwrap_or(FOLDERS.into());

    let mut devices = CdiDevices::new();
    for folder in env::split_paths(&folders) {
        let Ok(entries) = fs::read_dir(folder) else { continue };
        for path in entries.filter_map(Result::ok).map(|entry| entry.path()) {
            if is_cdi_file(&path)
                && let Ok(content) = fs::read(&path)
            {
                devices.extend(devices_of(&content));
            }
        }
    }
    devices
}

/// Whether a path is a JSON or YAML file that is small enough to be read.
fn is_cdi_file(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "json" || extension == "yaml")
        && path.metadata().is_ok_and(|file| file.is_file() && file.len() <= FILE_BYTES_MAX)
}

/// Parses a CDI file as YAML, which includes JSON. An invalid file has no devices.
fn devices_of(file: &[u8]) -> CdiDevices {
    let spec: Value = yaml_serde::from_slice(file).unwrap_or_default();
    let kind = text(&spec["kind"]);

    let mut devices = CdiDevices::new();
    for device in items(&spec["devices"]) {
        // YAML reads a name such as `0` as a number.
        let name = device["name"].as_str().map_or(device["name"].to_string(), str::to_owned);
        let common_edits = spec["containerEdits"].clone();
        let own_edits = device["containerEdits"].clone();
        devices.insert(format!("{kind}={name}"), CdiDevice { common_edits, own_edits });
    }
    devices
}

/// Returns one name for each GPU, so that no two tasks get the same GPU under different names.
pub(crate) fn gpus(devices: &CdiDevices) -> Vec<&str> {
    // The name `all` stands for all GPUs together, and counts only if they have no other names.
    let gpu_names = devices.keys().filter(|name| name.contains("/gpu="));
    let (collective, individual): (Vec<_>, Vec<_>) =
        gpu_names.partition(|name| name.ends_with("=all"));
    let names = if individual.is_empty() { collective } else { individual };

    // Files name a GPU both by its number and by its UUID, with the same edits.
    let mut gpus = Vec::<&str>::new();
    for name in names {
        let is_alias = gpus.iter().any(|known| devices[*known] == devices[name]);
        if !is_alias {
            gpus.push(name);
        }
    }
    gpus
}

/// Adds the GPUs and the other CDI devices of a task to the request for its container. An engine that reads
/// the CDI files needs only their names. For any other engine, this daemon applies the CDI files itself.
pub(crate) async fn pass_devices(
    engine: &Engine,
    task: &Task,
    body: &mut ContainerCreateBody,
) -> Result<(), ExecutorError> {
    let names = requested_names(task)?;
    if names.is_empty() {
        return Ok(());
    }

    let info = read(engine, |docker| answers::get(docker, "/info")).await?;
    if !reads_the_same_files(&info) {
        return apply_devices(&names, body);
    }

    let request = DeviceRequest {
        driver: Some("cdi".to_owned()),
        device_ids: Some(names),
        ..Default::default()
    };
    body.host_config.get_or_insert_default().device_requests = Some(vec![request]);
    Ok(())
}

/// Whether an engine knows CDI, and reads the folders that the operator has named for this daemon, if any.
fn reads_the_same_files(info: &Value) -> bool {
    let of_engine = Vec::from_iter(texts(&info["CDISpecDirs"]).map(Path::new));
    let named = env::var_os(FOLDERS_VARIABLE);

    let mut own_folders = named.iter().flat_map(env::split_paths);
    !of_engine.is_empty() && own_folders.all(|folder| of_engine.contains(&folder.as_path()))
}

/// Returns the CDI devices that the spec of a task names, then the GPUs for its flag `gpus`.
fn requested_names(task: &Task) -> Result<Vec<String>, ExecutorError> {
    let flags = task.engine_flags();
    let mut names = Vec::new();
    for device in flags.devices() {
        if let RequestedDevice::Cdi(name) = device {
            names.push(name.to_owned());
        }
    }

    if flags.gpus().is_some() {
        names.extend(assigned_gpus(task)?);
    }
    Ok(names)
}

/// Returns the CDI names of the GPUs that the scheduler has assigned to a task. Fails if there are no names,
/// as on a node that declares only a number of GPUs, because a number does not say which devices to pass.
fn assigned_gpus(task: &Task) -> Result<Vec<String>, ExecutorError> {
    let mut names = Vec::new();
    for assigned in &task.assigned_generic_resources {
        if let Some(Resource::NamedResourceSpec(named)) = &assigned.resource
            && named.kind == GPU
        {
            names.push(named.value.clone());
        }
    }

    if names.is_empty() {
        let text = "no GPU is assigned by name: remove gpu from --generic-node-resources, \
                    and keep the reservation of --gpus";
        return Err(ExecutorError::Failed(text.to_owned()));
    }
    Ok(names)
}

/// Edits a container as the CDI files say, in place of an engine that does not know CDI.
fn apply_devices(names: &[String], body: &mut ContainerCreateBody) -> Result<(), ExecutorError> {
    let devices = devices();
    for name in names {
        let failed = |why| ExecutorError::Failed(format!("device {name} {why}"));
        let device = devices.get(name).ok_or_else(|| failed("is in no CDI file of this node"))?;

        apply_edits(&device.common_edits, body).map_err(failed)?;
        apply_edits(&device.own_edits, body).map_err(failed)?;
    }
    Ok(())
}

/// Adds the variables, groups, device files and mounts of CDI edits to a container. Hooks are
/// refused, because the Engine API cannot express them.
fn apply_edits(edits: &Value, body: &mut ContainerCreateBody) -> Result<(), &'static str> {
    if items(&edits["hooks"]).next().is_some() {
        return Err(
            "has hooks, which need an engine that reads its CDI file: upgrade Docker Engine to 28.2",
        );
    }

    let variables = texts(&edits["env"]).map(str::to_owned);
    body.env.get_or_insert_default().extend(variables);

    let host = body.host_config.get_or_insert_default();
    let groups = items(&edits["additionalGids"]).map(Value::to_string);
    host.group_add.get_or_insert_default().extend(groups);
    host.devices.get_or_insert_default().extend(items(&edits["deviceNodes"]).map(device_file));

    // Devices of one file share their common mounts, and the engine refuses a target twice.
    let mounts = host.mounts.get_or_insert_default();
    for mount in items(&edits["mounts"]).map(bind_mount) {
        if mounts.iter().all(|present| present.target != mount.target) {
            mounts.push(mount);
        }
    }
    Ok(())
}

/// Translates an entry of `deviceNodes` in a CDI file for the engine.
fn device_file(entry: &Value) -> DeviceMapping {
    let in_container = text(&entry["path"]);
    let on_node = entry["hostPath"].as_str().unwrap_or(in_container);
    let permissions = entry["permissions"].as_str().unwrap_or(ALL_PERMISSIONS);
    device_mapping(on_node, in_container, permissions)
}

/// Translates an entry of `mounts` in a CDI file for the engine.
fn bind_mount(entry: &Value) -> Mount {
    Mount {
        typ: Some(MountType::BIND),
        source: Some(text(&entry["hostPath"]).to_owned()),
        target: Some(text(&entry["containerPath"]).to_owned()),
        read_only: Some(texts(&entry["options"]).any(|option| option == "ro")),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two GPUs under four names. All need a hook.
    const FILE: &[u8] = b"\
kind: a.com/gpu
containerEdits: {hooks: [{}]}
devices:
- {name: 0, containerEdits: {env: [A=0]}}
- {name: GPU-x, containerEdits: {env: [A=0]}}
- {name: '1', containerEdits: {env: [A=1]}}
- {name: all}";

    #[test]
    fn gpu_with_several_names_counts_once() {
        // `FILE` also has `GPU-x`, a second name of GPU 0, and `all`.
        assert_eq!(gpus(&devices_of(FILE)), ["a.com/gpu=0", "a.com/gpu=1"]);
    }

    #[test]
    fn hooks_are_refused_for_an_engine_without_cdi() {
        // `FILE` has a hook among the edits that all its devices need.
        let device = &devices_of(FILE)["a.com/gpu=0"];
        assert!(apply_edits(&device.common_edits, &mut ContainerCreateBody::default()).is_err());
    }

    #[test]
    fn truncated_file_does_not_panic() {
        let names_in_whole_file = 4;
        for length in 0..FILE.len() {
            assert!(devices_of(&FILE[..length]).len() <= names_in_whole_file);
        }
    }
}
