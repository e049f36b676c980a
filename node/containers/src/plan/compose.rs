//! What the container of a Compose project has beyond its spec: its number, its exposed ports, and options of its tmpfs
//! mounts.

use bollard::models::{ContainerCreateBody, HostConfig, Mount, MountType};
use protocol::{
    compose_container::{CONFIG_HASH_LABEL, NUMBER_LABEL, is_labelled_tmpfs_option},
    wire,
};

use super::network_name;

const TRAEFIK_NETWORK_LABEL: &str = "traefik.docker.network";

/// Numbers a container as Compose does, and exposes its ports. Proxies such as Traefik read both.
pub(super) fn describe(
    task: &wire::Task,
    container: &wire::ContainerSpec,
    body: &mut ContainerCreateBody,
) {
    if !container.is_labelled_as_compose() {
        return;
    }

    let labels = body.labels.get_or_insert_default();
    labels.entry(NUMBER_LABEL.to_owned()).or_insert(task.container_number().to_string());
    labels.remove(CONFIG_HASH_LABEL);

    // The engine refuses exposed ports in the network of another container.
    if container.instructions().network_owner().is_some() {
        return;
    }
    let published = task.endpoint.iter().flat_map(|endpoint| &endpoint.ports).map(|port| {
        format!("{}/{}", port.target_port, port.protocol().as_str_name().to_lowercase())
    });
    for port in published.chain(container.exposed_ports().map(str::to_owned)) {
        let exposed = body.exposed_ports.get_or_insert_default();
        if !exposed.contains(&port) {
            exposed.push(port);
        }
    }
}

/// Tells Traefik to use the only network that the files give a container. It would otherwise pick any, also one that this
/// node has added for published ports.
pub(super) fn name_traefik_network(task: &wire::Task, body: &mut ContainerCreateBody) {
    let attached = task.networks.iter().filter_map(|attachment| attachment.network.as_ref());
    let own = Vec::from_iter(attached.filter(|network| !network.is_ingress()));
    let [network] = own[..] else { return };

    let labels = body.labels.get_or_insert_default();
    if network.is_of_engine() && labels.keys().any(|key| key.starts_with("traefik.")) {
        labels.entry(TRAEFIK_NETWORK_LABEL.to_owned()).or_insert(network_name(network).clone());
    }
}

/// Moves the tmpfs mounts with options to the notation of `--tmpfs`. Only that has an owner, and `exec` on engines before
/// version 27.
pub(super) fn pass_tmpfs_options(container: &wire::ContainerSpec, host: &mut HostConfig) {
    let Some(mounts) = &mut host.mounts else { return };

    mounts.retain(|mount| {
        let Some(options) = tmpfs_options(container, mount) else { return true };
        let target = mount.target.clone().unwrap_or_default();
        host.tmpfs.get_or_insert_default().insert(target, options.join(","));
        false
    });
}

/// Returns all options of a tmpfs that needs that notation.
fn tmpfs_options(container: &wire::ContainerSpec, mount: &Mount) -> Option<Vec<String>> {
    let given = mount.tmpfs_options.as_ref().filter(|_| mount.typ == Some(MountType::TMPFS))?;
    let labelled = container.mount_options(mount.target.as_deref()?);
    // Deployers can write the label, but not the options of the mount.
    let may_execute = given.options.iter().flatten().any(|flag| *flag == ["exec"]);
    let known = labelled
        .filter(|option| is_labelled_tmpfs_option(option) && (*option != "exec" || may_execute));
    let mut options = Vec::from_iter(known.map(str::to_owned));
    if options.is_empty() {
        return None;
    }

    options.extend(given.size_bytes.map(|bytes| format!("size={bytes}")));
    options.extend(given.mode.map(|mode| format!("mode={mode:o}")));
    if mount.read_only == Some(true) {
        options.push("ro".to_owned());
    }
    Some(options)
}
