//! Reads from the engine's description of a container what was fixed at its creation: the volumes that its image declares,
//! and the namespaces that it shares.

use std::{collections::BTreeMap, path::Path};

use protocol::{
    container_option::Namespace, image_volume::is_generated_name, swarm::DeclaredVolumes,
};
use serde_json::Value;

use crate::engine::answers::{self, items, text};

/// Returns the volumes of a container's image, which the engine has copied into the container's configuration.
pub(super) fn declared_volumes(container: &Value) -> DeclaredVolumes {
    let paths = DeclaredVolumes::new(answers::keys(&container["Config"]["Volumes"])).paths;
    let is_mounted = |path: &str| {
        let mounts = items(&container["HostConfig"]["Mounts"]);
        let mut targets =
            mounts.map(|mount| text(&mount["Target"])).chain(short_mount_targets(container));
        targets.any(|target| Path::new(target) == Path::new(path))
    };

    let anonymous_paths = paths.iter().filter(|path| !is_mounted(path)).cloned().collect();

    let mut generated_names = BTreeMap::new();
    for mount in items(&container["Mounts"]) {
        let name = text(&mount["Name"]);
        if is_generated_name(name) {
            generated_names.insert(text(&mount["Destination"]).to_owned(), name.to_owned());
        }
    }
    DeclaredVolumes { paths, anonymous_paths, generated_names }
}

/// Returns the targets of the mounts that a container has in the notations of `--volume` and `--tmpfs`.
fn short_mount_targets(container: &Value) -> impl Iterator<Item = &str> {
    let host = &container["HostConfig"];
    let of_binds = answers::texts(&host["Binds"]).filter_map(|bind| bind.split(':').nth(1));
    of_binds.chain(answers::keys(&host["Tmpfs"]).map(String::as_str))
}

/// Returns the namespaces that a `HostConfig` takes from other containers, each with the ID of that container.
pub(super) fn shared_namespaces(host: &Value) -> Vec<(Namespace, String)> {
    let modes = [
        (Namespace::Network, "NetworkMode"),
        (Namespace::Ipc, "IpcMode"),
        (Namespace::Pid, "PidMode"),
    ];

    let shared = modes.into_iter().filter_map(|(namespace, field)| {
        Some((namespace, text(&host[field]).strip_prefix("container:")?.to_owned()))
    });
    shared.collect()
}
