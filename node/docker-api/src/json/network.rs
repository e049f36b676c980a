//! Networks. Docker has one form for them in `/networks`, and another one in tasks.

use std::collections::BTreeMap;

use protocol::wire::{self, network_spec::ConfigFrom};

use super::fields::{Fields, JsonObject};

const OVERLAY: &str = "overlay";

/// The request to create a network, in the cluster or on the engine.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct NetworkRequest {
    pub(crate) spec: wire::NetworkSpec,
    scope: String,
    is_config_only: bool,
}

impl NetworkRequest {
    /// Whether the network belongs to the cluster.
    pub(crate) fn is_of_cluster(&self) -> bool {
        let is_overlay = self.spec.driver_config.as_ref().is_some_and(|it| it.name == OVERLAY);
        (is_overlay || self.scope == "swarm" || self.spec.ingress) && !self.is_config_only
    }
}

impl JsonObject for NetworkRequest {
    fn fields(&mut self, f: &mut Fields<'_>) {
        spec_fields(&mut self.spec, f);
        f.field("Scope", &mut self.scope);
        f.field("ConfigOnly", &mut self.is_config_only);
        let mut has_ipv4 = true;
        f.always("EnableIPv4", &mut has_ipv4);
        if !has_ipv4 && self.is_of_cluster() {
            f.fail("IPv4 cannot be disabled in a Swarm scoped network");
        }
        let driver = &mut self.spec.driver_config.get_or_insert_default().name;
        if driver.is_empty() {
            (if self.spec.ingress { OVERLAY } else { "bridge" }).clone_into(driver);
        }
        let drivers = self.spec.ipam.iter_mut().flat_map(|ipam| &mut ipam.driver);
        drivers.filter(|it| it.name.is_empty()).for_each(|it| it.name = "default".to_owned());
    }
}

fn spec_fields(spec: &mut wire::NetworkSpec, f: &mut Fields<'_>) {
    f.embed(&mut spec.annotations);
    let driver = spec.driver_config.get_or_insert_default();
    f.always("Driver", &mut driver.name);
    f.always("Options", &mut driver.options);
    f.always("EnableIPv6", &mut spec.ipv6_enabled);
    f.optional("IPAM", &mut spec.ipam, |ipam, f| {
        let driver = ipam.driver.get_or_insert_default();
        f.always("Driver", &mut driver.name);
        f.always("Options", &mut driver.options);
        let mut configs = Vec::from_iter(ipam.configs.drain(..).map(IpamRange));
        f.always("Config", &mut configs);
        ipam.configs.extend(configs.into_iter().map(|range| range.0));
    });
    f.always("Internal", &mut spec.internal);
    f.always("Attachable", &mut spec.attachable);
    f.always("Ingress", &mut spec.ingress);
    let mut source = spec.config_from.take().map_or(String::new(), |ConfigFrom::Network(it)| it);
    f.nested("ConfigFrom", |f| f.always("Network", &mut source));
    spec.config_from = (!source.is_empty()).then_some(ConfigFrom::Network(source));
}

#[derive(Default)]
struct IpamRange(wire::IpamConfig);

impl JsonObject for IpamRange {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("Subnet", &mut self.0.subnet);
        f.field("IPRange", &mut self.0.range);
        f.field("Gateway", &mut self.0.gateway);
        f.field("AuxiliaryAddresses", &mut self.0.reserved);
    }
}

/// A network as `/networks` shows it: its spec with what the allocator has added.
#[derive(Default)]
pub(crate) struct NetworkResource(pub(crate) wire::Network);

impl JsonObject for NetworkResource {
    fn fields(&mut self, f: &mut Fields<'_>) {
        let network = &mut self.0;
        let is_ingress = network.is_ingress();
        let mut spec = network.spec.take().unwrap_or_default();
        spec.ingress = is_ingress;
        spec.driver_config = network.driver_state.take().or(spec.driver_config);
        spec.ipam = network.ipam.take().or(spec.ipam);
        for (driver, default) in [
            (&mut spec.driver_config, OVERLAY),
            (&mut spec.ipam.get_or_insert_default().driver, "default"),
        ] {
            let name = &mut driver.get_or_insert_default().name;
            if name.is_empty() {
                default.clone_into(name);
            }
        }
        f.always("Id", &mut network.id);
        f.field("Created", &mut network.meta.get_or_insert_default().created_at);
        f.shown("Scope", "swarm");
        f.always("EnableIPv4", &mut true);
        f.always("ConfigOnly", &mut false);
        f.always("Containers", &mut BTreeMap::new());
        spec_fields(&mut spec, f);
    }
}

impl JsonObject for wire::NetworkAttachment {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("Network", &mut self.network);
        f.field("Addresses", &mut self.addresses);
    }
}

impl JsonObject for wire::Network {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.always("ID", &mut self.id);
        f.embed(&mut self.meta);
        f.optional("Spec", &mut self.spec, |spec, f| {
            f.embed(&mut spec.annotations);
            f.field("DriverConfiguration", &mut spec.driver_config);
            f.field("IPv6Enabled", &mut spec.ipv6_enabled);
            f.field("Internal", &mut spec.internal);
            f.field("Attachable", &mut spec.attachable);
            f.field("Ingress", &mut spec.ingress);
            f.field("IPAMOptions", &mut spec.ipam);
            f.shown("Scope", "swarm");
        });
        f.always("DriverState", self.driver_state.get_or_insert_default());
        f.field("IPAMOptions", &mut self.ipam);
    }
}

impl JsonObject for wire::IpamOptions {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.always("Driver", self.driver.get_or_insert_default());
        f.field("Configs", &mut self.configs);
    }
}

impl JsonObject for wire::IpamConfig {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("Subnet", &mut self.subnet);
        f.field("Range", &mut self.range);
        f.field("Gateway", &mut self.gateway);
    }
}
