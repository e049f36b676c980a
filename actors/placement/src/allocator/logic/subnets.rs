//! The subnets in use, and the choice of the next one.
//!
//! A "route" here is an entry in the IP routing table of a node, and not an HTTP route.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
    ops::RangeInclusive,
};

use actors_state::store::View;
use ipnet::IpNet;
use protocol::{
    defaults,
    overlay::{NARROW_PREFIX, SUBNETS_LABEL, SUBNETS_MAX},
};

use super::numbers::RangeSet;

/// An address as a number. IPv4 and IPv6 addresses have distinct numbers.
pub(crate) fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().into(),
        IpAddr::V6(address) => address.into(),
    }
}

/// The address for a number.
pub(crate) fn address(number: u128) -> IpAddr {
    Ipv6Addr::from(number).to_canonical()
}

/// The numbers of the first and last address of a subnet.
pub(crate) fn span(subnet: &IpNet) -> (u128, u128) {
    (number(subnet.network()), number(subnet.broadcast()))
}

/// The numbers of the assignable addresses of a subnet: all but the network address and the IPv4 broadcast
/// address. Can be empty.
pub(crate) fn hosts(subnet: &IpNet) -> RangeInclusive<u128> {
    let (first, last) = span(subnet);
    let last = if subnet.addr().is_ipv4() { last.saturating_sub(1) } else { last };
    first.saturating_add(1)..=last
}

/// An address range that is divided into subnets of one size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct AddressPool {
    range: IpNet,
    prefix: u8,
}

impl AddressPool {
    fn new(range: IpNet, prefix: u8) -> Option<Self> {
        let fits = (range.prefix_len()..=range.max_prefix_len()).contains(&prefix);
        fits.then_some(Self { range: range.trunc(), prefix })
    }

    /// The number of addresses in each subnet.
    fn step(&self) -> u128 {
        1_u128.checked_shl((self.range.max_prefix_len() - self.prefix).into()).unwrap_or(u128::MAX)
    }
}

/// Where automatic subnets come from.
pub(crate) struct SubnetSources {
    pools: Vec<AddressPool>,
    /// The addresses that nodes have routes to. The containers of a network that overlaps these
    /// addresses could not reach them.
    routed: RangeSet,
    /// The part of `routed` whose routes each stand for one network, and not for a range of many.
    narrowly_routed: RangeSet,
}

impl SubnetSources {
    /// Reads the address pools of the cluster, and the IP routes of all nodes, which new subnets should
    /// avoid. Narrow routes are also kept apart, so that they can still be avoided if a wide route covers all
    /// pools.
    pub(crate) fn of(view: &View) -> Self {
        let mut routed = RangeSet::default();
        let mut narrowly_routed = RangeSet::default();
        for subnet in routes_of_nodes(view) {
            let (first, last) = span(&subnet);
            routed.insert(first, last);
            if subnet.prefix_len() >= NARROW_PREFIX {
                narrowly_routed.insert(first, last);
            }
        }

        Self { pools: pools(view), routed, narrowly_routed }
    }
}

/// Returns the subnets to which nodes have IP routes. Each node lists them in a label, such as
/// `10.0.0.0/16,192.168.1.0/24`. The label is among the engine labels also on a `swarmd` node. Invalid and
/// surplus entries are skipped, so that a faulty node cannot stop the allocator.
fn routes_of_nodes(view: &View) -> impl Iterator<Item = IpNet> {
    let engines = view.nodes().filter_map(|node| node.description.as_ref()?.engine.as_ref());
    let lists = engines.filter_map(|engine| engine.labels.get(SUBNETS_LABEL));
    lists.flat_map(|list| list.split(',').take(SUBNETS_MAX)).filter_map(|text| text.parse().ok())
}

/// The address pools of the cluster. Pools that cannot be parsed or divided are skipped.
fn pools(view: &View) -> Vec<AddressPool> {
    let settings = view.default_cluster().map(|cluster| &cluster.rest);
    let prefix = settings.map_or(0, |settings| settings.subnet_size);
    let prefix =
        u8::try_from(prefix).ok().filter(|prefix| *prefix > 0).unwrap_or(defaults::SUBNET_SIZE);
    let named = settings.map_or(&[][..], |settings| &settings.default_address_pool);
    let ranges = match named {
        [] => vec![defaults::ADDRESS_POOL],
        named => named.iter().map(String::as_str).collect(),
    };
    let ranges = ranges.into_iter().filter_map(|range| range.parse().ok());
    ranges.filter_map(|range| AddressPool::new(range, prefix)).collect()
}

/// The subnets in use.
#[derive(Clone, Debug, Default)]
pub(crate) struct Subnets {
    /// The numbers of the first and last address of each subnet, and its number of users.
    blocks: BTreeMap<(u128, u128), u32>,
    /// The addresses of all subnets.
    covered: RangeSet,
    /// The first number of the last subnet allocated. It only determines where the next search starts.
    last: Option<u128>,
}

impl PartialEq for Subnets {
    fn eq(&self, other: &Self) -> bool {
        (&self.blocks, &self.covered) == (&other.blocks, &other.covered)
    }
}

impl Subnets {
    /// Adds a user of a subnet.
    pub(crate) fn take(&mut self, (first, last): (u128, u128)) {
        *self.blocks.entry((first, last)).or_default() += 1;
        self.covered.insert(first, last);
    }

    /// Removes a user of a subnet. Returns whether this was the last one.
    pub(crate) fn release(&mut self, block: (u128, u128)) -> bool {
        match self.blocks.get_mut(&block) {
            Some(1) => drop(self.blocks.remove(&block)),
            Some(users) => {
                *users -= 1;
                return false;
            }
            None => return false,
        }
        let (first, last) = block;
        self.covered.remove(first, last);
        // Subnets are nested or disjoint. Nested ones exist only in a store that other software has
        // written.
        let others: Vec<_> = self.blocks.keys().filter(|other| overlap(other, &block)).collect();
        for (from, to) in others {
            self.covered.insert(*from, *to);
        }
        true
    }

    /// Whether a subnet overlaps with one in use.
    pub(crate) fn overlaps(&self, (first, last): (u128, u128)) -> bool {
        self.covered.last_within(first, last).is_some()
    }

    /// Takes the next free subnet of an address family after the last one allocated. The caller records it
    /// with `set_last_allocated`.
    pub(crate) fn take_next(&mut self, sources: &SubnetSources, is_ipv4: bool) -> Option<IpNet> {
        let pools: Vec<_> =
            sources.pools.iter().filter(|pool| pool.range.addr().is_ipv4() == is_ipv4).collect();

        // The search begins behind the last subnet, passes the other pools, and wraps around.
        let current = self.last.and_then(|last| {
            let position = pools.iter().position(|pool| {
                let (first, end) = span(&pool.range);
                (first..=end).contains(&last)
            })?;
            Some((position, last.checked_add(pools[position].step())?))
        });
        let (position, behind) = current.unwrap_or((0, 0));
        let (before, rest) = pools.split_at(position);
        let behind = rest.first().map(|pool| (*pool, behind));
        let others = rest.iter().skip(1).chain(before).chain(rest.first());
        let all = behind.into_iter().chain(others.map(|pool| (*pool, 0)));

        // The subnet should avoid all routes of nodes. But a wide route such as 10.0.0.0/8 can
        // cover every pool, so the second attempt avoids only narrow routes, and the third avoids
        // none.
        let free_outside = |avoided: &RangeSet| {
            all.clone().find_map(|(pool, from)| self.free(pool, from, avoided))
        };
        let subnet = free_outside(&sources.routed)
            .or_else(|| free_outside(&sources.narrowly_routed))
            .or_else(|| free_outside(&RangeSet::default()))?;

        self.take(span(&subnet));
        Some(subnet)
    }

    /// Records the last subnet allocated.
    pub(crate) fn set_last_allocated(&mut self, (first, _): (u128, u128)) {
        self.last = Some(first);
    }

    /// The first free subnet of a pool that starts at `from` or later, and has no address in
    /// `avoided`.
    fn free(&self, pool: &AddressPool, from: u128, avoided: &RangeSet) -> Option<IpNet> {
        let ((begin, end), step) = (span(&pool.range), pool.step());
        let mut first = begin.max(from);
        loop {
            first = begin.checked_add((first - begin).checked_next_multiple_of(step)?)?;
            let last = first.checked_add(step - 1)?;
            if last > end {
                return None;
            }

            let allocated = self.covered.last_within(first, last);
            match allocated.or_else(|| avoided.last_within(first, last)) {
                Some((_, used)) => first = used.checked_add(1)?,
                None => return IpNet::new(address(first), pool.prefix).ok(),
            }
        }
    }

    /// Continues the search at the position of `other`.
    pub(crate) fn copy_position(&mut self, other: &Self) {
        self.last = other.last;
    }
}

fn overlap((first, last): &(u128, u128), (other_first, other_last): &(u128, u128)) -> bool {
    first <= other_last && other_first <= last
}
