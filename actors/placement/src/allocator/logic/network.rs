//! Allocation of networks: each configuration gets a subnet and a gateway, and each IPv4 subnet a VXLAN ID.

use std::{collections::BTreeMap, net::IpAddr, ops::RangeInclusive, sync::Arc};

use ipnet::IpNet;
use protocol::{
    id::NetworkId,
    objects::Network,
    wire::{self, Driver, IpamConfig, IpamOptions, NetworkSpec, ipam_config::AddressFamily},
};

use super::{
    error::AllocationError,
    pools::{Pools, Reservation},
    resources::{AllocatedResource, parse_address},
    subnets::{SubnetSources, address, hosts, number, span},
};
use crate::former_addresses;

const OVERLAY: &str = "overlay";
const DEFAULT_IPAM: &str = "default";
/// Drivers of node-local networks.
const LOCAL: [&str; 4] = ["bridge", "host", "macvlan", "ipvlan"];
const VXLAN_OPTION: &str = "com.docker.network.driver.overlay.vxlanid_list";
const VXLAN_IDS: RangeInclusive<u128> = 4096..=0xff_ffff;

/// Whether a network has its driver state and its addresses.
pub(crate) fn is_allocated(network: &wire::Network) -> bool {
    network.driver_state.is_some() && network.ipam.is_some()
}

/// Whether a network is node-local. Tasks and services have no addresses in such a network.
pub(crate) fn is_local(network: &wire::Network) -> bool {
    LOCAL.contains(&driver_name(network))
}

fn driver_name(network: &wire::Network) -> &str {
    let asked = network.spec.as_ref().and_then(|spec| spec.driver_config.as_ref());
    let driver = network.driver_state.as_ref().or(asked);
    driver.map(|driver| &*driver.name).filter(|name| !name.is_empty()).unwrap_or(OVERLAY)
}

/// The VXLAN IDs in the options of a driver; `None` if they cannot be parsed.
pub fn vxlan_ids(options: &BTreeMap<String, String>) -> Option<Vec<u32>> {
    let Some(list) = options.get(VXLAN_OPTION) else { return Some(Vec::new()) };
    list.split(',').map(|id| id.trim().parse().ok()).collect()
}

/// A subnet of an allocated network.
pub(crate) struct Subnet {
    pub(crate) net: IpNet,
    /// The numbers of the addresses that are assigned automatically.
    range: RangeInclusive<u128>,
}

/// The subnets of an allocated network, in order.
fn subnets(network: &wire::Network) -> impl Iterator<Item = Subnet> + '_ {
    let configs = network.ipam.iter().flat_map(|ipam| &ipam.configs);
    configs.filter_map(|config| {
        let net: IpNet = config.subnet.parse().ok()?;
        let all = hosts(&net);
        let range = match config.range.parse::<IpNet>() {
            Ok(range) => {
                let (first, last) = span(&range);
                first.max(*all.start())..=last.min(*all.end())
            }
            Err(_) => all,
        };
        Some(Subnet { net, range })
    })
}

/// Takes the next free address of a network and returns it with the prefix length. Those of removed services come last.
pub(crate) fn next_address(
    network: &Network,
    draft: &mut Reservation<'_>,
) -> Result<String, AllocationError> {
    let former =
        Vec::from_iter(former_addresses::all(network).filter_map(|text| parse_address(text)));

    let mut next_except = |avoided: &[u128]| {
        subnets(&network.body).find_map(|subnet| {
            let found = draft.next_address(&network.id, &subnet.range, avoided)?;
            Some(format!("{}/{}", address(found), subnet.net.prefix_len()))
        })
    };
    next_except(&former).or_else(|| next_except(&[])).ok_or_else(|| full(network))
}

/// Takes the `preferred` address if it is free, and otherwise the next one.
pub(super) fn preferred_or_next_address(
    network: &Network,
    preferred: Option<&str>,
    draft: &mut Reservation<'_>,
) -> Result<String, AllocationError> {
    if let Some(preferred) = preferred
        && let Ok(taken) = exact_address(network, preferred, draft)
    {
        return Ok(taken);
    }
    next_address(network, draft)
}

/// Returns the copy of a network that its tasks and nodes carry.
pub(super) fn attached_copy(network: &Network) -> wire::Network {
    wire::Network { former_addresses: Vec::new(), ..network.into() }
}

/// The error for a network without a free address.
fn full(network: &Network) -> AllocationError {
    let (mut names, mut count) = (Vec::new(), 0_u128);
    for Subnet { net, range } in subnets(&network.body) {
        names.push(net.to_string());
        count = count.saturating_add(range.end().saturating_add(1).saturating_sub(*range.start()));
    }
    let usage = format!(
        "{} is full, {count} of {count} addresses of {} are in use; remove tasks, or create a \
         network with a larger subnet",
        network.name(),
        names.join(" and ")
    );
    AllocationError::Address { network: network.id.clone(), usage }
}

/// Whether a network has a free address.
pub(crate) fn has_room(network: &Network, pools: &Pools) -> bool {
    subnets(&network.body).any(|subnet| pools.has_free(&network.id, &subnet.range))
}

/// Takes the requested address of a network and returns it with the prefix length.
pub(crate) fn exact_address(
    network: &Network,
    text: &str,
    draft: &mut Reservation<'_>,
) -> Result<String, AllocationError> {
    let number = parse_address(text).ok_or_else(|| invalid("address", text))?;
    let subnet = subnets(&network.body).find(|subnet| hosts(&subnet.net).contains(&number));
    let taken = subnet
        .filter(|_| draft.take(AllocatedResource::Address(network.id.clone(), number)))
        .map(|subnet| {
            let prefix = subnet.net.prefix_len();
            format!("{}/{prefix}", address(number))
        });
    let (address, network) = (text.to_owned(), network.id.clone());
    taken.ok_or(AllocationError::RequestedAddress { address, network })
}

fn invalid(what: &'static str, text: &str) -> AllocationError {
    AllocationError::Invalid { what, text: text.to_owned() }
}

/// The network with its driver state and addresses.
pub(crate) fn allocated(
    network: &Network,
    pools: &SubnetSources,
    draft: &mut Reservation<'_>,
) -> Result<Network, AllocationError> {
    let body = &*network.body;
    let name = driver_name(body);
    let (driver_state, ipam) = if LOCAL.contains(&name) {
        let driver = Driver { name: name.to_owned(), ..Default::default() };
        (driver, IpamOptions { driver: Some(Driver::default()), ..Default::default() })
    } else if name == OVERLAY {
        let ipam = ipam(&network.id, body, pools, draft)?;
        (overlay(body.spec.as_ref(), &ipam, draft)?, ipam)
    } else {
        return Err(AllocationError::Plugin(name.to_owned()));
    };
    let body = wire::Network { driver_state: Some(driver_state), ipam: Some(ipam), ..body.clone() };
    Ok(Network { body: Arc::new(body), ..network.clone() })
}

/// The address configuration of an overlay network: the existing one, else that of the spec, else one IPv4
/// subnet.
fn ipam(
    id: &NetworkId,
    body: &wire::Network,
    pools: &SubnetSources,
    draft: &mut Reservation<'_>,
) -> Result<IpamOptions, AllocationError> {
    let asked = body.spec.as_ref().and_then(|spec| spec.ipam.as_ref());
    let had = body.ipam.as_ref().filter(|ipam| !ipam.configs.is_empty());
    let wish = had.or(asked).cloned().unwrap_or_default();
    let driver = wish.driver.unwrap_or_default();
    if !["", DEFAULT_IPAM].contains(&&*driver.name) {
        return Err(AllocationError::Plugin(driver.name));
    }
    let mut configs = wish.configs;
    if configs.is_empty() {
        configs.push(IpamConfig { family: AddressFamily::Ipv4.into(), ..Default::default() });
    }
    configs.iter_mut().try_for_each(|config| complete(id, config, pools, draft))?;
    let driver = Driver { name: DEFAULT_IPAM.to_owned(), ..driver };
    Ok(IpamOptions { driver: Some(driver), configs })
}

/// Fills in a missing subnet and gateway.
fn complete(
    id: &NetworkId,
    config: &mut IpamConfig,
    pools: &SubnetSources,
    draft: &mut Reservation<'_>,
) -> Result<(), AllocationError> {
    let subnet = if config.subnet.is_empty() {
        let is_ipv4 = config.family != i32::from(AddressFamily::Ipv6);
        draft.next_subnet(pools, is_ipv4).ok_or(AllocationError::Subnet)?
    } else {
        let subnet: IpNet = config.subnet.parse().map_err(|_| invalid("subnet", &config.subnet))?;
        if !draft.take(AllocatedResource::Subnet(span(&subnet))) {
            return Err(AllocationError::Overlap(config.subnet.clone()));
        }
        subnet.trunc()
    };
    let hosts = hosts(&subnet);
    if !config.range.is_empty() {
        let range: Option<IpNet> = config.range.parse().ok();
        range
            .filter(|range| subnet.contains(range))
            .ok_or_else(|| invalid("range", &config.range))?;
    }
    for reserved in config.reserved.values() {
        if let Some(reserved) = parse_address(reserved) {
            draft.take(AllocatedResource::Address(id.clone(), reserved));
        }
    }
    if config.gateway.is_empty() {
        let gateway =
            draft.next_address(id, &hosts, &[]).ok_or_else(|| AllocationError::Address {
                network: id.clone(),
                usage: format!("subnet {subnet} has no address for a gateway"),
            })?;
        config.gateway = address(gateway).to_string();
    } else {
        let gateway: Option<IpAddr> = config.gateway.parse().ok();
        let gateway = gateway.map(number).filter(|gateway| hosts.contains(gateway));
        let holding = gateway.map(|gateway| AllocatedResource::Address(id.clone(), gateway));
        let is_had = holding.is_some_and(|holding| draft.has(&holding) || draft.take(holding));
        if !is_had {
            return Err(invalid("gateway", &config.gateway));
        }
    }
    config.subnet = subnet.to_string();
    Ok(())
}

/// The driver state: the options of the spec, and a VXLAN ID for each IPv4 subnet.
fn overlay(
    spec: Option<&NetworkSpec>,
    ipam: &IpamOptions,
    draft: &mut Reservation<'_>,
) -> Result<Driver, AllocationError> {
    let driver = spec.and_then(|spec| spec.driver_config.clone()).unwrap_or_default();
    let mut options = driver.options;
    let unreadable = |list: Option<&String>| invalid("VXLAN ids", list.map_or("", |list| list));
    let asked = vxlan_ids(&options).ok_or_else(|| unreadable(options.get(VXLAN_OPTION)))?;
    let subnets = ipam.configs.iter().filter(|config| {
        config.subnet.parse::<IpNet>().is_ok_and(|subnet| subnet.addr().is_ipv4())
    });
    let mut ids = Vec::new();
    for position in 0..subnets.count() {
        let id = match asked.get(position) {
            Some(id) => {
                let is_possible = VXLAN_IDS.contains(&(*id).into());
                if !is_possible || !draft.take(AllocatedResource::Vxlan(*id)) {
                    return Err(AllocationError::RequestedVxlan(*id));
                }
                *id
            }
            None => draft.next_vxlan(&VXLAN_IDS).ok_or(AllocationError::Vxlan)?,
        };
        ids.push(id.to_string());
    }
    if ids.is_empty() {
        options.remove(VXLAN_OPTION);
    } else {
        options.insert(VXLAN_OPTION.to_owned(), ids.join(","));
    }
    Ok(Driver { name: OVERLAY.to_owned(), options })
}
