//! The labels that make the container of a project look like one of Docker Compose.
//!
//! Besides Compose's own labels, some tell the node what a spec has no field for. They stay labels, because
//! a change of a stored task spec would replace its container. Their prefix is not `swarm.`, which only admins may use.

use std::collections::BTreeMap;

use crate::wire::{ContainerSpec, Task};

/// The label with the number of a container among the replicas. The node adds it.
pub const NUMBER_LABEL: &str = "com.docker.compose.container-number";

/// Compose takes only the containers with this label for its own, so ours never have it.
pub const CONFIG_HASH_LABEL: &str = "com.docker.compose.config-hash";

/// The label with the name of the project.
pub const PROJECT_LABEL: &str = "com.docker.compose.project";
/// The label with the key of the service under `services`.
pub const SERVICE_KEY_LABEL: &str = "com.docker.compose.service";
/// The label that is `True` for the container of a run, and `False` for that of a replica.
pub const ONE_OFF_LABEL: &str = "com.docker.compose.oneoff";

const OWN_PREFIX: &str = "swarmctl.";
pub const CONTAINER_NAME_LABEL: &str = "swarmctl.container-name";
const EXPOSE_LABEL: &str = "swarmctl.expose";
/// The target of a mount follows.
const MOUNT_OPTIONS_PREFIX: &str = "swarmctl.mount-options.";

/// The name of a network follows each of these.
const INTERFACE_NAME_PREFIX: &str = "swarmctl.interface-name.";
const MAC_ADDRESS_PREFIX: &str = "swarmctl.mac-address.";

impl ContainerSpec {
    /// Adds Compose's labels, unless the files have given them other values.
    pub fn label_as_compose(&mut self, project: &str, service: &str) {
        for (key, value) in
            [(PROJECT_LABEL, project), (SERVICE_KEY_LABEL, service), (ONE_OFF_LABEL, "False")]
        {
            self.labels.entry(key.to_owned()).or_insert_with(|| value.to_owned());
        }
    }

    /// Whether the container has Compose's labels. Those of a project that release 0.3 has deployed lack them.
    pub fn is_labelled_as_compose(&self) -> bool {
        self.labels.contains_key(ONE_OFF_LABEL)
    }

    /// Returns the key of the service under `services`, as Compose's label has it.
    pub fn compose_service_key(&self) -> Option<&str> {
        self.labels.get(SERVICE_KEY_LABEL).map(String::as_str)
    }

    /// Whether Compose gives a name such as `shop-web-2` to a replica with these labels.
    pub fn is_replica_name(&self, name: &str) -> bool {
        let Some((prefix, number)) = name.rsplit_once('-') else { return false };

        number.bytes().all(|digit| digit.is_ascii_digit())
            && self.replica_name_prefix().as_deref() == Some(prefix)
    }

    /// Returns `None` for a run.
    fn replica_name_prefix(&self) -> Option<String> {
        if self.labels.get(ONE_OFF_LABEL)? == "False" { self.name_prefix() } else { None }
    }

    /// Returns how the names of a service's containers begin under Compose, such as `shop-web`.
    fn name_prefix(&self) -> Option<String> {
        Some(format!("{}-{}", self.labels.get(PROJECT_LABEL)?, self.compose_service_key()?))
    }

    /// Whether the container has a name, exposed ports or options of mounts in its labels.
    pub fn has_labelled_settings(&self) -> bool {
        self.labels.keys().any(|key| key.starts_with(OWN_PREFIX))
    }

    /// Removes the labels of this module, except for those that `other` has.
    pub fn remove_compose_labels_except(&mut self, other: &BTreeMap<String, String>) {
        self.labels.retain(|key, _| {
            let is_of_compose = [PROJECT_LABEL, SERVICE_KEY_LABEL, ONE_OFF_LABEL].contains(&&**key);
            let is_of_module = is_of_compose || key.starts_with(OWN_PREFIX);
            !is_of_module || other.contains_key(key)
        });
    }

    /// Removes all labels but the options of mounts and the names of interfaces, which a run needs as its service does.
    pub(crate) fn keep_labels_for_run(&mut self) {
        self.labels.retain(|key, _| {
            key.starts_with(MOUNT_OPTIONS_PREFIX) || key.starts_with(INTERFACE_NAME_PREFIX)
        });
    }

    /// Sets the name that the container of the current task has in its engine.
    pub fn set_container_name(&mut self, name: &str) {
        self.labels.insert(CONTAINER_NAME_LABEL.to_owned(), name.to_owned());
    }

    /// Sets the name of the interface in a network.
    pub fn set_interface_name(&mut self, network: &str, value: &str) {
        self.labels.insert(format!("{INTERFACE_NAME_PREFIX}{network}"), value.to_owned());
    }

    /// Returns the name that the files give the interface in a network.
    pub fn interface_name(&self, network: &str) -> Option<&String> {
        self.labels.get(&format!("{INTERFACE_NAME_PREFIX}{network}"))
    }

    /// Sets the MAC address of the interface in a network.
    pub fn set_mac_address(&mut self, network: &str, value: &str) {
        self.labels.insert(format!("{MAC_ADDRESS_PREFIX}{network}"), value.to_owned());
    }

    /// Returns the MAC address that the files give the interface in a network.
    pub fn mac_address(&self, network: &str) -> Option<&String> {
        self.labels.get(&format!("{MAC_ADDRESS_PREFIX}{network}"))
    }

    /// Whether the files give any interface a MAC address.
    pub fn has_mac_address(&self) -> bool {
        self.labels.keys().any(|key| key.starts_with(MAC_ADDRESS_PREFIX))
    }

    /// Sets the ports of `expose`, such as `80/tcp`.
    pub fn set_exposed_ports(&mut self, ports: &[String]) {
        if !ports.is_empty() {
            self.labels.insert(EXPOSE_LABEL.to_owned(), ports.join(","));
        }
    }

    /// Returns the ports of `expose`.
    pub fn exposed_ports(&self) -> impl Iterator<Item = &str> {
        self.labels.get(EXPOSE_LABEL).into_iter().flat_map(|ports| ports.split(','))
    }

    /// Sets options of a mount as `docker run` has them: the owner of a tmpfs, or `z` for a bind mount.
    pub fn set_mount_options(&mut self, target: &str, options: &[&str]) {
        if !options.is_empty() {
            self.labels.insert(format!("{MOUNT_OPTIONS_PREFIX}{target}"), options.join(","));
        }
    }

    /// Returns those options. Any client can have written them, so the caller takes only the ones that it knows.
    pub fn mount_options(&self, target: &str) -> impl Iterator<Item = &str> + use<'_> {
        let options = self.labels.get(&format!("{MOUNT_OPTIONS_PREFIX}{target}"));
        options.into_iter().flat_map(|options| options.split(','))
    }
}

/// Returns the labels of the container of a run. Traefik would otherwise take it for a replica of its service.
pub fn labels_of_run(project: &str, service: &str) -> BTreeMap<String, String> {
    let labels = [
        (PROJECT_LABEL, project),
        (SERVICE_KEY_LABEL, service),
        (ONE_OFF_LABEL, "True"),
        ("traefik.enable", "false"),
    ];
    labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}

/// Whether an engine accepts a name for a container, and nodes do not need it for those that fill volumes.
pub fn is_container_name(name: &str) -> bool {
    name.len() > 1
        && !name.starts_with("swarm-fill-")
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name
            .chars()
            .all(|character| character.is_ascii_alphanumeric() || "_.-".contains(character))
}

/// Whether a label can carry an option of a tmpfs. Deployers may write such labels, so `dev` and `suid` are not among them.
pub fn is_labelled_tmpfs_option(option: &str) -> bool {
    match option.split_once('=') {
        Some(("uid" | "gid" | "nr_inodes", number)) => {
            !number.is_empty() && number.bytes().all(|digit| digit.is_ascii_digit())
        }
        Some(_) => false,
        None => matches!(option, "exec" | "noatime" | "nodiratime" | "relatime"),
    }
}

impl Task {
    /// Returns the `container_name` of the task's service. Among several replicas, only the first has it.
    pub fn container_name(&self) -> Option<&str> {
        let name = self.container()?.labels.get(CONTAINER_NAME_LABEL)?;
        (self.slot <= 1 && is_container_name(name)).then_some(name)
    }

    /// Returns the number of the task's container among its replicas. The slots of jobs begin at 0, and the tasks of
    /// global services have none.
    pub fn container_number(&self) -> u64 {
        if self.job_iteration.is_some() { self.slot + 1 } else { self.slot.max(1) }
    }

    /// Returns the name that Compose gives the container of a replica without a `container_name`, such as `shop-web-1`.
    pub fn replica_name(&self) -> Option<String> {
        let prefix = self.container()?.replica_name_prefix()?;

        Some(format!("{prefix}-{}", self.container_number()))
    }

    /// Returns the name that Compose would give the task's container; `None` outside a project.
    pub fn compose_name(&self) -> Option<String> {
        if let Some(name) = self.container_name() {
            return Some(name.to_owned());
        }

        let of_run = || {
            let container =
                self.container().filter(|container| container.is_labelled_as_compose())?;
            Some(format!("{}-run-{:.12}", container.name_prefix()?, self.id))
        };
        self.replica_name().or_else(of_run).filter(|name| is_container_name(name))
    }
}
