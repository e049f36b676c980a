//! A small cluster whose allocator writes immediately. All tests of the allocator use it.

mod actor;
mod addresses;
mod following;
mod former_addresses;
mod large_stores;
mod networks;
mod nodes;
mod numbers;
mod ports;
mod properties;
mod services;
mod tasks;

use std::sync::Arc;

use actors_state::store::{Transaction, View};
use prost_types::Timestamp;
use protocol::{
    objects::{Cluster, Network, Node, Object, Service, Task, TaskState, TaskStatus},
    wire::{
        self, Annotations, EndpointSpec, IpamConfig, IpamOptions, NetworkAttachmentConfig,
        NetworkSpec, PortConfig, ServiceSpec, TaskSpec, ipam_config::AddressFamily,
        port_config::PublishMode,
    },
};

use super::logic::{decision::write, state::AllocatorState};

const NOW: Timestamp = Timestamp { seconds: 5, nanos: 0 };

fn named(name: &str) -> Annotations {
    Annotations { name: name.to_owned(), ..Default::default() }
}

fn network(id: &str, change: impl FnOnce(&mut NetworkSpec)) -> Network {
    let mut spec = NetworkSpec { annotations: Some(named(id)), ..Default::default() };
    change(&mut spec);
    wire::Network { id: id.to_owned(), spec: Some(spec), ..Default::default() }.into()
}

fn overlay(id: &str) -> Network {
    network(id, |_| ())
}

fn ingress(id: &str) -> Network {
    network(id, |spec| spec.ingress = true)
}

fn driven(id: &str, driver: &str) -> Network {
    network(id, |spec| {
        spec.driver_config = Some(wire::Driver { name: driver.to_owned(), ..Default::default() });
    })
}

/// A network with configurations of subnet, range and gateway. Each of the three can be empty.
fn configured(id: &str, configs: &[(&str, &str, &str)]) -> Network {
    let configs = configs.iter().map(|(subnet, range, gateway)| IpamConfig {
        family: AddressFamily::Ipv4.into(),
        subnet: (*subnet).to_owned(),
        range: (*range).to_owned(),
        gateway: (*gateway).to_owned(),
        ..Default::default()
    });
    let ipam = IpamOptions { configs: configs.collect(), ..Default::default() };
    network(id, |spec| spec.ipam = Some(ipam))
}

/// A port in ingress mode.
fn port(name: &str, target_port: u32, published_port: u32) -> PortConfig {
    PortConfig { name: name.to_owned(), target_port, published_port, ..Default::default() }
}

fn on_host(port: PortConfig) -> PortConfig {
    PortConfig { publish_mode: PublishMode::Host.into(), ..port }
}

fn asking(networks: &[&str]) -> Vec<NetworkAttachmentConfig> {
    let wish =
        |id: &&str| NetworkAttachmentConfig { target: (*id).to_owned(), ..Default::default() };
    networks.iter().map(wish).collect()
}

/// A service with ports and networks.
fn service(id: &str, ports: &[PortConfig], networks: &[&str]) -> Service {
    let endpoint = EndpointSpec { ports: ports.to_vec(), ..Default::default() };
    let spec = ServiceSpec {
        annotations: Some(named(id)),
        endpoint: (!ports.is_empty()).then_some(endpoint),
        task: Some(TaskSpec { networks: asking(networks), ..Default::default() }),
        ..Default::default()
    };
    wire::Service { id: id.to_owned(), spec: Some(spec), ..Default::default() }.into()
}

/// A new task. `service` can be empty.
fn task(id: &str, service: &str) -> Task {
    let status = TaskStatus { message: "created".into(), ..TaskStatus::default() };
    Task { id: id.into(), service_id: service.into(), status, ..Task::default() }
}

/// A new task that requests networks.
fn attached(id: &str, service: &str, networks: &[&str]) -> Task {
    let spec = Arc::new(TaskSpec { networks: asking(networks), ..Default::default() });
    Task { spec, ..task(id, service) }
}

/// A node that runs a container engine.
fn node(id: &str) -> Node {
    let engine = Some(wire::EngineDescription::default());
    let description = Some(wire::NodeDescription { engine, ..Default::default() });
    wire::Node { id: id.to_owned(), description, ..Default::default() }.into()
}

/// A cluster object with address pools.
fn cluster(pools: &[&str], subnet_size: u32) -> Cluster {
    let spec = wire::ClusterSpec { annotations: Some(named("default")), ..Default::default() };
    let default_address_pool = pools.iter().map(|pool| (*pool).to_owned()).collect();
    let cluster = wire::Cluster {
        id: "c".to_owned(),
        spec: Some(spec),
        default_address_pool,
        subnet_size,
        ..Default::default()
    };
    cluster.into()
}

/// A store, and the state of an allocator that follows it.
struct Rig {
    view: View,
    board: AllocatorState,
}

impl Rig {
    fn new(objects: impl IntoIterator<Item = Object>) -> Self {
        let mut rig = Self { view: View::default(), board: AllocatorState::default() };
        rig.board.load(View::default());
        rig.create(objects);
        rig
    }

    /// The allocator of a new leader, which loads the whole store.
    fn restarted(&self) -> Self {
        let mut board = AllocatorState::default();
        board.load(self.view.clone());
        Self { view: self.view.clone(), board }
    }

    /// Commits a transaction and applies its changes to the allocator's state.
    fn commit(&mut self, write: impl FnOnce(&mut Transaction)) {
        let mut transaction = Transaction::begin(&self.view);
        write(&mut transaction);
        let sealed = transaction.seal(self.view.index() + 1, NOW);
        self.view = sealed.view;
        self.board.apply_changes(self.view.clone(), &sealed.changes);
    }

    /// Creates objects and allocates everything that they need.
    fn create(&mut self, objects: impl IntoIterator<Item = Object>) {
        self.commit(|tx| {
            objects.into_iter().for_each(|object| tx.create(object).unwrap());
        });
        self.settle();
    }

    /// Decides and writes until the state is idle. Returns the number of written objects.
    fn settle(&mut self) -> usize {
        let mut written = 0;
        while !self.board.is_idle() {
            let view = self.view.clone();
            let decisions = self.board.decide(&view, NOW, 7).decisions;
            written += decisions.len();
            assert!(written < 100_000, "it comes to an end");
            let mut failed = Vec::new();
            self.commit(|tx| failed = write(tx, decisions).unwrap());
            assert!(failed.is_empty(), "there is no other writer");
        }
        self.board.verify();
        assert!(self.board.missed().is_empty(), "nothing is overlooked");
        written
    }

    fn network(&self, id: &str) -> Arc<Network> {
        self.view.network(&id.into()).expect("the network exists").clone()
    }

    fn service(&self, id: &str) -> Arc<Service> {
        self.view.service(&id.into()).expect("the service exists").clone()
    }

    fn task(&self, id: &str) -> Arc<Task> {
        self.view.task(&id.into()).expect("the task exists").clone()
    }

    fn node(&self, id: &str) -> Arc<Node> {
        self.view.node(&id.into()).expect("the node exists").clone()
    }

    fn change_task(&mut self, id: &str, change: impl FnOnce(&mut Task)) {
        let mut task = Task::clone(&self.task(id));
        change(&mut task);
        self.commit(|tx| tx.update(task).unwrap());
        self.settle();
    }

    /// Sets the observed state of a task.
    fn observe(&mut self, id: &str, state: TaskState) {
        self.change_task(id, |task| task.status.state = state);
    }

    fn change_service(&mut self, id: &str, change: impl FnOnce(&mut ServiceSpec)) {
        let mut service = Service::clone(&self.service(id));
        change(Arc::make_mut(&mut service.spec));
        self.commit(|tx| tx.update(service).unwrap());
        self.settle();
    }

    fn remove(&mut self, object: impl Into<Object>) {
        let object = object.into();
        self.commit(|tx| tx.remove(object.kind(), object.id()).unwrap());
        self.settle();
    }

    /// `subnet gateway` for each configuration of a network.
    fn subnets(&self, id: &str) -> Vec<String> {
        let network = self.network(id);
        let configs = network.body.ipam.iter().flat_map(|ipam| &ipam.configs);
        configs.map(|config| format!("{} {}", config.subnet, config.gateway)).collect()
    }

    /// The published ports of a service, in order.
    fn ports(&self, id: &str) -> Vec<u32> {
        let service = self.service(id);
        let ports = service.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        ports.map(|port| port.published_port).collect()
    }

    /// `network address` of a service, in order.
    fn virtual_addresses(&self, id: &str) -> Vec<String> {
        let service = self.service(id);
        let all = service.endpoint.iter().flat_map(|endpoint| &endpoint.virtual_ips);
        all.map(|address| format!("{} {}", address.network_id, address.addr)).collect()
    }

    /// `network addresses` of a task, in order.
    fn places(&self, id: &str) -> Vec<String> {
        self.task(id).networks.iter().map(place).collect()
    }

    /// `network addresses` of a node, in order.
    fn node_places(&self, id: &str) -> Vec<String> {
        self.node(id).rest.attachments.iter().map(place).collect()
    }

    /// The observed state of a task, and its error text.
    fn state(&self, id: &str) -> (TaskState, String) {
        let status = &self.task(id).status;
        (status.state, status.err.to_string())
    }
}

fn place(place: &wire::NetworkAttachment) -> String {
    let id = place.network.as_ref().map_or("", |network| &network.id);
    format!("{id} {}", place.addresses.join(" "))
}
