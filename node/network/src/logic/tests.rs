//! Tests of the mapping from networks to rules, routes, names and WireGuard peers, and of when a
//! service has an outage.
//!
//! In `network(N, tasks)`, the task `(3, HERE, state)` has the ID `t3`, the address `ip(N, 3)` and
//! the host name `web`, and belongs to the service with the ID `s`. A `Routed` task is still
//! starting.

use std::net::Ipv4Addr;

use proptest::prelude::*;
use protocol::{
    swarm::{
        MachineSettings, NetworkUpdate, Overlay, OverlayEndpoint, OverlayPort, OverlayService,
        OverlaySettings, OverlaySubnet, overlay_endpoint::State,
    },
    wire::container_spec::DnsConfig,
};

use super::{
    container::{port_ranges, resolv_conf},
    encryption::WireguardPlan,
    host::HostPlan,
    names::{Answer, Forwarding, Names, Question},
    router::{
        MAIN_TABLE, PeerNumbers, RouterPlan, RoutingEntry, has_outage, peer_numbers, tunnel_address,
    },
    rules::router_rules,
};

pub(super) const HERE: u32 = 0xc000_0201;
pub(super) const THERE: u32 = 0xc000_0202;

/// An address in the network with this number.
pub(super) fn ip(network: u8, last: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, network, last)
}

/// A network with the service `web`, and tasks of it: the end of their address, their machine and their state.
pub(super) fn network(number: u8, tasks: &[(u8, u32, State)]) -> Overlay {
    let ingress = number == 0;
    let endpoint = |(last, host, state): &(u8, u32, State)| OverlayEndpoint {
        is_fallback: false,
        service_id: "s".into(),
        names: vec![format!("web.{last}"), "Web".into()],
        host: *host,
        address: ip(number, *last).into(),
        state: (*state).into(),
        ports: Vec::from_iter(ingress.then_some(OverlayPort {
            protocol: 6,
            published: 8080,
            target: 80,
        })),
        name_servers: vec!["192.0.2.53".into(), "none".into(), "127.0.0.11".into()],
    };
    let settings = OverlaySettings {
        name: format!("net{number}"),
        subnets: vec![OverlaySubnet { gateway: ip(number, 1).into(), prefix_length: 24 }],
        vxlan_id: number.into(),
        port: 4789,
        ingress,
        ..OverlaySettings::default()
    };
    let service = OverlayService {
        names: vec!["web".into()],
        virtual_ip: ip(number, 2).into(),
        ..Default::default()
    };
    Overlay {
        settings: Some(settings),
        services: (!ingress).then(|| ("s".into(), service)).into_iter().collect(),
        endpoints: tasks.iter().map(|task| (format!("t{}", task.0), endpoint(task))).collect(),
        ..Overlay::default()
    }
}

pub(super) fn plan(network: &Overlay) -> RouterPlan {
    RouterPlan::new(network, HERE, &peer_numbers(&PeerNumbers::new(), Some(network))).unwrap()
}

#[test]
fn remote_tasks_get_routes_and_only_serving_ones_are_in_the_pool() {
    let plan = plan(&network(1, &[(3, HERE, State::Serving), (4, THERE, State::Routed)]));
    let (destination, via) = (ip(1, 4).into(), tunnel_address(THERE.into()));
    let entries = [
        RoutingEntry::Forwarding(THERE.into()),
        RoutingEntry::Neighbour(THERE.into()),
        RoutingEntry::Route { table: MAIN_TABLE, destination, via },
    ];
    assert_eq!(plan.routing_entries(), entries.into());
    assert!(router_rules(None, &plan).contains("backends { 10.0.1.2 . 0 : 10.0.1.3 }"));
    assert_eq!(router_rules(Some(&plan), &plan), "");
}

#[test]
fn change_of_one_endpoint_touches_only_its_pool() {
    for others in [10, 1000] {
        let [before, after] = [State::Serving, State::Draining].map(|state| {
            let mut network = network(1, &[(3, HERE, State::Serving), (4, THERE, state)]);
            for number in 1..=others {
                let (id, virtual_ip) = (format!("other{number}"), number << 8);
                let template = network.endpoints["t3"].clone();
                let endpoint =
                    OverlayEndpoint { service_id: id.clone(), address: virtual_ip + 1, ..template };
                network.endpoints.insert(id.clone(), endpoint);
                network
                    .services
                    .insert(id, OverlayService { names: vec![], virtual_ip, ..Default::default() });
            }
            plan(&network)
        });
        let expected = "flush chain ip swarm vip_10.0.1.2\n\
                        add rule ip swarm vip_10.0.1.2 ct mark set numgen inc mod 1\n\
                        delete element ip swarm backends { 10.0.1.2 . 1 }\n";
        assert_eq!(router_rules(Some(&before), &after), expected);
        assert_eq!(before.routing_entries(), after.routing_entries());
    }
}

#[test]
fn flows_leave_a_task_that_drains_and_again_when_it_is_gone() {
    let with = |states: &[State]| {
        plan(&network(1, &Vec::from_iter(states.iter().map(|it| (3, THERE, *it)))))
    };
    let (serving, draining) = (with(&[State::Serving]), with(&[State::Draining]));
    assert_eq!(draining.departed_since(&serving), [(ip(1, 3), true)].into());
    assert_eq!(with(&[State::Drained]).departed_since(&draining), [].into());
    assert_eq!(with(&[]).departed_since(&draining), [(ip(1, 3), false)].into());
    assert_eq!(with(&[State::Routed]).departed_since(&serving), [(ip(1, 3), false)].into());
}

#[test]
fn peers_keep_their_numbers() {
    let hosts = |hosts: &[u32]| {
        network(0, &Vec::from_iter(hosts.iter().map(|it| (*it as u8, *it, State::Serving))))
    };
    let first = peer_numbers(&PeerNumbers::new(), Some(&hosts(&[7, 8])));
    assert_eq!(peer_numbers(&first, Some(&hosts(&[6, 8]))), [(6, 3), (8, 2)].into());
}

#[test]
fn host_publishes_ports_only_at_the_given_address_and_guards_only_our_tunnels() {
    let router = plan(&network(0, &[(3, THERE, State::Routed)]));
    let rules = |address: Option<[u8; 4]>| {
        HostPlan::new([&router].into_iter(), address.map(Into::into)).rules()
    };
    assert!(
        rules(None).contains("elements = { 6 . 8080 }"),
        "a port without a serving task refuses"
    );
    assert!(rules(None).contains("udp dport 4789 @th,96,24 { 0 } ip saddr != @peers counter drop"));
    assert!(rules(Some([192, 0, 2, 1])).contains("-101; ip daddr 192.0.2.1 meta l4proto"));
    assert!(rules(Some([127, 0, 0, 2])).contains("-101; ip daddr 127.0.0.0/8 meta l4proto"));
}

#[test]
fn task_gets_the_names_of_its_networks_only() {
    let tasks = [(3, HERE, State::Serving), (4, THERE, State::Serving), (5, HERE, State::Routed)];
    let (front, mut back) = (network(1, &tasks), network(2, &[tasks[0], (6, HERE, State::Routed)]));
    back.settings.as_mut().unwrap().internal = true;
    back.services.insert(
        "s".into(),
        OverlayService { names: vec!["db".into()], virtual_ip: 0, ..Default::default() },
    );
    let networks = [("front".into(), front), ("back".into(), back)].into();
    let names = Names::new(&NetworkUpdate { host: HERE, networks, ..Default::default() });
    let found = |addresses: &[Ipv4Addr]| Answer::Addresses(addresses.to_vec());
    // Of the name servers that `network` gives each task, only this one is valid and not the
    // engine's.
    let forwarded = |is_internal| {
        Answer::Forward(Forwarding { servers: vec![[192, 0, 2, 53].into()], is_internal })
    };
    for (network, client, question, expected) in [
        (1, 3, Question::Name("web"), found(&[ip(1, 2)])),
        (1, 3, Question::Name("tasks.web.net1"), found(&[ip(1, 3), ip(1, 4)])),
        (1, 3, Question::Name("web.5"), found(&[ip(1, 5)])),
        (1, 3, Question::Name("db"), found(&[ip(2, 3)])),
        (1, 3, Question::Address(ip(2, 6)), Answer::Name("web.6.net2".into())),
        (1, 3, Question::Address(ip(1, 2)), Answer::Name("web.net1".into())),
        (1, 3, Question::Address(ip(1, 99)), Answer::NotFound),
        (1, 5, Question::Name("db"), forwarded(false)),
        (1, 5, Question::Address(ip(2, 6)), forwarded(false)),
        (2, 6, Question::Name("example.org"), forwarded(true)),
        (1, 4, Question::Name("web"), Answer::Refused),
    ] {
        assert_eq!(
            names.answer(network.into(), ip(network, client), question),
            expected,
            "{question:?}"
        );
    }
}

#[test]
fn resolv_conf_has_the_settings_of_the_spec_or_of_the_host() {
    let host = "nameserver 127.0.0.53\nsearch a.example . # b\noptions edns0\n";
    let expected = "nameserver 10.0.1.1\nsearch a.example\noptions edns0 ndots:0\n";
    assert_eq!(resolv_conf(ip(1, 1), &DnsConfig::default(), host), expected);
    let spec = DnsConfig {
        search: vec!["c".into()],
        options: vec!["ndots:2".into()],
        ..Default::default()
    };
    assert_eq!(
        resolv_conf(ip(1, 1), &spec, host),
        "nameserver 10.0.1.1\nsearch c\noptions ndots:2\n"
    );
}

#[test]
fn neighbouring_udp_ports_share_a_rule() {
    let udp_ports = [0, 53, u16::MAX].into_iter().chain(10_000..=20_000).collect();
    assert_eq!(port_ranges(&udp_ports), [(53, 53), (10_000, 20_000)]);
}

proptest! {
    #[test]
    fn no_text_adds_a_line_to_resolv_conf(word in "(?s).{0,20}", host in "(?s)(search |\n|.){0,20}") {
        let spec = DnsConfig { search: vec![word.clone()], options: vec![word], ..Default::default() };
        for spec in [spec, DnsConfig::default()] {
            prop_assert!(resolv_conf(ip(1, 1), &spec, &host).lines().count() <= 3);
        }
    }
}

/// Adds a service of a stack: the `name` `a_web` means the stack `a`, and gives the alias `web`.
fn add_stack_service(network: &mut Overlay, id: &str, name: &str, virtual_ip: Option<Ipv4Addr>) {
    let (_stack, key) = name.split_once('_').unwrap();
    let service = OverlayService {
        names: vec![name.to_owned(), key.to_owned()],
        virtual_ip: virtual_ip.map_or(0, u32::from),
        ..Default::default()
    };
    network.services.insert(id.to_owned(), service);
}

/// Asks for a name as the starting task of `a_web`, whose host name is `web`. Its stack `a` shares
/// network 1 with the stack `b`, and has network 2 to itself.
fn ask_from_stack_a(name: &str) -> Answer {
    let task = (9, HERE, State::Routed);
    let mut shared = network(1, &[task]);
    add_stack_service(&mut shared, "s", "a_web", None);
    for (name, last) in [("a_api", 3), ("b_api", 4), ("b_db", 5), ("b_cache", 6), ("b_proxy", 7)] {
        add_stack_service(&mut shared, name, name, Some(ip(1, last)));
    }

    let mut own = network(2, &[task]);
    add_stack_service(&mut own, "db", "a_db", Some(ip(2, 3)));
    add_stack_service(&mut own, "cache", "a_cache", None);

    let networks = [("1".to_owned(), shared), ("2".to_owned(), own)].into();
    let names = Names::new(&NetworkUpdate { host: HERE, networks, ..Default::default() });
    names.answer(1, ip(1, 9), Question::Name(name))
}

#[test]
fn name_of_the_own_stack_hides_that_of_another_one() {
    // These are the addresses of `a_api` and `a_db`. `b_api` and `b_db` have the same aliases.
    assert_eq!(ask_from_stack_a("api"), Answer::Addresses(vec![ip(1, 3)]));
    assert_eq!(ask_from_stack_a("db"), Answer::Addresses(vec![ip(2, 3)]));
}

#[test]
fn service_of_the_own_stack_hides_another_one_even_without_an_address() {
    // `a_cache` has no address, while `b_cache` has one.
    assert_eq!(ask_from_stack_a("cache"), Answer::NotFound);
}

#[test]
fn name_that_the_own_stack_lacks_leads_to_another_stack() {
    // These are the addresses of `b_api` and `b_proxy`. The stack `a` has no `proxy`.
    assert_eq!(ask_from_stack_a("b_api"), Answer::Addresses(vec![ip(1, 4)]));
    assert_eq!(ask_from_stack_a("proxy"), Answer::Addresses(vec![ip(1, 7)]));
}

#[test]
fn shared_alias_leads_only_to_services_with_tasks() {
    let mut shared = network(1, &[(9, HERE, State::Serving)]);
    add_stack_service(&mut shared, "stopped", "a_api", Some(ip(1, 3)));
    add_stack_service(&mut shared, "s", "a_api-run", None);
    shared.services.get_mut("s").unwrap().names.push("api".into());

    let networks = [("1".to_owned(), shared)].into();
    let names = Names::new(&NetworkUpdate { host: HERE, networks, ..Default::default() });
    let ask = |name| names.answer(1, ip(1, 9), Question::Name(name));

    assert_eq!(ask("api"), Answer::Addresses(vec![ip(1, 9)]));
    assert_eq!(ask("a_api"), Answer::Addresses(vec![ip(1, 3)]));
}

#[test]
fn task_with_the_name_of_its_service_finds_itself_before_it_serves() {
    // This is the address of the asking task. Its service `a_web` has no address yet.
    assert_eq!(ask_from_stack_a("web"), Answer::Addresses(vec![ip(1, 9)]));
}

/// An old task and its replacement both have the host name `web`. The rows are stages of an update.
#[test]
fn shared_host_name_leads_to_the_task_that_serves_or_will() {
    let old_address = ip(1, 3);
    let new_address = ip(1, 4);

    for (old, new, expected) in [
        (State::Serving, State::Routed, vec![old_address]),
        (State::Serving, State::Serving, vec![old_address, new_address]),
        (State::Draining, State::Serving, vec![new_address]),
        (State::Drained, State::Routed, vec![new_address]),
    ] {
        let mut network = network(1, &[(3, HERE, old), (4, THERE, new)]);
        // The service would hide the host name of its tasks.
        network.services.clear();
        let names = Names::new(&NetworkUpdate {
            host: HERE,
            networks: [("n".into(), network)].into(),
            ..Default::default()
        });

        let answer = names.answer(1, old_address, Question::Name("web"));

        assert_eq!(answer, Answer::Addresses(expected));
    }
}

#[test]
fn service_has_an_outage_only_if_no_task_serves() {
    let has_outage_with =
        |old, new| has_outage(&network(1, &[(3, HERE, old), (4, THERE, new)]), "t3");

    assert!(!has_outage_with(State::Serving, State::Routed));
    assert!(!has_outage_with(State::Serving, State::Serving));
    assert!(!has_outage_with(State::Draining, State::Serving));
    assert!(has_outage_with(State::Drained, State::Routed));
}

/// Returns a router for each flag. Router `n`, counted from one, has the only peer `0.0.0.n`.
fn routers_with_one_peer(is_encrypted: [bool; 4]) -> Vec<RouterPlan> {
    let mut routers = Vec::new();
    for (number, is_encrypted) in (1..).zip(is_encrypted) {
        let mut network = network(number, &[(3, number.into(), State::Serving)]);
        network.settings.as_mut().unwrap().encrypted = is_encrypted;
        routers.push(plan(&network));
    }
    routers
}

proptest! {
    #[test]
    fn wireguard_admits_exactly_the_machines_with_a_key_in_an_encrypted_network(
        is_encrypted: [bool; 4],
        has_key: [bool; 4],
    ) {
        let mut settings = MachineSettings::default();
        let mut expected = Vec::new();
        for (index, number) in (1..=4_u8).enumerate() {
            // Router `number` has one peer, the machine `0.0.0.number`.
            let key = [number; 32];
            if has_key[index] {
                settings.public_keys.insert(number.into(), key.to_vec().into());
            }
            if has_key[index] && is_encrypted[index] {
                expected.push((key, Ipv4Addr::new(0, 0, 0, number)));
            }
        }

        let link = WireguardPlan::new(routers_with_one_peer(is_encrypted).iter(), Some(&settings));

        prop_assert_eq!(link.is_some(), is_encrypted.contains(&true));
        let peers = link.map(|link| link.peers).unwrap_or_default();
        prop_assert_eq!(Vec::from_iter(peers), expected);
    }

    /// Containers always need the masquerade to reach the outside. An encrypted tunnel needs no
    /// filter of senders, because it has no socket on the host.
    #[test]
    fn host_always_masquerades_but_guards_only_tunnels_in_plain_text(is_encrypted: [bool; 4]) {
        let rules = HostPlan::new(routers_with_one_peer(is_encrypted).iter(), None).rules();

        prop_assert!(rules.contains("masquerade"));
        // Only the rules that guard tunnels use the set `@peers`.
        prop_assert_eq!(rules.contains("@peers"), is_encrypted.contains(&false));
    }
}

#[test]
fn lasting_address_of_a_stopping_task_reaches_its_successor_and_cuts_no_connection() {
    let rules_for = |tasks: &[(u8, u32, State)]| {
        let mut network = network(1, tasks);
        network.services.get_mut("s").unwrap().lasting_address = ip(1, 3).into();
        router_rules(None, &RouterPlan::new(&network, HERE, &PeerNumbers::new()).unwrap())
    };
    let successor = (4, THERE, State::Serving);
    let leads_to_successor = "10.0.1.3 . 0 : 10.0.1.4";

    let held = rules_for(&[(3, HERE, State::Serving), successor]);
    let stopping = rules_for(&[(3, HERE, State::Draining), successor]);
    let free = rules_for(&[successor]);

    assert!(!held.contains("vip_10.0.1.3"), "{held}");
    assert!(
        stopping.contains(leads_to_successor) && stopping.contains("vips { 10.0.1.2 }"),
        "{stopping}"
    );
    assert!(
        free.contains(leads_to_successor) && free.contains("vips { 10.0.1.2, 10.0.1.3 }"),
        "{free}"
    );
}
