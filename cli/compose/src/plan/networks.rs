//! Which networks a deployment creates.

use std::collections::BTreeMap;

use ipnet::IpNet;
use protocol::{
    remedy,
    wire::{Network, NetworkSpec},
};

use super::{StackPlan, describe_name_conflict, is_of_stack, name_in};
use crate::{Declared, Diagnostic, Stack, overlay_subnets};

impl StackPlan {
    pub(super) fn add_networks(
        &mut self,
        stack: &Stack,
        present: &BTreeMap<String, Network>,
    ) -> Result<(), Diagnostic> {
        for network in &stack.external_networks {
            self.add_external_network(stack, network, present.get(&network.value))?;
        }

        // Managers compare names without regard to case.
        let by_lowercase: BTreeMap<_, _> =
            present.iter().map(|(name, network)| (name.to_lowercase(), network)).collect();
        for network in &stack.networks {
            let name = name_in(network.value.annotations.as_ref());
            let found =
                by_lowercase.get(&name.to_lowercase()).and_then(|found| found.spec.as_ref());
            let Some(spec) = found else {
                check_subnets(network, present)?;
                self.networks.push(network.clone());
                continue;
            };

            if spec.name_in_engine().is_some() {
                return Err(network.place.diagnostic(format!(
                    "{name} is a network in the Docker of a node, which other projects join: \
                     declare it with `external: true`"
                )));
            }
            if !present.contains_key(name) || !is_of_stack(spec.annotations.as_ref(), &stack.name) {
                return Err(network.place.diagnostic(describe_name_conflict("network", name)));
            }
        }

        // A network that names no subnet could otherwise get the one that a later network names.
        self.networks.sort_by_key(|network| overlay_subnets(&network.value).next().is_none());
        self.references.networks =
            present.iter().map(|(name, network)| (name.clone(), network.id.clone())).collect();
        Ok(())
    }

    /// Checks that an external network exists, and records one of an engine that the cluster does not know yet.
    fn add_external_network(
        &mut self,
        stack: &Stack,
        Declared { place, value: name }: &Declared<String>,
        present: Option<&Network>,
    ) -> Result<(), Diagnostic> {
        let is_project = stack.project_folder.is_some();

        match (present, stack.engine_networks.get(name)) {
            (None, None) => Err(place.diagnostic(describe_missing_network(stack, name))),
            (None, Some(name_in_engine)) => {
                let value = NetworkSpec::of_engine(name, name_in_engine);
                self.networks.push(Declared { place: place.clone(), value });
                Ok(())
            }
            (Some(network), None) if is_project && network.is_of_engine() => Err(place.diagnostic(
                "this is a network in the Docker of a node, and the leader cannot find that node",
            )),
            (Some(_), _) => Ok(()),
        }
    }
}

fn describe_missing_network(stack: &Stack, name: &str) -> String {
    let error = format!(
        "the external network does not exist: create it with {}",
        remedy::create_network(name)
    );
    if stack.project_folder.is_none() {
        return error;
    }

    format!(
        "{error}; to join a network in the Docker of a node instead, deploy as an admin while \
         that node is up"
    )
}

/// Checks that the subnets of a new network are free. Managers would accept it, but never allocate it.
pub(super) fn check_subnets(
    new: &Declared<NetworkSpec>,
    present: &BTreeMap<String, Network>,
) -> Result<(), Diagnostic> {
    for subnet in overlay_subnets(&new.value) {
        let overlaps = |taken: &IpNet| taken.contains(&subnet) || subnet.contains(taken);

        for (name, network) in present {
            let configs = network.ipam.iter().flat_map(|ipam| &ipam.configs);
            let mut subnets = configs.filter_map(|config| config.subnet.parse().ok());
            if let Some(taken) = subnets.find(overlaps) {
                return Err(new.place.diagnostic(format!(
                    "the subnet {subnet} overlaps with {taken} of the network {name}: change it"
                )));
            }
        }
    }
    Ok(())
}
