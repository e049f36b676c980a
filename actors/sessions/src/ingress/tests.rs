//! Tests of published ports: the decisions as tables, then the route broker on a store. Also tests which nodes get
//! the private keys of HTTP hosts.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

use actors_agent::published_ports::callers::RelayCallers;
use actors_runtime::{
    environment::testing::environment,
    supervision::{ActorRegistry, RestartBudget, Tree},
};
use actors_state::store::{Transaction, testing};
use futures_util::StreamExt;
use proptest::prelude::*;
use prost_types::Timestamp;
use protocol::{
    id::TaskId,
    objects::{Kind, Node, Object, Service, Task, TaskState},
    release::{NodeProgram, ReleaseAge},
    swarm::{HttpHost, HttpSettings, HttpTable, HttpUpdate, RouteChange},
    wire::{
        self,
        node_status::State,
        port_config::{Protocol, PublishMode},
        task_spec::Runtime,
    },
};
use tokio::{task::LocalSet, time::timeout};

use super::{
    logic::{
        http::NodeFilter,
        listeners::{PortUsages, wanted_ports},
        table::{Route, RouteTable, apply_update, difference},
        task_ports::{TaskListener, TaskPort, task_ports},
    },
    *,
};

fn port(name: &str, published_port: u32, target_port: u32) -> wire::PortConfig {
    wire::PortConfig { name: name.to_owned(), published_port, target_port, ..Default::default() }
}

fn spec(image: &str, argument: &str) -> wire::TaskSpec {
    let (image, args) = (image.to_owned(), vec![argument.to_owned()]);
    let container = wire::ContainerSpec { image, args, ..Default::default() };
    wire::TaskSpec { runtime: Some(Runtime::Container(container)), ..Default::default() }
}

fn endpoint(ports: Vec<wire::PortConfig>) -> wire::Endpoint {
    wire::Endpoint { ports, ..Default::default() }
}

fn route(is_contested: bool, tasks: &[(&str, &str)]) -> Route {
    let tasks = tasks.iter().map(|(id, relay)| (TaskId::from(*id), relay.parse().unwrap()));
    Route { is_contested, tasks: tasks.collect() }
}

#[test]
fn tcp_ports_of_processes_in_ingress_mode_get_variables() {
    let ports = endpoint(vec![
        port("admin-ui", 1, 81),
        port("", 2, 80),
        port("", 3, 8),
        port("unallocated", 0, 82),
        wire::PortConfig { protocol: Protocol::Udp.into(), ..port("udp", 4, 83) },
        wire::PortConfig { publish_mode: PublishMode::Host.into(), ..port("host", 5, 84) },
    ]);
    let found = task_ports(Some(&spec("host", "--port=${SWARM_PORT_80}")), Some(&ports));
    let found: Vec<_> = found.iter().map(|port| (&*port.variable, port.listener)).collect();
    let expected = [
        ("SWARM_PORT_ADMIN_UI", TaskListener::Unknown),
        ("SWARM_PORT_80", TaskListener::OwnPort),
        ("SWARM_PORT_8", TaskListener::Unknown),
    ];
    assert_eq!(found, expected);
    assert_eq!(task_ports(Some(&spec("nginx", "")), Some(&ports)), []);
}

#[test]
fn node_leaves_the_ports_that_a_task_may_need() {
    use TaskListener::{Fixed, OwnPort, Unknown};
    let fixed = |port| Fixed((Ipv4Addr::LOCALHOST, port).into());
    // The published port, the target and the listener of a local task; whether the nodes share a
    // machine; whether port 80 is opened.
    for (local, is_contested, expected) in [
        (None, false, true),
        (None, true, false),
        (Some((80, 80, Unknown)), false, false),
        (Some((80, 80, fixed(80))), false, false),
        (Some((80, 80, OwnPort)), false, true),
        (Some((80, 80, OwnPort)), true, true),
        (Some((80, 3000, Unknown)), false, false),
        (Some((80, 3000, fixed(80))), false, false),
        (Some((80, 3000, fixed(3000))), true, true),
        (Some((9000, 80, Unknown)), false, false),
        (Some((9000, 80, OwnPort)), false, true),
    ] {
        let port = local.map(|(published, target, listener)| TaskPort {
            published,
            target,
            variable: String::new(),
            own: Some(61_000),
            listener,
        });
        let routes = RouteTable::from([(80, route(is_contested, &[]))]);
        let wanted = wanted_ports(&routes, &Vec::from_iter(&port), &PortUsages::default());
        assert_eq!(wanted.contains(&80), expected, "{local:?} {is_contested}");
    }
}

#[test]
fn port_stays_open_beside_a_new_task_while_tasks_are_known_to_use_their_own() {
    let (variable, listener) = (String::new(), TaskListener::Unknown);
    let new = [TaskPort { published: 80, target: 80, variable, own: None, listener }];
    let routes = RouteTable::from([(80, route(false, &[]))]);
    let is_open = |usage: &PortUsages| wanted_ports(&routes, &[&new[0]], usage).contains(&80);
    let mut usage = PortUsages::default();
    usage.record_connection(80, true);
    assert!(is_open(&usage));
    usage.record_connection(80, false);
    assert!(!is_open(&usage), "the program has changed");
    usage.record_failure(&new);
    usage.record_connection(80, true);
    assert!(!is_open(&usage), "tasks of other nodes do not outweigh a failure here");
    usage.record_listener(80, TaskListener::OwnPort);
    assert!(is_open(&usage));
    usage.retain(&RouteTable::default());
    assert!(!is_open(&usage), "another service may publish the port");
}

#[test]
fn tasks_take_turns_and_unreachable_ones_come_last() {
    let route = route(false, &[("a", "10.0.0.1:1"), ("b", "10.0.0.2:2"), ("c", "10.0.0.3:3")]);
    let turns = |tried: &[&str], unreachable: u16| {
        let tried: BTreeSet<_> = tried.iter().map(|id| TaskId::from(*id)).collect();
        let select = |turn| route.select(turn, &tried, |relay| relay.port() == unreachable);
        (0..4).filter_map(select).map(|(task, _)| task.to_string()).collect::<String>()
    };
    assert_eq!(turns(&[], 0), "abca");
    assert_eq!(turns(&["a"], 0), "bcbc");
    assert_eq!(turns(&[], 2), "acac");
    assert_eq!(turns(&["a", "c"], 2), "bbbb");
    assert_eq!(turns(&["a", "b", "c"], 0), "");
}

fn any_table() -> impl Strategy<Value = RouteTable> {
    let id = "[a-c]".prop_map(TaskId::from);
    let relay = (1..3_u16).prop_map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    let route = (any::<bool>(), prop::collection::btree_map(id, relay, 0..3));
    let route = route.prop_map(|(is_contested, tasks)| Route { is_contested, tasks });
    prop::collection::btree_map(1..4_u16, route, 0..3)
}

proptest! {
    #[test]
    fn difference_leads_from_one_table_to_the_other(mut table in any_table(), after in any_table()) {
        let update = difference(&table, &after);
        apply_update(&mut table, update);
        prop_assert_eq!(table, after);
    }
}

fn node(id: &str, state: State, addr: &str) -> Object {
    let status = wire::NodeStatus { state: state.into(), addr: addr.into(), ..Default::default() };
    Node::from(wire::Node { id: id.to_owned(), status: Some(status), ..Default::default() }).into()
}

fn service(id: &str, image: &str, port: wire::PortConfig) -> Object {
    let annotations = Some(wire::Annotations { name: id.to_owned(), ..Default::default() });
    let spec = wire::ServiceSpec { annotations, task: Some(spec(image, "")), ..Default::default() };
    let (id, endpoint) = (id.to_owned(), Some(endpoint(vec![port])));
    Service::from(wire::Service { id, spec: Some(spec), endpoint, ..Default::default() }).into()
}

fn task(id: &str, node: &str, state: wire::TaskState, relay: &str) -> Object {
    let port_status = Some(wire::PortStatus { relay: relay.to_owned(), ..Default::default() });
    let task = wire::Task {
        id: id.to_owned(),
        service_id: "web".to_owned(),
        node_id: node.to_owned(),
        desired_state: wire::TaskState::Running.into(),
        status: Some(wire::TaskStatus { state: state.into(), port_status, ..Default::default() }),
        endpoint: Some(endpoint(vec![port("", 80, 8080)])),
        ..Default::default()
    };
    Task::from(task).into()
}

fn view() -> View {
    use wire::TaskState::{Running, Starting};
    let mut transaction = Transaction::begin(&View::default());
    for object in [
        node("leader", State::Ready, "127.0.0.1"),
        node("n2", State::Unknown, "10.0.0.2"),
        node("down", State::Down, "10.0.0.3"),
        service("web", "host", port("", 80, 8080)),
        service("same", "host", port("", 81, 81)),
        service("container", "nginx", port("", 82, 80)),
        task("a", "leader", Running, "0.0.0.0:1"),
        task("b", "n2", Running, "0.0.0.0:2"),
        task("c", "n2", Running, "10.1.1.1:3"),
        task("starting", "n2", Starting, "0.0.0.0:2"),
        task("lost", "down", Running, "0.0.0.0:2"),
        task("older", "n2", Running, ""),
        task("damaged", "n2", Running, "0.0.0.0:x"),
    ] {
        transaction.create(object).unwrap();
    }
    transaction.seal(1, Timestamp::default()).view
}

#[test]
fn broker_sends_all_routes_and_then_only_changes() {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    LocalSet::new().block_on(&runtime.unwrap(), async {
        let budget = RestartBudget { restarts: 0, window: Duration::from_secs(60) };
        let tree = Tree::root("test", budget, ActorRegistry::default(), |_| {});
        let store = testing::start(&tree, view());
        testing::wait_for_leader(&store).await;
        let (of, broker) = (store.clone(), RouteBrokerHandle::default());
        assert!(broker.listen(None).await.is_err());
        let new = move |_, own: &_| RouteBroker::new(of.clone(), environment().clock, own);
        broker.attach(tree.child_with_address("route-broker", new));
        let mut updates = broker.listen(None).await.unwrap();
        let mut table = RouteTable::new();
        apply_update(&mut table, updates.next().await.unwrap().unwrap());
        let web = route(false, &[("a", "127.0.0.1:1"), ("b", "10.0.0.2:2"), ("c", "10.1.1.1:3")]);
        assert_eq!(table, RouteTable::from([(80, web), (81, route(false, &[]))]));
        assert!(timeout(UPDATE_DELAY * 10, updates.next()).await.is_err(), "nothing has changed");

        let removal = |tasks: &[&str]| {
            let removed_tasks = tasks.iter().map(|id| (*id).to_owned()).collect();
            let routes = [(80, RouteChange { removed_tasks, ..RouteChange::default() })].into();
            Some(Ok(RouteUpdate { routes, ..RouteUpdate::default() }))
        };
        let stop = |transaction: &mut Transaction| {
            let task = Arc::clone(transaction.task(&"a".into()).unwrap());
            transaction.update(Task { desired_state: TaskState::SHUTDOWN, ..Task::clone(&task) })
        };
        store.transact(stop).await.unwrap();
        assert_eq!(updates.next().await, removal(&["a"]));
        let remove = |kind, id: &'static str| store.transact(move |it| it.remove(kind, &id.into()));
        remove(Kind::Node, "n2").await.unwrap();
        assert_eq!(updates.next().await, removal(&["b", "c"]));
        let mut late = RouteTable::new();
        apply_update(&mut late, broker.listen(None).await.unwrap().next().await.unwrap().unwrap());
        assert_eq!(late[&80], route(false, &[]), "an agent that calls now gets the present routes");
        remove(Kind::Service, "web").await.unwrap();
        assert_eq!(updates.next().await.unwrap().unwrap().removed_ports, [80]);
        tree.stop().await;
        assert_eq!(updates.next().await, Some(Err(RoutesInterrupted)));
    });
}

#[test]
fn service_that_runs_only_on_nodes_without_a_relay_has_no_route() {
    let mut transaction = Transaction::begin(&View::default());
    transaction.create(node("n2", State::Ready, "10.0.0.2")).unwrap();
    transaction.create(service("web", "host", port("", 80, 8080))).unwrap();
    transaction.create(task("older", "n2", wire::TaskState::Running, "")).unwrap();
    let mut routes = ClusterRoutes::default();
    routes.resync(&transaction);
    assert_eq!(routes.refresh(&transaction), None);
    transaction.create(task("newer", "n2", wire::TaskState::Running, "0.0.0.0:2")).unwrap();
    let added = transaction.seal(1, Timestamp::default());
    routes.resync(&added.view);
    assert!(routes.refresh(&added.view).unwrap().routes.contains_key(&80));
}

#[test]
fn relays_accept_the_addresses_of_all_nodes_once_every_running_daemon_reports_them() {
    let described = |state, addresses: &[&str]| {
        let Object::Node(node) = node("n2", state, "10.0.0.2") else { unreachable!() };
        let addresses = addresses.iter().map(ToString::to_string).collect();
        Node {
            description: Some(wire::NodeDescription { addresses, ..Default::default() }.into()),
            ..Node::clone(&node)
        }
    };
    let (mut view, mut routes, mut callers) =
        (view(), ClusterRoutes::default(), RelayCallers::default());
    routes.resync(&view);
    callers.apply(&routes.refresh(&view).unwrap());
    for (mut node, expected) in [
        (described(State::Ready, &[]), [true, true, true]),
        (described(State::Down, &[]), [true, false, false]),
        (described(State::Ready, &["192.168.0.2", "x"]), [true, true, false]),
        (described(State::Ready, &["10.0.0.2"]), [true, false, false]),
    ] {
        let mut transaction = Transaction::begin(&view);
        node.meta = view.node(&node.id).unwrap().meta;
        transaction.update(node).unwrap();
        let sealed = transaction.seal(view.index() + 1, Timestamp::default());
        routes.observe(&sealed.changes);
        view = sealed.view;
        callers.apply(&routes.refresh(&view).unwrap());
        let found = ["10.0.0.2", "192.168.0.2", "192.168.0.3"]
            .map(|ip| callers.is_allowed(ip.parse().unwrap(), [10, 0, 0, 1].into()));
        assert_eq!(found, expected);
    }
}

/// The private TLS keys are in `hosts`. The filter belongs to the node `own`. Only a complete update says
/// which nodes are selected to serve HTTP, so a partial update is filtered like the last complete one.
#[test]
fn only_selected_nodes_get_keys() {
    let with_keys = HttpTable {
        settings: Some(HttpSettings { nodes: "node.role==manager".into(), ..Default::default() }),
        hosts: [("a.test".into(), HttpHost::default())].into(),
        ..Default::default()
    };
    let without_keys = HttpTable::default();
    let partial = || HttpUpdate { changed: Some(with_keys.clone()), ..Default::default() };
    let selecting =
        |node: &str| HttpUpdate { complete: true, selected_nodes: vec![node.into()], ..partial() };

    let mut filter = NodeFilter::new("own".into(), NodeProgram::Swarmd(ReleaseAge::Current));
    for (step, mut update, expected) in [
        ("before any selection", partial(), &without_keys),
        ("selected", selecting("own"), &with_keys),
        ("still selected", partial(), &with_keys),
        ("excluded", selecting("other"), &without_keys),
        ("still excluded", partial(), &without_keys),
    ] {
        filter.apply(&mut update);
        assert_eq!(update.changed.as_ref(), Some(expected), "{step}");
    }
}
