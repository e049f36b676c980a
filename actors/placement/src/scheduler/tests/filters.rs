//! Each filter and its text.

use protocol::objects::Kind;

use super::*;
use crate::scheduler::MissingRequirement;

/// Checks that a task does not fit a node, and the filter text for one and for three such nodes.
#[track_caller]
fn check(row: &str, node: impl Fn(&str) -> Node, task: &Task, (one, three): (&str, &str)) {
    assert!(!fits(node("a"), task), "{row}");
    let reasons = outcome([node("a").into(), task.clone().into()]);
    assert_eq!(reasons, [format!("no suitable node ({one})")], "{row}");
    let nodes = ["a", "b", "c"].map(|id| node(id).into());
    let reasons = outcome(nodes.into_iter().chain([task.clone().into()]));
    assert_eq!(reasons, [format!("no suitable node ({three})")], "{row}");
}

const UNREADY: (&str, &str) =
    ("1 node not available for new tasks", "3 nodes not available for new tasks");
const SCARCE: (&str, &str) =
    ("insufficient resources on 1 node", "insufficient resources on 3 nodes");
const UNPLUGGED: (&str, &str) = ("missing plugin on 1 node", "missing plugin on 3 nodes");
const CONSTRAINED: (&str, &str) = (
    "scheduling constraints not satisfied on 1 node",
    "scheduling constraints not satisfied on 3 nodes",
);
const FOREIGN: (&str, &str) = ("unsupported platform on 1 node", "unsupported platform on 3 nodes");

fn placing(id: &str, placement: wire::Placement) -> Task {
    asking(id, |spec| spec.placement = Some(placement))
}

fn constrained(expressions: &[&str]) -> Task {
    let constraints = expressions.iter().map(|text| (*text).to_owned()).collect();
    placing("t", wire::Placement { constraints, ..Default::default() })
}

fn silent(id: &str) -> Node {
    node(id, |node| node.description = None)
}

#[test]
fn a_plain_task_fits_a_plain_node() {
    assert!(fits(plain("a"), &task("t")));
}

#[test]
fn ready() {
    let state = |state: State| {
        move |id: &str| {
            node(id, |node| {
                node.status = Some(wire::NodeStatus { state: state.into(), ..Default::default() });
            })
        }
    };
    for unready in [State::Unknown, State::Down, State::Disconnected] {
        check("ready: node state", state(unready), &task("t"), UNREADY);
    }
    check("ready: drained", |id| node(id, drained), &task("t"), UNREADY);
    let paused = |node: &mut wire::Node| {
        node.spec.as_mut().expect("a spec").availability = Availability::Pause.into();
    };
    check("ready: paused", |id| node(id, paused), &task("t"), UNREADY);
}

#[test]
fn resources() {
    let row = "resources: CPUs";
    check(row, plain, &reserving("t", 2_000_000_001, 0), SCARCE);
    check("resources: memory", plain, &reserving("t", 0, 4 * GIB + 1), SCARCE);
    assert!(fits(plain("a"), &reserving("t", 2_000_000_000, 4 * GIB)));
    check("resources: no description", silent, &reserving("t", 1, 0), SCARCE);
}

#[test]
fn overcommitted_node_runs_tasks_that_reserve_nothing() {
    let shrunk = node("a", |node| {
        let description = node.description.as_mut().expect("a description");
        description.resources.as_mut().expect("resources").memory_bytes = GIB;
    });
    let on_it = running(reserving("x", 0, 2 * GIB), "a");
    let objects = |task: Task| [shrunk.clone().into(), on_it.clone().into(), task.into()];
    assert_eq!(outcome(objects(task("t"))), ["t@a"], "only reserved resources are checked");
    assert_eq!(outcome(objects(reserving("t", 1, 0))), ["t@a"]);
    let scarce = format!("no suitable node ({})", SCARCE.0);
    assert_eq!(outcome(objects(reserving("t", 0, 1))), [scarce]);
}

#[test]
fn runtime() {
    let image = |image: &str| {
        let image = image.to_owned();
        asking("t", |spec| {
            let container = wire::ContainerSpec { image, ..Default::default() };
            spec.runtime = Some(wire::task_spec::Runtime::Container(container));
        })
    };
    let redis = "no node can run image redis:3.0.5";
    check("runtime: a node that runs processes", plain, &image("redis:3.0.5"), (redis, redis));
    let engine = |id: &str| with_plugins(id, &[]);
    assert!(fits(engine("a"), &image("redis:3.0.5")), "no runtime plugin: an engine");
    let host = "no node can run image host";
    check("runtime: an engine", engine, &image("host"), (host, host));
    let attachment = asking("t", |spec| {
        spec.runtime =
            Some(wire::task_spec::Runtime::Attachment(wire::NetworkAttachmentSpec::default()));
    });
    assert!(fits(engine("a"), &attachment), "the container of an engine joins a network");
    let containers = |id: &str| with_plugins(id, &[("Runtime", "docker")]);
    assert!(fits(containers("a"), &image("redis:3.0.5")), "a node that runs containers");
    check("runtime: containers alone", containers, &image("host"), (host, host));
    let both = |id: &str| with_plugins(id, &[("Runtime", "docker"), ("Runtime", "process")]);
    assert!(fits(both("a"), &image("redis:3.0.5")) && fits(both("a"), &image("host")));
    let neither = |id: &str| with_plugins(id, &[("Runtime", "none")]);
    check("runtime: the engine is gone", neither, &image("redis:3.0.5"), (redis, redis));
    for image_of_the_host in ["", "host:latest"] {
        assert!(fits(plain("a"), &image(image_of_the_host)));
    }
}

fn with_plugins(id: &str, plugins: &[(&str, &str)]) -> Node {
    let plugin = |(of, name): &(&str, &str)| wire::PluginDescription {
        r#type: (*of).to_owned(),
        name: (*name).to_owned(),
    };
    node(id, |node| {
        let description = node.description.as_mut().expect("a description");
        let engine = description.engine.as_mut().expect("an engine");
        engine.plugins = plugins.iter().map(plugin).collect();
    })
}

/// A task for an engine, changed by the test.
fn contained(change: impl FnOnce(&mut Task, &mut wire::ContainerSpec)) -> Task {
    let mut task = task("t");
    let mut container = wire::ContainerSpec { image: "redis".to_owned(), ..Default::default() };
    change(&mut task, &mut container);
    Arc::make_mut(&mut task.spec).runtime = Some(wire::task_spec::Runtime::Container(container));
    task
}

fn mounting(kind: wire::mount::Type, driver: &str) -> Task {
    let driver_config = Some(wire::Driver { name: driver.to_owned(), ..Default::default() });
    let options = wire::mount::VolumeOptions { driver_config, ..Default::default() };
    let mount =
        wire::Mount { r#type: kind.into(), volume_options: Some(options), ..Default::default() };
    contained(|_, container| container.mounts.push(mount))
}

fn attached(driver: Option<&str>) -> Task {
    let driver_state =
        driver.map(|name| wire::Driver { name: name.to_owned(), ..Default::default() });
    let network = Some(wire::Network { driver_state, ..Default::default() });
    let attachment = wire::NetworkAttachment { network, ..Default::default() };
    contained(|task, _| task.networks = [attachment].into())
}

fn on_ingress() -> Task {
    let driver_state = Some(wire::Driver { name: "overlay".to_owned(), ..Default::default() });
    let spec = Some(wire::NetworkSpec { ingress: true, ..Default::default() });
    let network = Some(wire::Network { driver_state, spec, ..Default::default() });
    let attachment = wire::NetworkAttachment { network, ..Default::default() };
    contained(|task, _| task.networks = [attachment].into())
}

fn logging(driver: &str) -> Task {
    let driver = wire::Driver { name: driver.to_owned(), ..Default::default() };
    contained(|task, _| Arc::make_mut(&mut task.spec).log_driver = Some(driver))
}

/// A case, the plugins of a node, and a task.
type Row = (&'static str, &'static [(&'static str, &'static str)], Task);

#[test]
fn plugins() {
    let volume = wire::mount::Type::Volume;
    let none: &[(&str, &str)] = &[];
    let missing: [Row; 8] = [
        ("a volume driver", none, mounting(volume, "flocker")),
        ("a plugin of another type", &[("Network", "flocker")], mounting(volume, "flocker")),
        ("a longer name", &[("Volume", "flocker2")], mounting(volume, "flocker")),
        ("another tag", &[("Volume", "flocker:2")], mounting(volume, "flocker")),
        (":latest only in the task", &[("Volume", "x")], mounting(volume, "x:latest")),
        ("a network driver", &[("Network", "bridge")], attached(Some("overlay"))),
        ("a log driver", &[("Log", "json-file")], logging("gelf")),
        ("a log driver of another type", &[("Log", "x"), ("Volume", "gelf")], logging("gelf")),
    ];
    for (row, plugins, task) in missing {
        check(row, |id| with_plugins(id, plugins), &task, UNPLUGGED);
    }
    let process = Task { networks: attached(Some("bridge")).networks, ..task("t") };
    let with_both = |id: &str| with_plugins(id, &[("Network", "bridge"), ("Runtime", "process")]);
    check("a plugin of the engine, for a process", with_both, &process, UNPLUGGED);
    let sufficient: [Row; 12] = [
        ("the same name", &[("Volume", "flocker")], mounting(volume, "flocker")),
        ("with :latest", &[("Volume", "flocker:latest")], mounting(volume, "flocker")),
        ("local volumes need no plugin", none, mounting(volume, "local")),
        ("volumes without a driver need no plugin", none, mounting(volume, "")),
        ("bind mounts need no plugin", none, mounting(wire::mount::Type::Bind, "flocker")),
        ("a network driver", &[("Network", "overlay")], attached(Some("overlay"))),
        ("a network without a driver", none, attached(None)),
        ("an engine has the ingress network", none, on_ingress()),
        ("a log driver", &[("Log", "gelf")], logging("gelf")),
        ("the log driver none", &[("Log", "x")], logging("none")),
        ("the default log driver", &[("Log", "x")], logging("")),
        ("an old engine lists no log plugins", &[("Volume", "x")], logging("gelf")),
    ];
    for (row, plugins, task) in sufficient {
        assert!(fits(with_plugins("a", plugins), &task), "{row}");
    }
    let undescribed = node("a", |node| {
        node.description.as_mut().expect("a description").engine = None;
    });
    assert!(fits(undescribed, &mounting(volume, "flocker")), "no engine description");
}

/// A container that publishes a port in ingress mode.
fn published(image: &str) -> Task {
    let port = wire::PortConfig { published_port: 80, ..Default::default() };
    let endpoint = wire::Endpoint { ports: vec![port], ..Default::default() };
    contained(|task, container| {
        task.endpoint = Some(Arc::new(endpoint));
        container.image = image.to_owned();
    })
}

#[test]
fn containers_with_ports_in_ingress_mode_run_on_engines_if_the_cluster_has_any() {
    let swarmd = with_plugins("a", &[("Runtime", "docker"), ("Runtime", "process")]);
    let engine = with_plugins("e", &[]);
    // The engine is fuller, so that other tasks go to the other node.
    let objects = |task: Task| {
        let on_engine = running(super::task("x"), "e").into();
        [swarmd.clone().into(), engine.clone().into(), on_engine, task.into()]
    };
    assert_eq!(outcome(objects(contained(|_, _| {}))), ["t@a"], "no ports");
    assert_eq!(outcome(objects(published("host"))), ["t@a"], "a process");
    assert_eq!(outcome(objects(published("redis"))), ["t@e"]);
    let preassigned = Task { node_id: "a".into(), slot: 0, ..published("redis") };
    assert_eq!(outcome(objects(preassigned)), ["missing plugin on 1 node"]);

    let mut away = engine.clone();
    Arc::make_mut(&mut away.spec).availability = Availability::Drain.into();
    let view = with([swarmd.clone().into(), away.into(), published("redis").into()]);
    let lacks = explain(&view, &published("redis")).closest.expect("a node").lacks;
    assert_eq!(lacks, [MissingRequirement::Side(crate::scheduler::NetworkSide::Engines(None))]);
    let mut board = board(view.clone());
    let texts = |board: &mut SchedulerState| decide_all(board).iter().map(text).collect::<Vec<_>>();
    let reason = "no suitable node (1 node not available for new tasks; missing plugin on 1 node)";
    assert_eq!(texts(&mut board), [reason], "it waits for the engine");
    commit(&mut board, &view, |tx| tx.remove(Kind::Node, engine.id.as_id()).unwrap());
    assert_eq!(texts(&mut board), ["t@a"], "the last engine has left the cluster");
}

#[test]
fn constraints() {
    let row = "constraints: a missing label";
    check(row, plain, &constrained(&["node.labels.disk == ssd"]), CONSTRAINED);
    let row = "constraints: all must hold";
    let both = constrained(&["node.platform.os == linux", "node.hostname == no"]);
    check(row, plain, &both, CONSTRAINED);
    assert!(fits(plain("a"), &constrained(&["node.hostname == HOST-A", "node.id != b"])));
    assert!(fits(plain("a"), &constrained(&["this is none"])), "invalid constraints are ignored");
}

#[test]
fn platform() {
    let on = |architecture: &str, os: &str| {
        let platform = wire::Platform { architecture: architecture.to_owned(), os: os.to_owned() };
        placing("t", wire::Placement { platforms: vec![platform], ..Default::default() })
    };
    check("platform: architecture", plain, &on("arm64", "linux"), FOREIGN);
    check("platform: operating system", plain, &on("amd64", "windows"), FOREIGN);
    check("platform: no description", silent, &on("", "linux"), FOREIGN);
    for (architecture, os) in [("amd64", "linux"), ("x86_64", ""), ("", "linux"), ("", "")] {
        assert!(fits(plain("a"), &on(architecture, os)), "{architecture}/{os}");
    }
    let arm = node("a", |node| {
        let description = node.description.as_mut().expect("a description");
        description.platform.as_mut().expect("a platform").architecture = "aarch64".to_owned();
    });
    assert!(fits(arm, &on("arm64", "")), "aarch64 is arm64");
    let any = |wanted: [(&str, &str); 2]| {
        let platform = |(architecture, os): (&str, &str)| wire::Platform {
            architecture: architecture.to_owned(),
            os: os.to_owned(),
        };
        let platforms = wanted.map(platform).to_vec();
        placing("t", wire::Placement { platforms, ..Default::default() })
    };
    assert!(fits(plain("a"), &any([("arm64", "linux"), ("amd64", "linux")])), "one is enough");
}

#[test]
fn host_ports() {
    let texts =
        ("host-mode port already in use on 1 node", "host-mode port already in use on 3 nodes");
    let objects = |count: usize, task: Task| {
        let ids = ["a", "b", "c"].into_iter().take(count);
        let used = ids.flat_map(|id| {
            let user = running(publishing(&format!("on-{id}"), 80), id);
            [Object::from(plain(id)), user.into()]
        });
        used.chain([task.into()]).collect::<Vec<_>>()
    };
    let reason = |text: &str| [format!("no suitable node ({text})")];
    assert_eq!(outcome(objects(3, publishing("t", 80))), reason(texts.1), "host ports");
    assert_eq!(outcome(objects(1, publishing("t", 80))), reason(texts.0), "host ports");
    assert_eq!(outcome(objects(3, publishing("t", 81))), ["t@a"]);
    assert_eq!(outcome(objects(3, publishing("t", 0))), ["t@a"], "published port 0 does not count");
    let change = |task: Task, change: fn(&mut wire::PortConfig)| {
        let mut endpoint = (**task.endpoint.as_ref().expect("an endpoint")).clone();
        change(&mut endpoint.ports[0]);
        Task { endpoint: Some(Arc::new(endpoint)), ..task }
    };
    let udp = change(publishing("t", 80), |port| {
        port.protocol = wire::port_config::Protocol::Udp.into();
    });
    assert_eq!(outcome(objects(3, udp)), ["t@a"], "the protocol differs");
    let ingress = change(publishing("t", 80), |port| {
        port.publish_mode = wire::port_config::PublishMode::Ingress.into();
    });
    assert_eq!(outcome(objects(3, ingress)), ["t@a"], "ingress mode does not count");
}

#[test]
fn two_tasks_of_a_service_do_not_share_a_host_port() {
    let nodes = [plain("a").into(), plain("b").into()];
    let tasks = ["1", "2", "3"].map(|id| publishing(id, 80).into());
    let outcomes = outcome(nodes.into_iter().chain(tasks));
    let full = "no suitable node (host-mode port already in use on 2 nodes)";
    assert_ne!(outcomes[0][1..], outcomes[1][1..]);
    assert!(outcomes[0].starts_with("1@") && outcomes[1].starts_with("2@") && outcomes[2] == full);
}

#[test]
fn max_replicas() {
    let limited = |id: &str| placing(id, wire::Placement { max_replicas: 1, ..Default::default() });
    let nodes = [plain("a").into(), plain("b").into()];
    let outcomes = outcome(nodes.into_iter().chain(["1", "2", "3"].map(|id| limited(id).into())));
    let full = "no suitable node (max replicas per node limit exceed)";
    assert_ne!(outcomes[0][1..], outcomes[1][1..], "one task on each node");
    assert!(outcomes[0].starts_with("1@") && outcomes[1].starts_with("2@") && outcomes[2] == full);
    let stopping = Task { desired_state: TaskState::SHUTDOWN, ..running(limited("x"), "a") };
    let outcomes = outcome([plain("a").into(), stopping.into(), limited("t").into()]);
    assert_eq!(outcomes, ["t@a"], "only active tasks count");
}

#[test]
fn the_first_filter_that_fails_counts() {
    let out_of_all = node("a", |node| {
        drained(node);
        node.description = None;
    });
    let both = asking("t", |spec| {
        let mut reserving = reserving("", i64::MAX, 0).spec;
        spec.resources = Arc::make_mut(&mut reserving).resources.take();
        let constraints = vec!["node.id == none".to_owned()];
        spec.placement = Some(wire::Placement { constraints, ..Default::default() });
    });
    let reasons = |node: Node| outcome([node.into(), both.clone().into()]);
    let unready = format!("no suitable node ({})", UNREADY.0);
    assert_eq!(reasons(out_of_all), [unready], "ready comes before resources");
    let scarce = format!("no suitable node ({})", SCARCE.0);
    assert_eq!(reasons(plain("a")), [scarce], "resources come before constraints");
}

#[test]
fn the_most_frequent_reason_comes_first_then_the_earlier_filter() {
    let unready = node("a", drained).into();
    let nodes = [unready, silent("b").into(), silent("c").into()];
    let task: Object = reserving("t", 1, 0).into();
    let reasons = outcome(nodes.clone().into_iter().chain([task.clone()]));
    let two_and_one = "insufficient resources on 2 nodes; 1 node not available for new tasks";
    assert_eq!(reasons, [format!("no suitable node ({two_and_one})")], "most frequent first");
    let reasons = outcome(nodes.into_iter().take(2).chain([task]));
    let one_each = "1 node not available for new tasks; insufficient resources on 1 node";
    assert_eq!(reasons, [format!("no suitable node ({one_each})")], "in filter order");
    assert_eq!(outcome([super::task("t").into()]), ["no suitable node"], "without nodes");
}

#[test]
fn viewer_needs_a_node_that_enforces_the_role() {
    let viewer = contained(|task, _| {
        let labels = [("swarm.docker-api".to_owned(), "viewer".to_owned())].into();
        task.service_annotations = wire::Annotations { labels, ..Default::default() }.into();
    });
    check("an engine", |id| with_plugins(id, &[("Network", "overlay")]), &viewer, UNPLUGGED);
    check("no description", |id| node(id, |node| node.description = None), &viewer, UNPLUGGED);
    assert!(fits(with_plugins("a", &[("DockerAPI", "viewer")]), &viewer));
}
