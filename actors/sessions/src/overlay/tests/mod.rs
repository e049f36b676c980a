//! Tests of the leader's decisions about overlay networks, as its nodes receive them.

mod machines;

use std::{collections::BTreeMap, net::Ipv4Addr, sync::Arc, time::Instant};

use actors_state::store::Transaction;
use prost::Message;
use prost_types::Timestamp;
use protocol::{
    objects::{Kind, Network, Node, Object, Service, Task, TaskState},
    overlay::DataPath,
    swarm::{
        NetworkCheckResult, NetworkProblem, OverlayPort, canary_status::Phase,
        overlay_endpoint::State,
    },
    wire::{self, node_status, task_spec::Runtime},
};

use super::{logic::update::apply_update, *};

/// A node on the machine with the address 192.0.2.`machine`.
fn node(id: &str, machine: u8, mtu: u32, obstacle: Option<&str>) -> Node {
    let path =
        DataPath { address: [192, 0, 2, machine].into(), mtu, obstacle: obstacle.map(Into::into) };
    let plugins = vec![wire::PluginDescription { r#type: "Runtime".into(), name: "docker".into() }];
    let engine =
        Some(wire::EngineDescription { labels: path.labels(), plugins, ..Default::default() });
    let mut description = wire::NodeDescription { engine, ..Default::default() };
    description.set_own_version();

    let description = Some(description);
    let status = wire::NodeStatus { state: node_status::State::Ready.into(), ..Default::default() };
    wire::Node { id: id.into(), description, status: Some(status), ..Default::default() }.into()
}

fn network(id: &str) -> wire::Network {
    let options = [("com.docker.network.driver.overlay.vxlanid_list".into(), "4097".into())].into();
    let config = wire::IpamConfig {
        subnet: "10.0.0.0/16".into(),
        gateway: "10.0.0.1".into(),
        ..Default::default()
    };
    let annotations = Some(wire::Annotations { name: id.into(), ..Default::default() });
    wire::Network {
        id: id.into(),
        spec: Some(wire::NetworkSpec {
            annotations,
            ingress: id == "ingress",
            ..Default::default()
        }),
        driver_state: Some(wire::Driver { name: "overlay".into(), options }),
        ipam: Some(wire::IpamOptions { configs: vec![config], ..Default::default() }),
        ..Default::default()
    }
}

fn task_spec() -> wire::TaskSpec {
    let container = wire::ContainerSpec {
        image: "web".into(),
        hostname: "h{{.Task.Slot}}".into(),
        ..Default::default()
    };
    let networks = vec![wire::NetworkAttachmentConfig {
        target: "front".into(),
        aliases: vec!["www".into()],
        ..Default::default()
    }];
    wire::TaskSpec { runtime: Some(Runtime::Container(container)), networks, ..Default::default() }
}

fn ports() -> Vec<wire::PortConfig> {
    vec![wire::PortConfig { published_port: 8080, target_port: 80, ..Default::default() }]
}

fn service(id: &str) -> Service {
    let virtual_ips =
        vec![wire::endpoint::VirtualIp { network_id: "front".into(), addr: "10.0.0.2/16".into() }];
    let spec = wire::ServiceSpec {
        annotations: Some(wire::Annotations { name: id.into(), ..Default::default() }),
        task: Some(task_spec()),
        endpoint: Some(wire::EndpointSpec { ports: ports(), ..Default::default() }),
        ..Default::default()
    };
    let endpoint = Some(wire::Endpoint { ports: ports(), virtual_ips, ..Default::default() });
    wire::Service { id: id.into(), spec: Some(spec), endpoint, ..Default::default() }.into()
}

/// A running container of the service `web`, which has joined all these networks.
fn task(id: &str, node: &str, networks: &[&str]) -> Task {
    let attachment = |id: &&str| wire::NetworkAttachment {
        network: Some(network(id)),
        addresses: vec!["10.0.0.7/16".into()],
        ..Default::default()
    };
    let mut task = Task {
        id: id.into(),
        service_id: "web".into(),
        slot: 1,
        node_id: node.into(),
        spec: Arc::new(task_spec()),
        desired_state: TaskState::RUNNING,
        networks: Vec::from_iter(networks.iter().map(attachment)).into(),
        endpoint: Some(Arc::new(wire::Endpoint { ports: ports(), ..Default::default() })),
        ..Task::default()
    };
    task.status.state = TaskState::RUNNING;
    task.status.port_status =
        Some(Arc::new(wire::PortStatus { relay: "10.0.0.7".into(), ..Default::default() }));
    task
}

/// A leader with the nodes `a` and `a2` on one machine, `b` on a second one, and `c`, which cannot route.
struct Rig {
    view: View,
    networks: ClusterNetworks,
    now: Instant,
    nodes: BTreeMap<NodeId, (NetworkListener, NetworkUpdate)>,
    /// The size of the updates of the last refresh.
    sent_bytes: usize,
}

impl Rig {
    fn new(objects: impl IntoIterator<Item = Object>) -> Self {
        let nodes = [
            node("a", 1, 9000, None),
            node("a2", 1, 9000, None),
            node("b", 2, 1500, None),
            node("c", 3, 1000, Some("no nft")),
        ];
        let mut rig = Self {
            view: View::default(),
            networks: ClusterNetworks::default(),
            now: tokio::time::Instant::now().into_std(),
            nodes: nodes.iter().map(|node| (node.id.clone(), Default::default())).collect(),
            sent_bytes: 0,
        };
        let networks = ["ingress", "front"].map(|id| Object::from(Network::from(network(id))));
        let all =
            nodes.map(Object::from).into_iter().chain(networks).chain([service("web").into()]);
        rig.commit(|tx| all.chain(objects).for_each(|object| tx.create(object).unwrap()));
        rig
    }

    fn commit(&mut self, write: impl FnOnce(&mut Transaction)) {
        let mut tx = Transaction::begin(&self.view);
        write(&mut tx);
        let sealed = tx.seal(self.view.index() + 1, Timestamp::default());
        self.networks.observe(&sealed.view, &sealed.changes);
        self.view = sealed.view;
        self.refresh();
    }

    fn change_task(&mut self, id: &str, change: impl FnOnce(&mut Task)) {
        let mut task = Task::clone(self.view.task(&id.into()).unwrap());
        change(&mut task);
        self.commit(|tx| tx.update(task).unwrap());
    }

    fn refresh(&mut self) {
        let changes = self.networks.refresh(&self.view, self.now);
        self.sent_bytes = 0;
        for (id, (listener, state)) in &mut self.nodes {
            if let Some(update) = listener.next_update(id, &self.networks, &changes) {
                self.sent_bytes += update.encoded_len();
                apply_update(state, update);
            }
        }
    }

    fn state(&self, node: &str) -> &NetworkUpdate {
        &self.nodes[&NodeId::from(node)].1
    }

    fn networks_of(&self, node: &str) -> Vec<&str> {
        self.state(node).networks.keys().map(String::as_str).collect()
    }

    /// The state of the task `t` in the ingress network.
    fn endpoint(&self) -> Option<State> {
        Some(self.state("b").networks.get("ingress")?.endpoints.get("t")?.state())
    }

    /// Reports that a node has applied all that it has received.
    fn report(&mut self, node: &str, withdrawn: &[&str]) {
        let withdrawn_tasks = withdrawn.iter().map(|id| (*id).to_owned()).collect();
        let report = NetworkReport {
            applied: self.state(node).version,
            withdrawn_tasks,
            ..Default::default()
        };
        self.networks.record_report(&node.into(), &report);
        self.refresh();
    }
}

#[test]
fn machine_gets_the_networks_of_its_tasks_and_ingress_while_it_is_used() {
    let mut rig = Rig::new([]);
    assert!(rig.state("a").complete && rig.networks_of("a").is_empty());
    rig.commit(|tx| tx.create(task("t", "a", &["ingress", "front"])).unwrap());
    let networks = ["a", "a2", "b", "c"].map(|node| rig.networks_of(node).join(" "));
    assert_eq!(networks, ["front ingress", "front ingress", "ingress", ""]);
    let front = &rig.state("a").networks["front"];
    assert_eq!(front.settings.as_ref().unwrap().mtu, 1450, "the smallest of those that route");
    assert_eq!(front.services["web"].names, ["web", "www"]);
    assert_eq!(front.endpoints["t"].names, [".1.t", "h1"]);
    let port = OverlayPort { protocol: 6, published: 8080, target: 80 };
    assert_eq!(rig.state("b").networks["ingress"].endpoints["t"].ports, [port]);
    rig.commit(|tx| tx.remove(Kind::Service, &"web".into()).unwrap());
    assert_eq!(rig.state("b").networks["ingress"].endpoints["t"].ports, [], "they are free");
    rig.change_task("t", |task| task.status.state = TaskState::FAILED);
    assert!(rig.nodes.values().all(|(_, state)| state.networks.is_empty()));
}

#[test]
fn only_a_running_task_on_a_node_that_is_up_serves() {
    let mut starting = task("t", "a", &["ingress"]);
    starting.status.state = TaskState::STARTING;
    let mut rig = Rig::new([starting.into()]);
    assert_eq!(rig.endpoint(), Some(State::Routed));
    rig.change_task("t", |task| task.status.state = TaskState::RUNNING);
    assert_eq!(rig.endpoint(), Some(State::Serving));
    let mut down = Node::clone(rig.view.node(&"a".into()).unwrap());
    down.status.set_state(node_status::State::Down);
    rig.commit(|tx| tx.update(down).unwrap());
    assert_eq!(rig.endpoint(), Some(State::Routed));
    rig.change_task("t", |task| task.status.port_status = None);
    let ports = &rig.state("b").networks["ingress"].endpoints["t"].ports;
    assert_eq!(*ports, [], "its container was started outside the ingress network");
}

#[test]
fn removed_network_stays_while_its_tasks_stop_unless_its_vxlan_id_is_needed() {
    for is_needed in [false, true] {
        let mut rig = Rig::new([task("t", "a", &["front"]).into()]);
        rig.commit(|tx| {
            tx.remove(Kind::Network, &"front".into()).unwrap();
            // All networks of these tests have the same ID.
            if !is_needed {
                tx.remove(Kind::Network, &"ingress".into()).unwrap();
            }
        });
        assert_eq!(rig.networks_of("a").is_empty(), is_needed);
        rig.change_task("t", |task| task.status.state = TaskState::SHUTDOWN);
        assert!(rig.networks_of("a").is_empty());
    }
}

#[test]
fn task_is_drained_when_every_machine_has_answered_or_after_two_seconds() {
    for b_answers in [true, false] {
        let mut rig = Rig::new([task("t", "a", &["ingress"]).into()]);
        rig.report("b", &[]);
        rig.change_task("t", |task| task.desired_state = TaskState::SHUTDOWN);
        rig.report("a2", &[]);
        assert_eq!(rig.endpoint(), Some(State::Draining));
        assert_eq!(rig.networks.next_deadline(), Some(rig.now + Duration::from_secs(2)));
        if b_answers {
            rig.report("b", &[]);
        } else {
            rig.now += Duration::from_secs(2);
            rig.refresh();
        }
        assert_eq!((rig.endpoint(), rig.networks.next_deadline()), (Some(State::Drained), None));
    }
}

#[test]
fn node_withdraws_only_its_own_tasks() {
    let mut rig = Rig::new([task("t", "a", &["ingress"]).into()]);
    rig.report("b", &["t"]);
    assert_eq!(rig.endpoint(), Some(State::Serving));
    rig.report("a", &["t"]);
    assert_eq!(rig.endpoint(), Some(State::Draining));
}

#[test]
fn update_for_one_endpoint_has_the_same_size_with_any_number_of_services() {
    let bytes = [10, 1000].map(|count| {
        let others = (0..count).flat_map(|number| {
            let id = format!("s{number}");
            let task = Task { service_id: id.as_str().into(), ..task(&id, "b", &["front"]) };
            [service(&id).into(), task.into()]
        });
        let mut rig = Rig::new(others.chain([task("t", "a", &["front"]).into()]));
        rig.change_task("t", |task| task.desired_state = TaskState::SHUTDOWN);
        rig.sent_bytes
    });
    assert!(bytes[0] > 0 && bytes[0] == bytes[1], "{bytes:?}");
}

#[test]
fn warnings_name_nodes_that_cannot_route_and_ports_that_no_node_of_a_machine_has() {
    let mut old = task("old", "b", &["ingress"]);
    old.status.port_status = None;
    let rig = Rig::new([old.into(), task("t", "a", &["ingress"]).into()]);
    let taken = |published| NetworkProblem {
        port: Some(OverlayPort { protocol: 6, published, target: 0 }),
        error: "taken".into(),
        ..Default::default()
    };
    let problems = [taken(8080), taken(9)];
    let reported =
        |node: &NodeId| Some(if ["a", "b"].contains(&node.as_str()) { &problems[..] } else { &[] });
    let [port, silent, unreached] = &warnings(&rig.view, &"web".into(), reported)[..] else {
        panic!()
    };
    assert_eq!(port, "port 8080/tcp has a problem on node b: taken");
    assert_eq!(silent, "ports in ingress mode do not answer on node c: no nft");
    assert!(
        unreached.contains("node b: they started outside")
            && unreached.ends_with("update --force web`")
    );
}

#[test]
fn check_gives_all_machines_the_network_and_names_each_failed_pair_once() {
    let mut rig = Rig::new([node("d", 4, 1500, None).into(), node("e", 5, 1500, None).into()]);
    let unknown = NetworkCheck::new(&rig.view, &rig.networks, "x").unwrap_err();
    assert_eq!(unknown, Error::UnknownNetwork("x".into()));
    let mut check = NetworkCheck::new(&rig.view, &rig.networks, "front").unwrap();
    rig.networks.set_check(Some(("front".into(), check.number())));
    rig.refresh();
    assert_eq!(rig.networks_of("b"), ["front"]);
    for (node, failed) in
        [("a2", vec![(2, 0), (5, 0)]), ("b", vec![(1, 0), (4, 1300)]), ("d", vec![(9, 0)])]
    {
        let host = |(machine, size)| (Ipv4Addr::new(192, 0, 2, machine).into(), size);
        let failed_hosts = failed.into_iter().map(host).collect();
        let result =
            NetworkCheckResult { check: check.number(), failed_hosts, ..Default::default() };
        assert!(!check.record(&node.into(), result));
    }
    let response = check.response();
    assert_eq!((response.machines, &response.skipped[..]), (4, &["node c: no nft".to_owned()][..]));
    let [silent, blocked, small] = &response.failures[..] else { panic!("{response:?}") };
    assert!(silent.starts_with("e (192.0.2.5) has sent no result"), "{silent}");
    assert!(
        blocked.starts_with("between a (192.0.2.1) and b") && blocked.contains("UDP port 4789")
    );
    assert!(
        blocked.contains("`iptables -I INPUT -s PEER -p udp --dport 4789 -j ACCEPT`"),
        "{blocked}"
    );
    assert!(
        small.starts_with("between b (192.0.2.2) and d") && small.ends_with("mtu=1350"),
        "{small}"
    );
}

#[test]
fn network_with_invalid_parts_keeps_the_others() {
    let with_mtu = |id: &str, mtu: &str| {
        let mut network = network(id);
        network
            .driver_state
            .as_mut()
            .unwrap()
            .options
            .insert(protocol::overlay::MTU_OPTION.into(), mtu.into());
        let config = wire::IpamConfig {
            subnet: "fd00::/64".into(),
            gateway: "x".into(),
            ..Default::default()
        };
        network.ipam.as_mut().unwrap().configs.push(config);
        Object::from(Network::from(network))
    };
    let networks = [with_mtu("n1", "1400"), with_mtu("n2", "0"), with_mtu("n3", "x")];
    let rig = Rig::new(networks.into_iter().chain([task("t", "a", &["n1", "n2", "n3"]).into()]));
    let settings = rig.state("a").networks.values().flat_map(|network| &network.settings);
    let found = Vec::from_iter(settings.map(|settings| (settings.mtu, settings.subnets.len())));
    assert_eq!(found, [(1350, 1), (576, 1), (1450, 1)]);
}

#[test]
fn node_with_an_address_that_kernels_refuse_is_no_peer() {
    for address in ["255.255.255.255", "15.255.255.255", "0.0.0.0", "224.0.0.1"] {
        let mut odd = wire::Node::from(&node("odd", 9, 600, None));
        let engine = odd.description.as_mut().unwrap().engine.as_mut().unwrap();
        engine.labels.insert("swarm.overlay.addr".into(), address.into());
        let tasks = [task("t", "a", &["ingress"]), task("u", "odd", &["ingress"])];
        let rig = Rig::new(tasks.map(Object::from).into_iter().chain([Node::from(odd).into()]));
        let ingress = &rig.state("b").networks["ingress"];
        let settings = ingress.settings.as_ref().unwrap();
        assert_eq!((settings.hosts.len(), settings.mtu), (2, 1450), "{address}");
        assert_eq!(Vec::from_iter(ingress.endpoints.keys()), ["t"], "{address}");
    }
}

/// DNS names must not lead to a machine that does not answer. The task `client` only makes the node `a`
/// receive the network `front`.
#[test]
fn task_on_a_node_that_is_down_has_no_names() {
    let mut down = node("d", 4, 1500, None);
    down.status.set_state(node_status::State::Down);
    let lost = task("lost", "d", &["front"]);
    let client = task("client", "a", &["front"]);

    let rig = Rig::new([down.into(), lost.into(), client.into()]);

    assert!(rig.state("a").networks["front"].endpoints["lost"].names.is_empty());
}

/// Puts the service `web` into a phase of an update with one canary that gets no traffic.
fn set_canary_phase(tx: &mut Transaction, phase: Phase) {
    let mut web = Service::clone(tx.service(&"web".into()).unwrap());
    let rules = [("tasks".into(), "1".into()), ("traffic".into(), "0".into())];
    Arc::make_mut(&mut web.spec).canary = rules.into();
    web.workload_mut().canary.get_or_insert_default().set_phase(phase);
    tx.update(web).unwrap();
}

/// `Draining` keeps the canary from the traffic of its service, while the name `canary.SERVICE` still reaches it.
/// `Phase::None` is the phase after the promotion.
#[test]
fn canary_without_traffic_drains_and_has_a_canary_name_until_the_promotion() {
    let mut rig = Rig::new([task("t", "a", &["front"]).into()]);
    let is_canary_name = |name: &String| name.starts_with("canary.");

    rig.commit(|tx| set_canary_phase(tx, Phase::Testing));
    let canary = &rig.state("a").networks["front"].endpoints["t"];
    assert_eq!(canary.state(), State::Draining);
    assert!(canary.names.iter().any(is_canary_name));

    rig.commit(|tx| set_canary_phase(tx, Phase::None));
    let promoted = &rig.state("a").networks["front"].endpoints["t"];
    assert_eq!(promoted.state(), State::Serving);
    assert!(!promoted.names.iter().any(is_canary_name));
}

#[test]
fn machine_that_is_down_is_no_witness() {
    let mut down = node("down", 9, 1500, None);
    down.status.set_state(node_status::State::Down);

    let rig = Rig::new([Object::from(task("t", "a", &["ingress"])), down.into()]);

    let settings = rig.state("b").networks["ingress"].settings.clone().unwrap();
    assert_eq!(settings.hosts.len(), 3);
    assert_eq!(settings.witnesses, settings.hosts[..2]);
}
