//! What the tasks and the clients of a running stack get.

use std::{
    collections::BTreeSet,
    net::{TcpListener, UdpSocket},
};

use hickory_proto::rr::RecordType::{A, AAAA, PTR};
use serde_json::Value;

use super::{
    CLIENT, Hosts,
    clients::{ANSWER_TIMEOUT, get, is_reachable, look_up, serve_name},
};
use crate::{daemon::eventually, docker_engine::IMAGE, network::within};

pub(super) fn check_all(hosts: &Hosts) {
    published_port_balances_and_shows_the_client(hosts);
    names_resolve(hosts);
    networks_are_isolated(hosts);
    datagrams_reach_a_published_port(hosts);
    network_works_at_the_first_instruction(hosts);
}

/// The first word of some answers of `web`, which is the host name of its container.
fn servers(answers: impl Iterator<Item = Result<String, String>>) -> Vec<String> {
    let name = |answer: Result<String, String>| answer.expect("an answer")[..5].to_owned();
    let mut names = Vec::from_iter(answers.map(name));
    names.sort();
    names
}

fn published_port_balances_and_shows_the_client(hosts: &Hosts) {
    for host in 0..CLIENT {
        eventually("both tasks in turn", || match servers((0..4).map(|_| hosts.get(host))) {
            names if names == ["web-1", "web-1", "web-2", "web-2"] => Ok(()),
            names => Err(format!("{names:?}")),
        });
        let answer = hosts.get(host).expect("an answer");
        assert!(answer.contains(&hosts.network.host(CLIENT)), "{answer}");
    }
    within(&hosts.network.file(1), || get("127.0.0.1:8080", "/")).expect("it works at localhost");
}

fn names_resolve(hosts: &Hosts) {
    let (web, api, db) = ["app_web", "app_api", "app_db"].map(|name| hosts.containers(name)).into();
    let page = hosts.manager().swarmctl("network inspect app_front --format json");
    let page: Value = serde_json::from_str(&page).expect("JSON");
    let listed = page["addresses"].as_array().expect("a list");
    let is_virtual = |entry: &&Value| entry["service"] == "app_web" && entry["task_id"] == "";
    let virtual_ip = listed.iter().find(is_virtual).and_then(|it| it["address"].as_str());
    let virtual_ip = virtual_ip.expect("it is listed");
    let own = hosts.address(&api[0], "app_front");
    assert!(listed.iter().any(|it| it["address"] == own && it["node"] == "h1"), "{page}");
    let tasks = BTreeSet::from_iter(web.iter().map(|task| hosts.address(task, "app_front")));
    let router = hosts.engines[1].shell(&api[0].1, "cat /etc/resolv.conf");
    let router = router.split_whitespace().nth(1).expect("a name server");
    let reverse = Vec::from_iter(own.rsplit('.')).join(".") + ".in-addr.arpa.";
    let of_db = hosts.address(&db[0], "app_back");
    within(&hosts.namespace(&api[0]), || {
        for (server, is_tcp) in
            [(router, false), (router, true), ("127.0.0.11", false), ("127.0.0.11", true)]
        {
            let ask = |name: &str, kind| look_up(server, name, kind, is_tcp);
            for name in ["web", "WWW", "app_web", "web.app_front"] {
                assert_eq!(ask(name, A), [virtual_ip], "{name}");
            }
            assert_eq!(ask("web", AAAA), [""; 0]);
            assert_eq!(ask("tasks.web", A), Vec::from_iter(tasks.iter().cloned()));
            assert!(tasks.contains(&ask("web-2", A)[0]));
            assert_eq!(ask("db", A), [&*of_db], "it has no virtual IP");
            assert_eq!(ask(&reverse, PTR), [format!("{}.app_front.", api[0].1)]);
        }
        let answers = Vec::from_iter((0..2).map(|_| get(&format!("{virtual_ip}:80"), "/")));
        assert!(answers.iter().flatten().all(|answer| answer.contains(&own)), "{answers:?}");
        assert_eq!(servers(answers.into_iter()), ["web-1", "web-2"]);
    });
    let own_service = || servers((0..2).map(|_| get(&format!("{virtual_ip}:80"), "/")));
    assert_eq!(within(&hosts.namespace(&web[0]), own_service), ["web-1", "web-2"]);

    // `web` has the client as its name server, which gets the names that the cluster does not have.
    let served = serve_name(&hosts.network.file(CLIENT), "0.0.0.0");
    let ask = |container, name| {
        within(&hosts.namespace(container), || look_up("127.0.0.11", name, A, false))
    };
    assert_eq!(ask(&web[0], "db"), ["198.51.100.7"], "it shares no network with db");
    served.join().expect("it has answered");
    assert_eq!(ask(&db[0], "outside.example"), ["NXDomain"], "its only network is internal");
}

fn networks_are_isolated(hosts: &Hosts) {
    let (web, db) = (hosts.containers("app_web"), hosts.containers("app_db"));
    let outside = within(&hosts.network.file(CLIENT), || TcpListener::bind("0.0.0.0:7000"));
    let (outside, address) =
        (outside.expect("a free port"), format!("{}:7000", hosts.network.host(CLIENT)));
    let reaches = |from, to: String| within(&hosts.namespace(from), || is_reachable(&to));
    assert!(!reaches(&web[0], hosts.address(&db[0], "app_back") + ":80"));
    assert!(!reaches(&web[0], hosts.ingress_address(&web[1]) + ":80"));
    assert!(!reaches(&db[0], address.clone()), "its only network is internal");
    eventually("a way out", || {
        reaches(&web[0], address.clone()).then_some(()).ok_or(String::new())
    });
    let (_, client) = outside.accept().expect("it has connected");
    assert_eq!(client.ip().to_string(), hosts.network.host(web[0].0));
    let routes = hosts.engines[web[0].0].shell(&web[0].1, "busybox ip route");
    assert!(!routes.contains("10.0.0.0/24"), "the ingress network hides no other one: {routes}");
}

/// The test is the server in both containers, and one client reaches them through a host.
fn datagrams_reach_a_published_port(hosts: &Hosts) {
    let bind = |namespace: &std::path::Path, address| {
        let socket = within(namespace, || UdpSocket::bind(address)).expect("a free port");
        socket.set_read_timeout(Some(ANSWER_TIMEOUT)).map(|()| socket).expect("a timeout")
    };
    let web = hosts.containers("app_web");
    let clients = [(); 2].map(|()| bind(&hosts.network.file(CLIENT), "0.0.0.0:0"));
    let servers =
        Vec::from_iter(web.iter().map(|task| bind(&hosts.namespace(task), "0.0.0.0:5000")));
    let mut buffer = [0; 2000];
    for client in &clients {
        client.connect(format!("{}:5353", hosts.network.host(1))).expect("a route");
        client.send(&buffer[..1400]).expect("it is sent");
    }
    for server in servers {
        let (length, client) = server.recv_from(&mut buffer).expect("each task gets one");
        assert_eq!((length, client.ip().to_string()), (1400, hosts.network.host(CLIENT)));
        server.send_to(&buffer, client).expect("it is sent");
    }
    for client in clients {
        assert_eq!(client.recv(&mut buffer).expect("a reply in two fragments"), buffer.len());
    }
}

fn network_works_at_the_first_instruction(hosts: &Hosts) {
    hosts.manager().swarmctl(&format!(
        "service create --name first --mode replicated-job --network app_back --restart-condition none \
         --constraint node.hostname==h2 --image {IMAGE} --command wget --args -qO-,http://db/ --wait"
    ));
    assert!(hosts.manager().swarmctl("service logs first").trim().ends_with("data"));
    hosts.manager().swarmctl("service rm first");
}
