//! Reports the devices of this machine, so that the scheduler places containers on nodes with the
//! devices they need.

use std::{fs, path::Path};

use protocol::{
    device::{GPU, LABEL, UNLISTED, is_reported},
    wire::{GenericResource, NamedGenericResource, NodeDescription, generic_resource::Resource},
};

use crate::mounts::cdi::{self, CdiDevices};

/// The maximum size of the list of devices, which managers store for every node.
const LABEL_BYTES_MAX: usize = 8 << 10;

/// Adds the devices and the GPUs of this machine to its description, for the scheduler.
pub fn describe_devices(node: &mut NodeDescription) {
    let cdi_devices = cdi::devices();

    // Only containers can ask for devices, and the plugin `docker` marks a node that runs containers.
    if let Some(engine) = &mut node.engine
        && engine.plugins.iter().any(|plugin| plugin.name == "docker")
    {
        engine.labels.insert(LABEL.to_owned(), device_list(&cdi_devices));
    }

    // The GPUs that the operator has declared take precedence.
    let resources = &mut node.resources.get_or_insert_default().generic;
    if !resources.iter().any(is_gpu) {
        resources.extend(cdi::gpus(&cdi_devices).into_iter().map(gpu_resource));
    }
}

/// Returns the names of all devices, separated by commas, or `UNLISTED` if they are too many for a label. The
/// names are sorted, so that the description of the node changes only when the devices do.
fn device_list(cdi_devices: &CdiDevices) -> String {
    let mut names = Vec::from_iter(cdi_devices.keys().cloned());
    add_device_files(Path::new(""), &mut names);
    names.sort();

    let list = names.join(",");
    if list.len() <= LABEL_BYTES_MAX { list } else { UNLISTED.to_owned() }
}

/// Adds the device files in a folder and its subfolders to `names`, except the kinds that nodes do
/// not report. Both the folder and the names are relative to `/dev`, such as `dri` and `dri/card0`.
fn add_device_files(folder: &Path, names: &mut Vec<String>) {
    let Ok(entries) = fs::read_dir(Path::new("/dev").join(folder)) else { return };
    for entry in entries.filter_map(Result::ok) {
        let name = folder.join(entry.file_name()).display().to_string();
        if !is_reported(&name) {
            continue;
        }

        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            add_device_files(Path::new(&name), names);
        }
        names.push(name);
    }
}

fn is_gpu(generic: &GenericResource) -> bool {
    match &generic.resource {
        Some(Resource::NamedResourceSpec(named)) => named.kind == GPU,
        Some(Resource::DiscreteResourceSpec(counted)) => counted.kind == GPU,
        None => false,
    }
}

/// Returns the resource for one GPU. It has the CDI name, so that an assignment names the device.
fn gpu_resource(cdi_name: &str) -> GenericResource {
    let named = NamedGenericResource { kind: GPU.to_owned(), value: cdi_name.to_owned() };
    GenericResource { resource: Some(Resource::NamedResourceSpec(named)) }
}
