//! Compares the networks of the files with the deployed ones. No call changes a network, so a deployment that asks for other
//! settings is refused, unless `restrictions.rs` has a reason to postpone them.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    finding::FindingCode,
    remedy,
    swarm::ObjectRestrictions,
    wire::{IpamConfig, Network, NetworkSpec},
};

use super::{
    StackPlan, StackSnapshot, name_in,
    networks::check_subnets,
    restrictions::{check_obeyed, set_entry, was_stated},
};
use crate::{
    Declared, Diagnostic, Stack,
    convert::{BRIDGE_OPTION_PREFIX, Restriction, is_restricting_bridge_option},
};

impl StackPlan {
    /// Fails if a network of the files lacks a setting that they ask for, and that setting cannot be postponed.
    pub(super) fn check_network_settings(
        &mut self,
        stack: &Stack,
        cluster: &StackSnapshot,
    ) -> Result<(), Diagnostic> {
        for declared in &stack.networks {
            let name = name_in(declared.value.annotations.as_ref());
            let mut unmet = unobeyed_options(declared);

            if let Some(present) = cluster.networks.get(name).and_then(|one| one.spec.as_ref()) {
                let way_out = describe_way_out(declared, stack, &cluster.networks);
                for setting in differences(&declared.value, present, stack) {
                    let refusal = format!(
                        "the network {name} exists without `{setting}`, and a network cannot \
                         change: {way_out}"
                    );
                    let place = declared.place.clone();
                    unmet.push(Restriction { place, name: setting, refusal: Some(refusal) });
                }
                self.warn_of_other_labels(declared, present);
            }
            self.settle_network(name, &unmet)?;
        }

        for Declared { value: name, .. } in &stack.external_networks {
            let unmet = open_external_network(name, stack, cluster);
            self.settle_network(name, unmet.as_slice())?;
        }
        Ok(())
    }

    /// Postpones the `unmet` settings of a network if none of them is new. Otherwise fails for the first new one.
    fn settle_network(&mut self, name: &str, unmet: &[Restriction]) -> Result<(), Diagnostic> {
        let recorded = self.restrictions.networks.get(name);
        check_obeyed(unmet.iter().filter(|one| !was_stated(recorded, &one.name)))?;

        for Restriction { place, refusal, .. } in unmet {
            let message = place.diagnostic(refusal.as_deref().unwrap_or_default());
            self.findings.push(FindingCode::NetworkDiffers.about(name, message));
        }

        let postponed = unmet.iter().map(|one| one.name.clone()).collect();
        let entry = ObjectRestrictions { postponed, ..Default::default() };
        set_entry(&mut self.restrictions.networks, name, entry);
        Ok(())
    }

    /// Labels have no effect on the tasks, so they are no reason to refuse a deployment.
    fn warn_of_other_labels(&mut self, declared: &Declared<NetworkSpec>, present: &NetworkSpec) {
        let labels = |spec: &NetworkSpec| spec.annotations.clone().unwrap_or_default().labels;
        if labels(&declared.value) == labels(present) {
            return;
        }

        let name = name_in(present.annotations.as_ref());
        let text = format!("the network {name} exists with other labels, and keeps them");
        let finding = FindingCode::NetworkDiffers.about(name, declared.place.diagnostic(text));
        self.findings.push(finding.with_remedy("to change them, give the network a new `name`"));
    }
}

/// Returns the restricting options of a bridge that a network with another driver has.
fn unobeyed_options(declared: &Declared<NetworkSpec>) -> Vec<Restriction> {
    if driver(&declared.value) == "bridge" {
        return Vec::new();
    }

    let options = declared.value.driver_config.iter().flat_map(|driver| &driver.options);
    let restricting = options.filter(|(key, value)| is_restricting_bridge_option(key, value));
    let refused = |(key, value): (&String, &String)| Restriction {
        place: declared.place.clone(),
        name: format!("{key}: {value}"),
        refusal: Some(format!(
            "only a network with `driver: bridge` obeys {key}: remove that option, and restrict \
             the network with `internal: true`, or each port with an address"
        )),
    };
    restricting.map(refused).collect()
}

/// Returns the key `internal: true` of an external network that is not internal. The cluster does not know the settings of a
/// network in the engine of a node.
fn open_external_network(
    name: &str,
    stack: &Stack,
    cluster: &StackSnapshot,
) -> Option<Restriction> {
    let place = stack.expected_internal.get(name)?;
    let present = cluster.networks.get(name)?.spec.as_ref()?;
    if present.internal || present.name_in_engine().is_some() {
        return None;
    }

    let refusal = format!(
        "the external network {name} is not internal: name one that is, or remove this key"
    );
    Some(Restriction {
        place: place.clone(),
        name: "internal: true".to_owned(),
        refusal: Some(refusal),
    })
}

/// Returns the settings of the `wanted` network that the `present` one lacks, as a compose file writes them.
fn differences(wanted: &NetworkSpec, present: &NetworkSpec, stack: &Stack) -> Vec<String> {
    let mut settings = Vec::new();

    let switches = [
        ("internal", wanted.internal, present.internal),
        ("attachable", wanted.attachable, present.attachable),
        ("enable_ipv6", wanted.ipv6_enabled, present.ipv6_enabled),
    ];
    for (key, is_wanted, is_present) in switches {
        if is_wanted != is_present {
            settings.push(format!("{key}: {is_wanted}"));
        }
    }

    if !has_equivalent_driver(wanted, present) {
        settings.push(format!("driver: {}", driver(wanted)));
    }
    settings.extend(option_differences(wanted, present));
    settings.extend(address_differences(wanted, present, has_fixed_addresses(stack)));
    settings
}

fn driver(spec: &NetworkSpec) -> String {
    let name = spec.driver_config.as_ref().map_or("", |driver| &driver.name);
    if name.is_empty() { "overlay".to_owned() } else { name.to_lowercase() }
}

/// Whether the present driver will do. `up` makes an overlay for `driver: bridge`, and `stack deploy` may take it over.
fn has_equivalent_driver(wanted: &NetworkSpec, present: &NetworkSpec) -> bool {
    let wanted = driver(wanted);
    let present = driver(present);

    wanted == present || (wanted == "bridge" && present == "overlay")
}

/// Compares the options of the drivers. Those of a bridge mean nothing to any other network.
fn option_differences(wanted: &NetworkSpec, present: &NetworkSpec) -> Vec<String> {
    let is_bridge = driver(wanted) == "bridge";
    let [wanted, present] = [wanted, present].map(|spec| {
        let mut options = spec.driver_config.clone().unwrap_or_default().options;
        options.retain(|key, _| is_bridge || !key.starts_with(BRIDGE_OPTION_PREFIX));
        options
    });

    let keys = BTreeSet::from_iter(wanted.keys().chain(present.keys()));
    let differing = keys.into_iter().filter(|key| wanted.get(*key) != present.get(*key));
    differing.map(|key| format!("{key}: {}", wanted.get(key).map_or("(none)", |one| one))).collect()
}

/// Compares what the files say about addresses. Whatever they leave open may have any value. With fixed addresses, the
/// range is not compared, because it is then computed from them.
fn address_differences(
    wanted: &NetworkSpec,
    present: &NetworkSpec,
    has_fixed_addresses: bool,
) -> Vec<String> {
    let mut settings = Vec::new();

    for IpamConfig { subnet, gateway, range, .. } in address_configs(wanted) {
        let Some(same) = address_configs(present).iter().find(|one| one.subnet == *subnet) else {
            settings.push(format!("subnet: {subnet}"));
            continue;
        };

        if !gateway.is_empty() && *gateway != same.gateway {
            settings.push(format!("gateway: {gateway}"));
        }
        if !range.is_empty() && *range != same.range && !has_fixed_addresses {
            settings.push(format!("ip_range: {range}"));
        }
    }
    settings
}

fn address_configs(spec: &NetworkSpec) -> &[IpamConfig] {
    spec.ipam.as_ref().map_or(&[], |ipam| &ipam.configs)
}

fn has_fixed_addresses(stack: &Stack) -> bool {
    let tasks = stack.services.iter().chain(&stack.unselected).flat_map(|one| &one.spec.task);
    tasks.flat_map(|task| &task.networks).any(|attachment| !attachment.addresses.is_empty())
}

/// Says how the services get a network with the settings of the files.
fn describe_way_out(
    declared: &Declared<NetworkSpec>,
    stack: &Stack,
    present: &BTreeMap<String, Network>,
) -> String {
    let name = name_in(declared.value.annotations.as_ref());
    let mut candidates = (2..=present.len() + 2).map(|number| format!("{name:.56}-{number}"));
    let free_name = candidates.find(|one| !present.contains_key(one)).unwrap_or_default();

    let mut text = format!("to move its services to a new network, give it `name: {free_name}`");
    if check_subnets(declared, present).is_err() {
        text += " and another subnet";
    }
    // Only a project is sure to find its data again after its removal.
    if stack.project_folder.is_some() {
        text += &format!(", or run {} first", remedy::project_down(&stack.name));
    }
    text
}
