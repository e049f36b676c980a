//! Networks and published ports of a container.

use protocol::wire::{
    network_spec::ConfigFrom,
    port_config::{Protocol, PublishMode},
};

use super::*;

/// A network as managers send it: the driver state has no more than the name.
pub(super) fn network(name: &str, driver: &str) -> wire::Network {
    let driver = Some(wire::Driver { name: driver.into(), ..Default::default() });
    let spec = wire::NetworkSpec {
        annotations: Some(named(name)),
        driver_config: driver.clone(),
        ..Default::default()
    };
    wire::Network {
        id: format!("id of {name}"),
        spec: Some(spec),
        driver_state: driver,
        ..Default::default()
    }
}

fn attached(networks: Vec<wire::Network>) -> wire::Task {
    let attachment = |network| wire::NetworkAttachment {
        network: Some(network),
        aliases: texts(&["db", "web"]),
        ..Default::default()
    };
    wire::Task { networks: networks.into_iter().map(attachment).collect(), ..task(plain()) }
}

fn created(task: &wire::Task) -> Value {
    serde_json::to_value(plan(task).networks).unwrap()
}

#[test]
fn networks_of_a_node_are_created_with_the_settings_of_their_spec() {
    let mut network = network("backend", "macvlan");
    let spec = network.spec.as_mut().unwrap();
    spec.annotations.as_mut().unwrap().labels = pairs(&[("l", "v")]);
    spec.driver_config.as_mut().unwrap().options = pairs(&[("parent", "eth0")]);
    (spec.internal, spec.ipv6_enabled) = (true, true);
    spec.ipam = Some(wire::IpamOptions {
        driver: Some(wire::Driver { name: "default".into(), options: pairs(&[("o", "p")]) }),
        configs: vec![wire::IpamConfig {
            subnet: "10.1.0.0/16".into(),
            range: "10.1.2.0/24".into(),
            gateway: "10.1.0.1".into(),
            reserved: pairs(&[("router", "10.1.0.2")]),
            ..Default::default()
        }],
    });
    let task = attached(vec![network]);
    let expected = json!([{
        "Name": "backend",
        "Driver": "macvlan",
        "Internal": true,
        "EnableIPv6": true,
        "Options": { "parent": "eth0" },
        "IPAM": {
            "Driver": "default",
            "Options": { "o": "p" },
            "Config": [{
                "Subnet": "10.1.0.0/16",
                "IPRange": "10.1.2.0/24",
                "Gateway": "10.1.0.1",
                "AuxiliaryAddresses": { "router": "10.1.0.2" },
            }],
        },
        "Labels": {
            "l": "v",
            "swarm.executor": "swarmd",
            "swarm.network.id": "id of backend",
            "com.docker.swarm.node.id": "n",
        },
    }]);
    assert_eq!(created(&task), expected);
    check_task(&task, "/HostConfig/NetworkMode", json!("backend"));
    let expected = json!({ "backend": { "Aliases": ["db", "web"] } });
    check_task(&task, "/NetworkingConfig/EndpointsConfig", expected);
}

#[test]
fn network_can_copy_the_settings_of_another_one() {
    let mut network = network("backend", "macvlan");
    let spec = network.spec.as_mut().unwrap();
    spec.config_from = Some(ConfigFrom::Network("backend-config".into()));
    let expected = json!([{
        "Name": "backend",
        "Driver": "macvlan",
        "ConfigFrom": { "Network": "backend-config" },
    }]);
    assert_eq!(created(&attached(vec![network])), expected);
}

#[test]
fn predefined_networks_are_those_of_the_engine() {
    for (name, driver, expected) in
        [("host", "host", "host"), ("bridge", "bridge", "bridge"), ("other", "host", "host")]
    {
        let task = attached(vec![network(name, driver)]);
        assert_eq!(created(&task), json!([]), "{name}");
        check_task(&task, "/HostConfig/NetworkMode", json!(expected));
        let endpoints = json!({ expected: {} });
        check_task(&task, "/NetworkingConfig/EndpointsConfig", endpoints);
    }
}

#[test]
fn container_joins_several_networks() {
    let task = attached(vec![network("b", "bridge"), network("a", "bridge")]);
    check_task(&task, "/HostConfig/NetworkMode", json!("b"));
    let endpoint = json!({ "Aliases": ["db", "web"] });
    check_task(&task, "/NetworkingConfig/EndpointsConfig", json!({ "b": endpoint }));
    let further = serde_json::to_value(plan(&task).further_endpoints).unwrap();
    assert_eq!(further, json!({ "a": endpoint }));
}

#[test]
fn container_is_created_in_every_network_where_it_has_a_mac_address() {
    let mut task = attached(vec![network("b", "bridge"), network("a", "bridge")]);
    assert!(!plan(&task).has_mac_address());

    let mut container = plain();
    container.set_mac_address("a", "02:42:ac:11:00:09");
    task.spec.as_mut().unwrap().runtime = Some(Runtime::Container(container));

    let pointer = "/NetworkingConfig/EndpointsConfig/a/MacAddress";
    check_task(&task, pointer, json!("02:42:ac:11:00:09"));
    assert!(plan(&task).further_endpoints.is_empty());
    assert!(plan(&task).has_mac_address());
}

#[test]
fn service_is_found_by_its_name_and_has_the_addresses_of_its_spec() {
    let mut task = attached(vec![network("backend", "bridge")]);
    task.spec.as_mut().unwrap().networks = vec![wire::NetworkAttachmentConfig {
        target: "id of backend".into(),
        addresses: texts(&["10.1.0.5", "fd00::5", "none"]),
        ..Default::default()
    }];
    task.networks[0].aliases.clear();
    task.networks[0].driver_attachment_opts = pairs(&[("o", "p")]);
    let mut expected = json!({
        "Aliases": ["web"],
        "DriverOpts": { "o": "p" },
        "IPAMConfig": { "IPv4Address": "10.1.0.5", "IPv6Address": "fd00::5" },
    });
    check_task(&task, "/NetworkingConfig/EndpointsConfig/backend", expected.clone());
    // Addresses that managers have allocated come first, with the prefix of their subnet.
    task.networks[0].addresses = texts(&["10.1.0.9/24"]);
    expected["IPAMConfig"]["IPv4Address"] = json!("10.1.0.9");
    check_task(&task, "/NetworkingConfig/EndpointsConfig/backend", expected);
}

#[test]
fn ingress_is_ignored_without_its_router_and_overlays_need_an_address() {
    let mut ingress = network("ingress", "overlay");
    ingress.spec.as_mut().unwrap().ingress = true;
    let task = attached(vec![ingress]);
    assert_eq!(created(&task), json!([]));
    check_task(&task, "/HostConfig/NetworkMode", Value::Null);
    for driver in ["overlay", ""] {
        let refused = refusal(&attached(vec![network("backend", driver)]));
        let expected = "the task has no IPv4 address in the overlay network backend: create the \
                        network with an IPv4 subnet as its first one";
        assert_eq!(refused, expected);
    }
}

#[test]
fn ports_of_the_host_are_bound() {
    let port =
        |target_port, published_port, protocol: Protocol, mode: PublishMode| wire::PortConfig {
            protocol: protocol.into(),
            target_port,
            published_port,
            publish_mode: mode.into(),
            ..Default::default()
        };
    let ports = vec![
        port(80, 8080, Protocol::Tcp, PublishMode::Host),
        port(80, 8081, Protocol::Tcp, PublishMode::Host),
        port(53, 0, Protocol::Udp, PublishMode::Host),
        port(81, 81, Protocol::Tcp, PublishMode::Ingress),
    ];
    let endpoint = Some(wire::Endpoint { ports, ..Default::default() });
    let task = wire::Task { endpoint, ..task(plain()) };
    check_task(&task, "/ExposedPorts", json!({ "80/tcp": {}, "53/udp": {} }));
    let expected =
        json!({ "80/tcp": [{ "HostPort": "8080" }, { "HostPort": "8081" }], "53/udp": [{}] });
    check_task(&task, "/HostConfig/PortBindings", expected);
}
