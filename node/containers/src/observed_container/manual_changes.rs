//! Decides what an operator has changed in a running container with Docker's own commands.

use std::collections::BTreeSet;

use actors_agent::agent::traits::ExecutorError;
use network::{ContainerSetup, GATEWAY};
use protocol::wire::{self, task_spec::Runtime};
use serde_json::Value;

use super::endpoints::ObservedEndpoints;
use crate::{
    engine::answers::text,
    plan::{GatewayUse, NAME_LABEL, is_gateway, joins_host, network_names, resources},
};

/// The status of a task after `docker pause`. It is not undone, because `docker commit` and backups
/// rely on the pause.
pub(crate) const PAUSED: &str = "the container is paused: continue it with `docker unpause`";

/// What Docker's commands can change while a container keeps its processes.
#[derive(Clone, Debug)]
pub(crate) struct ChangeableSettings {
    pub(crate) is_paused: bool,
    pub(crate) has_restart_policy: bool,
    pub(crate) name: String,
    /// Whether it was created with another name.
    is_renamed: bool,
    /// `None` unless the engine lists them.
    pub(crate) endpoints: Option<ObservedEndpoints>,
    memory: Option<i64>,
    memory_reservation: Option<i64>,
    memory_swap: Option<i64>,
    nano_cpus: Option<i64>,
    pids: Option<i64>,
}

impl ChangeableSettings {
    /// Reads the inspection of a container.
    pub(crate) fn new(container: &Value) -> Self {
        let (config, host) = (&container["Config"], &container["HostConfig"]);
        let name = container["Name"].as_str().map(|name| name.trim_start_matches('/'));
        let names = name.zip(config["Labels"][NAME_LABEL].as_str());
        // The engine drops a limit that the kernel lacks.
        let limit = |name: &str| host[name].as_i64().filter(|limit| *limit > 0);
        Self {
            is_paused: container["State"]["Status"] == "paused",
            has_restart_policy: !matches!(text(&host["RestartPolicy"]["Name"]), "" | "no"),
            name: name.unwrap_or_default().to_owned(),
            is_renamed: names.is_some_and(|(now, first)| now != first),
            endpoints: ObservedEndpoints::read(container),
            memory: limit("Memory"),
            memory_reservation: limit("MemoryReservation"),
            memory_swap: limit("MemorySwap"),
            nano_cpus: limit("NanoCpus"),
            pids: limit("PidsLimit"),
        }
    }

    /// Whether the container has a name that the cluster does not give it.
    pub(crate) fn is_renamed_by_operator(&self, task: &wire::Task) -> bool {
        // A task that takes a container over gives it its own name, which ends with its ID.
        let is_named_by_cluster =
            self.name.ends_with(&task.id) || task.compose_name().as_ref() == Some(&self.name);

        self.is_renamed && !is_named_by_cluster
    }

    /// Returns the error of a container that has left a network of its task.
    pub(crate) fn disconnection(
        &self,
        task: &wire::Task,
        has_ingress: bool,
    ) -> Option<ExecutorError> {
        let (wanted, found) = self.networks(task, has_ingress)?;
        let lost = wanted.difference(&found).next()?;
        Some(ExecutorError::Failed(format!(
            "the container has lost its interface to the network {lost}"
        )))
    }

    /// Describes the changes with which the container runs on. The text is empty if there are none.
    pub(crate) fn describe(
        &self,
        task: &wire::Task,
        node: &wire::NodeDescription,
        has_ingress: bool,
    ) -> String {
        let mut changes = Vec::new();
        if self.is_renamed_by_operator(task) {
            changes.push(format!("renamed to {}", self.name));
        }
        if let Some((wanted, found)) = self.networks(task, has_ingress) {
            changes.extend(found.difference(&wanted).map(|name| format!("connected to {name}")));
        }
        let planned = match task.spec.as_ref().and_then(|spec| spec.runtime.as_ref()) {
            Some(Runtime::Container(container)) => resources(task, container, node),
            _ => Default::default(),
        };
        for (limit, found, wanted) in [
            ("memory limit", self.memory, planned.memory),
            ("memory reservation", self.memory_reservation, planned.memory_reservation),
            ("CPU limit", self.nano_cpus, planned.nano_cpus),
            // Engines have defaults for these.
            ("swap limit", planned.memory_swap.and(self.memory_swap), planned.memory_swap),
            ("process limit", planned.pids_limit.and(self.pids), planned.pids_limit),
        ] {
            if found.is_some() && found != wanted {
                changes.push(format!("another {limit}"));
            }
        }
        let changes = (!changes.is_empty()).then(|| {
            format!("the container was changed outside of swarmd: {}", changes.join(", "))
        });
        let paused = self.is_paused.then(|| PAUSED.to_owned());
        Vec::from_iter(paused.into_iter().chain(changes)).join("; ")
    }

    /// Says that the container lacks a MAC address of its spec. Older engines ignore one, or lose it at a reboot.
    pub(crate) fn describe_lost_mac_address(&self, task: &wire::Task) -> Option<String> {
        let container = task.container()?;

        for (network, endpoint) in &self.endpoints.as_ref()?.0 {
            let found = &endpoint.mac_address;
            let Some(wanted) = container.mac_address(network) else { continue };
            if !found.is_empty() && !found.eq_ignore_ascii_case(&wanted.replace('-', ":")) {
                return Some(format!(
                    "its Docker engine has given it the MAC address {found} instead of {wanted}: \
                     with Engine 28 or later, `swarmctl restart` restores it"
                ));
            }
        }
        None
    }

    /// Returns the networks that the container should have, and those that it has.
    fn networks(
        &self,
        task: &wire::Task,
        has_ingress: bool,
    ) -> Option<(BTreeSet<String>, BTreeSet<String>)> {
        let has_own_network = !joins_host(task) && task.instructions().network_owner().is_none();
        let endpoints = self.endpoints.as_ref().filter(|_| has_own_network)?;
        let known_name =
            |name: &String| if is_gateway(name) { GATEWAY.to_owned() } else { name.clone() };
        let mut found = BTreeSet::from_iter(endpoints.0.keys().map(known_name));
        let mut wanted = network_names(task, has_ingress);

        let setup = ContainerSetup::of(task);
        let has_routers = has_ingress || !setup.overlays.is_empty();
        let is_routed_out =
            setup.overlays.iter().any(|overlay| endpoints.is_routed_out_by(overlay));
        if has_routers && GatewayUse::of(task).is_needed(is_routed_out) {
            wanted.insert(GATEWAY.to_owned());
        }
        // A container that release 0.6 has started is in the ingress network beside its other overlay networks.
        if let Some(ingress) = setup.ingress.filter(|ingress| found.contains(&ingress.network_name))
        {
            wanted.insert(ingress.network_name);
        }

        // Podman has another name for the default network.
        if wanted.contains("bridge") && found.remove("podman") {
            found.insert("bridge".to_owned());
        }
        Some((wanted, found))
    }
}
