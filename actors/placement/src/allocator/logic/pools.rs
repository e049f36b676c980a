//! All resources in use, updated with each change, and the reservation of a single decision.

use std::{collections::BTreeMap, ops::RangeInclusive};

use actors_state::store::View;
use ipnet::IpNet;
use protocol::id::{NetworkId, NodeId};

use super::{
    numbers::NumberPool,
    resources::{AllocatedResource, AllocatedResources, of_network, of_node, of_service, of_task},
    subnets::{SubnetSources, Subnets, span},
};

/// All resources in use (ALLOC-3).
#[derive(Clone, Debug, Default)]
pub(crate) struct Pools {
    ports: BTreeMap<i32, NumberPool>,
    vxlans: NumberPool,
    subnets: Subnets,
    addresses: BTreeMap<NetworkId, NumberPool>,
    /// How many tasks of each node use a network.
    uses: BTreeMap<NodeId, BTreeMap<NetworkId, u32>>,
}

/// Empty pools are equal to missing ones.
impl PartialEq for Pools {
    fn eq(&self, other: &Self) -> bool {
        fn used<K: Ord>(numbers: &BTreeMap<K, NumberPool>) -> Vec<(&K, &NumberPool)> {
            numbers.iter().filter(|(_, numbers)| !numbers.is_empty()).collect()
        }
        used(&self.ports) == used(&other.ports)
            && used(&self.addresses) == used(&other.addresses)
            && self.vxlans == other.vxlans
            && self.subnets == other.subnets
            && self.uses == other.uses
    }
}

impl Pools {
    /// The resources that the objects of a view hold.
    pub(crate) fn of(view: &View) -> Self {
        let mut pools = Self::default();
        view.networks().for_each(|network| pools.take_all(&of_network(network)));
        view.nodes().for_each(|node| pools.take_all(&of_node(node)));
        view.services().for_each(|service| pools.take_all(&of_service(service)));
        let attached = view.tasks().filter(|task| !task.networks.is_empty());
        attached.for_each(|task| pools.take_all(&of_task(task)));
        pools
    }

    pub(crate) fn take_all(&mut self, holdings: &AllocatedResources) {
        holdings.iter().for_each(|holding| self.take(holding));
    }

    /// Adds a user of a resource.
    pub(crate) fn take(&mut self, holding: &AllocatedResource) {
        match holding {
            AllocatedResource::Port(protocol, port) => {
                self.ports.entry(*protocol).or_default().take((*port).into());
            }
            AllocatedResource::Vxlan(id) => self.vxlans.take((*id).into()),
            AllocatedResource::Subnet(block) => self.subnets.take(*block),
            AllocatedResource::Address(network, address) => {
                self.addresses.entry(network.clone()).or_default().take(*address);
            }
            AllocatedResource::NodeNetwork(node, network) => {
                let uses = self.uses.entry(node.clone()).or_default();
                *uses.entry(network.clone()).or_default() += 1;
            }
        }
    }

    /// Removes a user of a resource. Returns whether a resource is free now that was not.
    pub(crate) fn release(&mut self, holding: &AllocatedResource) -> bool {
        match holding {
            AllocatedResource::Port(protocol, port) => {
                self.ports.get_mut(protocol).is_some_and(|ports| ports.release((*port).into()))
            }
            AllocatedResource::Vxlan(id) => self.vxlans.release((*id).into()),
            AllocatedResource::Subnet(block) => self.subnets.release(*block),
            AllocatedResource::Address(network, address) => {
                let Some(addresses) = self.addresses.get_mut(network) else { return false };
                let is_free = addresses.release(*address);
                if addresses.is_empty() {
                    self.addresses.remove(network);
                }
                is_free
            }
            AllocatedResource::NodeNetwork(node, network) => {
                if let Some(uses) = self.uses.get_mut(node) {
                    match uses.get_mut(network) {
                        Some(1) | None => drop(uses.remove(network)),
                        Some(count) => *count -= 1,
                    }
                    if uses.is_empty() {
                        self.uses.remove(node);
                    }
                }
                false
            }
        }
    }

    fn is_used(&self, holding: &AllocatedResource) -> bool {
        match holding {
            AllocatedResource::Port(protocol, port) => {
                self.ports.get(protocol).is_some_and(|ports| ports.is_used((*port).into()))
            }
            AllocatedResource::Vxlan(id) => self.vxlans.is_used((*id).into()),
            AllocatedResource::Subnet(block) => self.subnets.overlaps(*block),
            AllocatedResource::Address(network, address) => {
                self.addresses.get(network).is_some_and(|addresses| addresses.is_used(*address))
            }
            AllocatedResource::NodeNetwork(..) => false,
        }
    }

    /// Records the last resource allocated from the range that begins with `first`.
    fn set_last_allocated(&mut self, holding: &AllocatedResource, first: u128) {
        match holding {
            AllocatedResource::Port(protocol, port) => {
                self.ports.entry(*protocol).or_default().set_last_allocated(first, (*port).into());
            }
            AllocatedResource::Vxlan(id) => self.vxlans.set_last_allocated(first, (*id).into()),
            AllocatedResource::Subnet(block) => self.subnets.set_last_allocated(*block),
            AllocatedResource::Address(network, address) => {
                self.addresses
                    .entry(network.clone())
                    .or_default()
                    .set_last_allocated(first, *address);
            }
            AllocatedResource::NodeNetwork(..) => {}
        }
    }

    /// Whether a range of a network contains a free address.
    pub(crate) fn has_free(&self, network: &NetworkId, range: &RangeInclusive<u128>) -> bool {
        self.addresses.get(network).is_none_or(|addresses| addresses.has_free(range))
    }

    /// The networks that the tasks of a node use.
    pub(crate) fn used_by(&self, node: &NodeId) -> Vec<NetworkId> {
        self.uses.get(node).into_iter().flat_map(BTreeMap::keys).cloned().collect()
    }

    /// Continues the search at the positions of `other`.
    pub(crate) fn copy_positions(&mut self, other: Self) {
        for (protocol, ports) in other.ports {
            self.ports.entry(protocol).or_default().copy_positions(ports);
        }
        for (network, addresses) in other.addresses {
            if let Some(own) = self.addresses.get_mut(&network) {
                own.copy_positions(addresses);
            }
        }
        self.vxlans.copy_positions(other.vxlans);
        self.subnets.copy_position(&other.subnets);
    }
}

/// The resources that one decision takes. They are in use as soon as they are taken.
#[derive(Debug)]
pub(crate) struct Reservation<'p> {
    pools: &'p mut Pools,
    taken: AllocatedResources,
    /// The resources that were chosen here, each with the first number of its range.
    chosen: Vec<(AllocatedResource, u128)>,
}

impl<'p> Reservation<'p> {
    pub(crate) fn new(pools: &'p mut Pools) -> Self {
        Self { pools, taken: AllocatedResources::new(), chosen: Vec::new() }
    }

    /// The networks that the tasks of a node use.
    pub(crate) fn used_by(&self, node: &NodeId) -> Vec<NetworkId> {
        self.pools.used_by(node)
    }

    /// Takes a specific resource. Returns false if it is in use.
    pub(crate) fn take(&mut self, holding: AllocatedResource) -> bool {
        let is_free = !self.pools.is_used(&holding);
        if is_free {
            self.pools.take(&holding);
            self.taken.insert(holding);
        }
        is_free
    }

    /// Becomes a further user of a resource.
    pub(crate) fn share(&mut self, holding: AllocatedResource) {
        if !self.has(&holding) {
            self.pools.take(&holding);
            self.taken.insert(holding);
        }
    }

    /// Whether this decision has taken a resource.
    pub(crate) fn has(&self, holding: &AllocatedResource) -> bool {
        self.taken.contains(holding)
    }

    /// Takes the next free port of a range.
    pub(crate) fn next_port(&mut self, protocol: i32, range: &RangeInclusive<u128>) -> Option<u32> {
        let port = self.pools.ports.entry(protocol).or_default().take_next(range)?;
        let port = u32::try_from(port).expect("the range is one of ports");
        self.record_choice(AllocatedResource::Port(protocol, port), *range.start());
        Some(port)
    }

    /// Takes the next free VXLAN ID of a range.
    pub(crate) fn next_vxlan(&mut self, range: &RangeInclusive<u128>) -> Option<u32> {
        let id = self.pools.vxlans.take_next(range)?;
        let id = u32::try_from(id).expect("the range is one of VXLAN ids");
        self.record_choice(AllocatedResource::Vxlan(id), *range.start());
        Some(id)
    }

    /// Takes the next free address of a range in a network, apart from the `avoided` ones.
    pub(crate) fn next_address(
        &mut self,
        network: &NetworkId,
        range: &RangeInclusive<u128>,
        avoided: &[u128],
    ) -> Option<u128> {
        let addresses = self.pools.addresses.entry(network.clone()).or_default();
        let address = addresses.take_next_except(range, avoided)?;
        self.record_choice(AllocatedResource::Address(network.clone(), address), *range.start());
        Some(address)
    }

    /// Takes the next free subnet of an address family.
    pub(crate) fn next_subnet(&mut self, pools: &SubnetSources, is_ipv4: bool) -> Option<IpNet> {
        let subnet = self.pools.subnets.take_next(pools, is_ipv4)?;
        let block = span(&subnet);
        self.record_choice(AllocatedResource::Subnet(block), block.0);
        Some(subnet)
    }

    fn record_choice(&mut self, holding: AllocatedResource, first: u128) {
        self.taken.insert(holding.clone());
        self.chosen.push((holding, first));
    }

    /// Keeps the resources. The next search starts after them.
    pub(crate) fn commit(self) -> AllocatedResources {
        for (holding, first) in &self.chosen {
            self.pools.set_last_allocated(holding, *first);
        }
        self.taken
    }

    /// Releases all resources. The next search is not affected.
    pub(crate) fn rollback(&mut self) {
        self.chosen.clear();
        for holding in std::mem::take(&mut self.taken) {
            self.pools.release(&holding);
        }
    }
}
