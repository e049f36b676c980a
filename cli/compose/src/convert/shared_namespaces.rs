//! `service:NAME` under `network_mode`, `ipc` or `pid`: a service whose container is in a namespace of that of another
//! service, its *owner*.

use std::collections::BTreeMap;

use protocol::{
    container_option::Namespace,
    image::is_host,
    wire::{ServiceSpec, service_spec::Mode},
};

use super::scope::StackScope;
use crate::tree::Node;

/// The keys that describe a network stack, which only its owner can do.
const KEYS_OF_OWNER: [&str; 7] =
    ["dns", "extra_hosts", "hostname", "links", "mac_address", "networks", "ports"];

/// A namespace that a service gets from another one.
#[derive(Clone, Copy)]
pub(crate) struct SharedNamespace<'n> {
    pub(crate) namespace: Namespace,
    /// The key of the other service.
    pub(crate) owner: &'n str,
}

/// Returns the namespaces that a service gets from other services, its network first.
pub(crate) fn of(service: &Node) -> impl Iterator<Item = SharedNamespace<'_>> {
    Namespace::ALL.into_iter().filter_map(|namespace| {
        let owner = service.text_of(namespace.compose_key()).strip_prefix("service:")?;
        Some(SharedNamespace { namespace, owner })
    })
}

/// Refuses the services that cannot share the namespaces of their owners.
pub(super) fn check(
    services: &Node,
    specs: &BTreeMap<&str, ServiceSpec>,
    scope: &mut StackScope<'_, '_>,
) {
    for (key, spec) in specs {
        let Some(service) = services.get(key) else { continue };
        let Some(SharedNamespace { namespace, owner }) = of(service).next() else { continue };
        // `depends_on` reports an owner that does not exist.
        let Some(owner_spec) = specs.get(owner) else { continue };

        let noun = namespace.noun();
        let is_network = namespace == Namespace::Network;
        let key_of_owner = KEYS_OF_OWNER.iter().find(|key| service.get(key).is_some());

        let refusal = if is_network && let Some(key) = key_of_owner {
            format!("this service shares the network of {owner}: move `{key}` to {owner}")
        } else if let Some(other) = of(service).find(|shared| shared.owner != owner) {
            format!(
                "a service can share the namespaces of only one other: name either {owner} or {}",
                other.owner
            )
        } else if let Some(next) = services.get(owner).and_then(|owner| of(owner).next()) {
            format!(
                "{owner} itself shares the {} of {}, and so cannot pass on its {noun}: name a \
                 service that shares nothing",
                next.namespace.noun(),
                next.owner
            )
        } else if is_network && !spec.http.is_empty() {
            format!("this service shares the network of {owner}: move the HTTP routes to {owner}")
        } else if !is_single_container(owner_spec) || !(is_single_container(spec) || spec.is_job())
        {
            let shared = if is_network { "network" } else { "namespace" };
            format!("only single containers can share a {shared}: give both services one replica")
        } else {
            continue;
        };
        scope.refuse(&service.get(namespace.compose_key()).unwrap_or(service).place, refusal);
    }
}

fn is_single_container(spec: &ServiceSpec) -> bool {
    let is_single = matches!(spec.mode, Some(Mode::Replicated(mode)) if mode.replicas <= 1);
    let is_process = spec.container().is_some_and(|container| is_host(&container.image));
    is_single && !spec.is_autoscaled() && !is_process
}
