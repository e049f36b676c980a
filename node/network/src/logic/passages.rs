//! The passages between the router of an overlay network and the rest of its machine. The *way out* is a port of the
//! gateway bridge. The *entrance* is a link from the ingress router, for the clients of published ports and routes.
//!
//! Only the machine of a task knows of its entrance. Other machines send to the task's address in the ingress network.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

use ipnet::Ipv4Net;
use protocol::swarm::{NetworkUpdate, Overlay, OverlaySettings};

use super::router::RouterPlan;

/// Each entrance takes two of these addresses.
const ENTRANCE_ADDRESSES: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 96, 0), 19);
const ENTRANCES_MAX: u32 = 4096;

/// A bridge has 1,023 ports.
const WAYS_OUT_MAX: u32 = 1000;

/// The gateway bridge, as the kernel has it.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct GatewayBridge {
    #[prost(uint32, tag = "1")]
    pub(crate) index: u32,
    /// The address of the host on the bridge.
    #[prost(fixed32, tag = "2")]
    pub(crate) address: u32,
    #[prost(uint32, tag = "3")]
    pub(crate) prefix_length: u32,
}

impl GatewayBridge {
    pub(crate) fn subnet(&self) -> Option<Ipv4Net> {
        Some(Ipv4Net::new(self.address.into(), self.prefix_length.try_into().ok()?).ok()?.trunc())
    }

    /// Returns the way out with a number, if the subnet has room for it. Routers take the addresses from the end of the
    /// subnet, and leave the first half to the containers of the engine.
    fn way_out(&self, number: u32) -> Option<WayOut> {
        let subnet = self.subnet()?;
        let address = Ipv4Addr::from(subnet.broadcast().to_bits().checked_sub(number + 1)?);

        let has_room = number < WAYS_OUT_MAX
            && subnet.contains(&address)
            && !engine_range(subnet).contains(&address);
        has_room.then(|| WayOut {
            bridge_index: self.index,
            address: Ipv4Net::new_assert(address, subnet.prefix_len()),
            host: self.address.into(),
        })
    }
}

/// Returns the part of the gateway's subnet from which the engine may give addresses to containers.
pub fn engine_range(subnet: Ipv4Net) -> Ipv4Net {
    Ipv4Net::new(subnet.network(), subnet.prefix_len() + 1).unwrap_or(subnet)
}

/// The place of a router on the gateway bridge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WayOut {
    pub(crate) bridge_index: u32,
    /// The address from which the host sees the traffic of the network's containers.
    pub(crate) address: Ipv4Net,
    pub(crate) host: Ipv4Addr,
}

/// The two ends of an entrance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entrance {
    pub(crate) ingress_side: Ipv4Addr,
    pub(crate) router_side: Ipv4Addr,
}

impl Entrance {
    fn with_number(number: u32) -> Option<Self> {
        if number >= ENTRANCES_MAX {
            return None;
        }

        let first = ENTRANCE_ADDRESSES.network().to_bits() + 2 * number;
        Some(Self { ingress_side: first.into(), router_side: (first + 1).into() })
    }
}

/// Orders the overlay networks of a task. The first one is its entrance. Engines give the default route to the same network.
pub(crate) fn entrance_rank(is_internal: bool, name: &str) -> (bool, &str) {
    (is_internal, name)
}

/// What the passages of a machine depend on, beside its networks.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Passages {
    #[prost(message, optional, tag = "1")]
    pub(crate) bridge: Option<GatewayBridge>,
    /// By the IDs of the networks. A router keeps its numbers, because its addresses follow from them.
    #[prost(btree_map = "string, uint32", tag = "2")]
    way_out_numbers: BTreeMap<String, u32>,
    #[prost(btree_map = "string, uint32", tag = "3")]
    entrance_numbers: BTreeMap<String, u32>,
    /// The tasks that release 0.6 has had on this machine. Their containers are in the ingress network themselves.
    #[prost(string, repeated, tag = "4")]
    tasks_with_ingress_link: Vec<String>,
    /// The present or the last bridge. An engine deletes a bridge that it has created for release 0.6 in a prune.
    #[prost(message, optional, tag = "5")]
    last_bridge: Option<GatewayBridge>,
}

impl Passages {
    /// Returns the passages of a machine whose networks release 0.6 has applied.
    pub(crate) fn after_release_0_6(networks: &NetworkUpdate) -> Self {
        let tasks = local_ingress_tasks(networks).map(|(task_id, _)| task_id.clone());
        Self { tasks_with_ingress_link: tasks.collect(), ..Self::default() }
    }

    /// Whether the container of a task is in the ingress network, although a router could be its entrance.
    pub(crate) fn keeps_ingress_link(&self, task_id: &str) -> bool {
        self.tasks_with_ingress_link.binary_search_by(|id| id.as_str().cmp(task_id)).is_ok()
    }

    pub(crate) fn set_bridge(&mut self, bridge: Option<GatewayBridge>) {
        self.bridge = bridge;
        self.last_bridge = bridge.or(self.last_bridge);
    }

    pub(crate) fn last_subnet(&self) -> Option<Ipv4Net> {
        self.last_bridge?.subnet()
    }

    /// Frees the numbers of the networks that are gone, and gives numbers to those that are new or have had no room.
    pub(crate) fn renumber(&mut self, networks: &NetworkUpdate) {
        let bridge = self.bridge;
        self.entrance_numbers.retain(|_, number| *number < ENTRANCES_MAX);
        self.way_out_numbers.retain(|_, number| {
            bridge.map_or(*number < WAYS_OUT_MAX, |bridge| bridge.way_out(*number).is_some())
        });

        let all = overlays(networks).map(|(id, ..)| id);
        renumber(&mut self.entrance_numbers, &all.collect());

        let open = overlays(networks).filter(|(_, settings, _)| !settings.internal);
        renumber(&mut self.way_out_numbers, &open.map(|(id, ..)| id).collect());
    }

    /// Adds the passages to the plans of the routers, which are by the IDs of their networks.
    pub(crate) fn add_to(
        &self,
        plans: &mut BTreeMap<String, RouterPlan>,
        networks: &NetworkUpdate,
    ) {
        for (id, number) in &self.way_out_numbers {
            if let Some(plan) = plans.get_mut(id) {
                plan.settings.way_out = self.bridge.and_then(|bridge| bridge.way_out(*number));
            }
        }

        let mut behind_entrances = BTreeMap::new();
        let entry_points = entry_points(networks);
        for (task_id, ingress_address) in local_ingress_tasks(networks) {
            if !self.keeps_ingress_link(task_id)
                && let Some(point) = entry_points.get(task_id)
                && let Some(entrance) = self.entrance(point.network_id)
                && let Some(plan) = plans.get_mut(point.network_id)
            {
                plan.entrance = Some(entrance);
                plan.entering.insert(ingress_address, point.address);
                behind_entrances.insert(ingress_address, entrance.router_side);
            }
        }

        if let Some(ingress) = plans.values_mut().find(|plan| plan.settings.is_ingress) {
            ingress.behind_entrances = behind_entrances;
        }
    }

    fn entrance(&self, network_id: &str) -> Option<Entrance> {
        Entrance::with_number(*self.entrance_numbers.get(network_id)?)
    }

    /// Returns the IDs of the networks for whose passages the machine has no room, each with the reason.
    pub(crate) fn shortages(&self) -> Vec<(&String, String)> {
        let mut shortages = Vec::new();
        for (id, number) in &self.way_out_numbers {
            if *number >= WAYS_OUT_MAX {
                shortages.push((id, too_many(WAYS_OUT_MAX, "networks with outside access")));
            } else if self.bridge.is_some_and(|bridge| bridge.way_out(*number).is_none()) {
                let text = "the subnet of swarm_gateway has no address left for this network: \
                            start swarmd with a larger --gateway-subnet, and drain the node";
                shortages.push((id, text.to_owned()));
            }
        }

        let beyond = self.entrance_numbers.iter().filter(|(_, number)| **number >= ENTRANCES_MAX);
        shortages.extend(beyond.map(|(id, _)| (id, too_many(ENTRANCES_MAX, "overlay networks"))));
        shortages
    }
}

fn too_many(limit: u32, what: &str) -> String {
    format!("a machine can have {limit} {what}: run some services on another node")
}

/// Returns the networks other than the ingress network, each with its ID and its settings.
fn overlays(
    networks: &NetworkUpdate,
) -> impl Iterator<Item = (&String, &OverlaySettings, &Overlay)> {
    let all = networks.networks.iter();
    let with_settings =
        all.filter_map(|(id, network)| Some((id, network.settings.as_ref()?, network)));
    with_settings.filter(|(_, settings, _)| !settings.ingress)
}

/// Returns the IDs of this machine's tasks in the ingress network, in order, each with its address there.
fn local_ingress_tasks(networks: &NetworkUpdate) -> impl Iterator<Item = (&String, Ipv4Addr)> {
    let is_ingress =
        |network: &&Overlay| network.settings.as_ref().is_some_and(|settings| settings.ingress);
    let ingress = networks.networks.values().find(is_ingress);

    let endpoints = ingress.into_iter().flat_map(|network| &network.endpoints);
    let local = endpoints.filter(|(_, endpoint)| endpoint.host == networks.host);
    local.map(|(task_id, endpoint)| (task_id, endpoint.address.into()))
}

/// Where the clients of a task's published ports arrive.
struct EntryPoint<'n> {
    network_id: &'n String,
    address: Ipv4Addr,
}

/// Returns the entry points of this machine's tasks, by the IDs of the tasks.
fn entry_points(networks: &NetworkUpdate) -> BTreeMap<&String, EntryPoint<'_>> {
    let mut ranked = Vec::from_iter(overlays(networks));
    ranked.sort_by_key(|(_, settings, _)| entrance_rank(settings.internal, &settings.name));

    let mut points = BTreeMap::new();
    for (network_id, _, network) in ranked {
        for (task_id, endpoint) in &network.endpoints {
            if endpoint.host == networks.host {
                let address = endpoint.address.into();
                points.entry(task_id).or_insert(EntryPoint { network_id, address });
            }
        }
    }
    points
}

/// Keeps the numbers of the networks that stay, and gives new ones the lowest free numbers.
fn renumber(numbers: &mut BTreeMap<String, u32>, network_ids: &BTreeSet<&String>) {
    numbers.retain(|id, _| network_ids.contains(id));

    let used = BTreeSet::from_iter(numbers.values().copied());
    let mut free = (0..).filter(|number| !used.contains(number));
    for id in network_ids {
        if !numbers.contains_key(*id) {
            numbers.insert((*id).clone(), free.next().expect("numbers do not run out"));
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::swarm::overlay_endpoint::State;

    use super::*;
    use crate::logic::tests::{HERE, THERE, ip, network, plan};

    fn with_bridge(prefix_length: u32) -> Passages {
        let address = Ipv4Addr::new(172, 16, 240, 1).into();
        Passages {
            bridge: Some(GatewayBridge { index: 1, address, prefix_length }),
            ..Passages::default()
        }
    }

    /// The task `t3` runs here and `t4` elsewhere. Both are in the networks with these numbers, of which 0 is the
    /// ingress network and 1 is internal. The ID of a network is its number.
    fn machine(numbers: &[u8]) -> NetworkUpdate {
        let entry = |number: &u8| {
            let mut network =
                network(*number, &[(3, HERE, State::Serving), (4, THERE, State::Serving)]);
            network.settings.as_mut().unwrap().internal = *number == 1;
            (number.to_string(), network)
        };
        NetworkUpdate {
            host: HERE,
            networks: numbers.iter().map(entry).collect(),
            ..Default::default()
        }
    }

    fn plans(passages: &mut Passages, networks: &NetworkUpdate) -> BTreeMap<String, RouterPlan> {
        let mut plans =
            networks.networks.iter().map(|(id, network)| (id.clone(), plan(network))).collect();
        passages.renumber(networks);
        passages.add_to(&mut plans, networks);
        plans
    }

    #[test]
    fn local_task_is_entered_through_its_first_network_with_a_way_out() {
        let plans = plans(&mut Passages::default(), &machine(&[0, 1, 2, 3]));

        assert_eq!(plans["2"].entering, [(ip(0, 3), ip(2, 3))].into());
        assert_eq!(
            plans["0"].behind_entrances,
            [(ip(0, 3), plans["2"].entrance.unwrap().router_side)].into()
        );
        assert_eq!((plans["1"].entrance, plans["3"].entrance), (None, None));
    }

    #[test]
    fn task_of_release_0_6_gets_no_entrance() {
        let networks = machine(&[0, 2]);

        let plans = plans(&mut Passages::after_release_0_6(&networks), &networks);

        assert_eq!(plans["0"].behind_entrances, [].into());
    }

    #[test]
    fn open_network_keeps_its_address_on_the_bridge_while_others_come_and_go() {
        let mut passages = with_bridge(20);
        let mut addresses = |numbers| {
            let plans = plans(&mut passages, &machine(numbers));
            let last_bytes =
                plans.values().map(|plan| Some(plan.settings.way_out?.address.addr().octets()[3]));
            Vec::from_iter(last_bytes)
        };

        assert_eq!(addresses(&[0, 1, 3, 4]), [None, None, Some(254), Some(253)]);
        assert_eq!(addresses(&[4, 5]), [Some(253), Some(254)]);
    }

    #[test]
    fn network_beyond_the_second_half_of_the_subnet_is_reported_until_another_one_goes() {
        let mut passages = with_bridge(29);

        let plans = plans(&mut passages, &machine(&[2, 3, 4, 5]));

        assert_eq!(plans["4"].settings.way_out.unwrap().address.to_string(), "172.16.240.4/29");
        assert_eq!(plans["5"].settings.way_out, None);
        let [(id, reason)] = &passages.shortages()[..] else { panic!("one network has no room") };
        assert!(*id == "5" && reason.contains("--gateway-subnet"), "{reason}");

        passages.renumber(&machine(&[3, 4, 5]));
        assert_eq!(passages.shortages(), []);
    }
}
