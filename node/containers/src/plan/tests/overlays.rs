//! Overlay networks of a container.

use network::{GATEWAY, RouterLink};

use super::{networks::network, *};

/// An attachment to the network with the subnet 10.0.`number`.0/24.
fn overlay(
    name: &str,
    number: u8,
    change: impl FnOnce(&mut wire::NetworkSpec),
) -> wire::NetworkAttachment {
    let mut network = network(name, "overlay");
    change(network.spec.as_mut().unwrap());
    let (subnet, gateway) = (format!("10.0.{number}.0/24"), format!("10.0.{number}.1"));
    let configs = vec![wire::IpamConfig { subnet, gateway, ..Default::default() }];
    network.ipam = Some(wire::IpamOptions { configs, ..Default::default() });
    let (addresses, aliases) = (vec![format!("10.0.{number}.7/24")], texts(&["db"]));
    wire::NetworkAttachment { network: Some(network), addresses, aliases, ..Default::default() }
}

fn routed(
    networks: Vec<wire::NetworkAttachment>,
    endpoint: Option<wire::Endpoint>,
) -> ContainerPlan {
    let task = wire::Task { networks, endpoint, ..task(plain()) };
    let link = |network: &wire::Network| RouterLink {
        name: "sw1".into(),
        identity: "r".into(),
        mtu: 1400,
        is_indirect: network.is_ingress() && has_overlays(&task),
    };
    let overlays = task.networks.iter().flat_map(|it| &it.network).filter(|it| it.is_overlay());
    let routers = overlays.map(|network| (network.id.clone(), link(network))).collect();
    container_plan(&task, &node(), *API_DEFAULT_VERSION, &routers).unwrap()
}

#[test]
fn container_joins_its_routers_with_the_addresses_of_the_cluster() {
    let ingress = overlay("ingress", 0, |spec| spec.ingress = true);
    let plan = routed(vec![ingress, overlay("front", 1, |_| {})], None);
    let (body, networks) = (json!(plan.body), json!(plan.networks));
    let name = json!({ "com.docker.network.endpoint.ifname": "eth0" });
    let endpoint =
        json!({ "front": { "DriverOpts": name, "IPAMConfig": { "IPv4Address": "10.0.1.7" } } });
    assert_eq!(body["NetworkingConfig"]["EndpointsConfig"], endpoint, "without aliases");
    assert_eq!(body["HostConfig"]["Dns"], json!(["10.0.1.1"]));
    assert_eq!(body["Labels"][INGRESS_LABEL], "10.0.0.7");
    assert!(!plan.further_endpoints.contains_key("ingress"));
    assert_eq!(networks[0]["Internal"], false);
    assert_eq!(networks[0]["Options"], json!({ "parent": "sw1", "macvlan_mode": "private" }));
    let subnet =
        json!([{ "Subnet": "10.0.1.0/24", "IPRange": "10.0.1.1/32", "Gateway": "10.0.1.1" }]);
    assert_eq!(networks[0]["IPAM"]["Config"], subnet);
    assert_eq!(networks[1]["Options"]["com.docker.network.bridge.enable_icc"], "false");
    assert_eq!(networks[1]["Options"]["com.docker.network.driver.mtu"], "1450");
}

#[test]
fn gateway_is_joined_for_a_way_out_and_for_ports_of_the_host() {
    let open = || overlay("front", 1, |_| {});
    let internal = || overlay("back", 2, |spec| spec.internal = true);
    let ingress = || overlay("ingress", 0, |spec| spec.ingress = true);
    let local = || wire::NetworkAttachment {
        network: Some(network("near", "bridge")),
        ..Default::default()
    };
    let port = wire::PortConfig { publish_mode: 1, ..Default::default() };
    let host_port = Some(wire::Endpoint { ports: vec![port], ..Default::default() });
    // The last two columns say whether it is joined if the engine knows no router as a way out, and if it does.
    for (case, networks, endpoint, without, with) in [
        ("one is open", vec![internal(), open()], None, true, false),
        ("only ingress", vec![ingress()], None, true, false),
        ("internal", vec![ingress(), internal()], None, false, false),
        ("internal with a port of the host", vec![internal()], host_port.clone(), true, true),
        ("open with a port of the host", vec![open()], host_port.clone(), true, true),
        ("a bridge leads out", vec![open(), local()], None, false, false),
        ("a bridge could take the port", vec![open(), local()], host_port, false, true),
    ] {
        let plan = routed(networks, endpoint);

        let is_joined = |is_routed_out| {
            plan.further_endpoints.contains_key(GATEWAY)
                && plan.gateway_use.is_needed(is_routed_out)
        };
        assert_eq!((is_joined(false), is_joined(true)), (without, with), "{case}");
    }
}

#[test]
fn only_the_router_of_an_open_network_is_a_way_out() {
    let internal = overlay("back", 2, |spec| spec.internal = true);
    let ingress = overlay("ingress", 0, |spec| spec.ingress = true);

    for network in [internal, ingress] {
        assert_eq!(routed(vec![network], None).networks[0].internal, Some(true));
    }
}
