//! What goes wrong on the hosts of a running stack is repaired, or named.

use std::net::TcpListener;

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::{
    CLIENT, Hosts,
    clients::{get, is_reachable},
};
use crate::{daemon::eventually, network::within};

pub(super) fn check_all(hosts: &mut Hosts) {
    rule_of_the_manual_closes_a_port(hosts);
    table_of_the_manual_closes_a_port(hosts);
    drift_is_repaired(hosts);
    unhealthy_task_leaves_its_pools_before_it_stops(hosts);
    taken_port_is_reported(hosts);
    check_names_the_port_and_the_mtu(hosts);
    dead_container_gets_no_traffic_without_a_manager(hosts);
    everything_returns_after_a_reboot(hosts);
}

/// Checks the firewall rule with which the guide limits a published port to one subnet. The rule
/// goes on host 2, and the client is outside that subnet.
fn rule_of_the_manual_closes_a_port(hosts: &Hosts) {
    let rule = "DOCKER-USER -o swarm0 -p tcp --dport 8080 ! -s 192.0.2.0/24 -j REJECT";
    assert!(include_str!("../../../../docs/guides/published-ports.md").contains(rule));

    hosts.network.run(2, &format!("iptables -I {rule}"));
    assert!(hosts.get(2).is_err());

    hosts.network.run(2, &format!("iptables -D {rule}"));
    hosts.await_answers();
}

/// Checks the commands that the guide gives for machines without the chain `DOCKER-USER`.
fn table_of_the_manual_closes_a_port(hosts: &Hosts) {
    let guide = include_str!("../../../../docs/guides/published-ports.md");
    for command in guide.lines().filter_map(|line| line.strip_prefix("nft '")) {
        hosts.network.run(2, &format!("nft -- {}", command.trim_end_matches('\'')));
    }
    assert!(hosts.get(2).is_err());

    hosts.network.run(2, "nft delete table inet restrict");
    hosts.await_answers();
}

fn kill_resolver(hosts: &Hosts, host: usize) {
    let [resolver] = hosts.network.resolvers(host)[..] else { panic!("a host has one resolver") };
    kill(Pid::from_raw(resolver), Signal::SIGKILL).expect("it runs");
}

/// The second host has `api`, so every request needs its routers and its resolver.
fn drift_is_repaired(hosts: &Hosts) {
    let (network, before) = (&hosts.network, hosts.containers("app_api"));
    network.run(1, "nft flush ruleset");
    network.run(1, "iptables -P FORWARD DROP");
    kill_resolver(hosts, 1);
    assert_eq!(hosts.network.routers(1).len(), 3);
    for router in hosts.network.routers(1) {
        network.run(1, &format!("ip netns exec {router} nft flush ruleset"));
        network.run(1, &format!("ip -n {router} link delete vx"));
    }
    let through = |host: usize| {
        within(&network.file(CLIENT), || is_reachable(&format!("{}:8080", network.host(host))))
    };
    eventually("an open port", || through(1).then_some(()).ok_or(String::new()));
    hosts.await_answers();
    assert_eq!(hosts.containers("app_api"), before);
    let _outside =
        within(&network.file(CLIENT), || TcpListener::bind("0.0.0.0:7001")).expect("a free port");
    let (api, outside) = (hosts.namespace(&before[0]), format!("{}:7001", network.host(CLIENT)));
    eventually("a way out", || {
        within(&api, || is_reachable(&outside)).then_some(()).ok_or(String::new())
    });
}

fn unhealthy_task_leaves_its_pools_before_it_stops(hosts: &Hosts) {
    let web = hosts.containers("app_web");
    let (host, name) = &web[0];
    let (address, ingress) = (hosts.ingress_address(&web[0]), hosts.network.routers(2).remove(0));
    let pools =
        || hosts.network.run(2, &format!("ip netns exec {ingress} nft list map ip swarm backends"));
    let is_served = || pools().contains(&format!(": {address} . "));
    assert!(is_served(), "{}", pools());
    // The frozen process takes its whole grace period to stop.
    let pid = hosts.engines[*host].inspect(name)["State"]["Pid"].as_i64().expect("it runs");
    kill(Pid::from_raw(pid as i32), Signal::SIGSTOP).expect("it runs");
    hosts.engines[*host].shell(name, ": > /sick");
    eventually("a pool without the task", || if is_served() { Err(pools()) } else { Ok(()) });
    assert!(hosts.containers("app_web").contains(&web[0]), "it has not stopped yet");
    kill(Pid::from_raw(pid as i32), Signal::SIGCONT).ok();
    eventually("its replacement", || match hosts.containers("app_web") {
        now if now.len() == 2 && !now.contains(&web[0]) => Ok(()),
        now => Err(format!("{now:?}")),
    });
}

fn taken_port_is_reported(hosts: &Hosts) {
    let (manager, network) = (hosts.manager(), &hosts.network);
    let holder =
        within(&network.file(2), || TcpListener::bind("0.0.0.0:8090")).expect("a free port");
    let line = "service update app_api --publish-add 8090:80 --update-monitor 1s --wait";
    let output = manager.run_words(&Vec::from_iter(line.split(' ')));
    let warning = "Warning: port 8090/tcp has a problem on node h2: another program holds it";
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains(warning), "{output:?}");
    assert!(manager.swarmctl("service explain app_api").contains(warning));
    let address = format!("{}:8090", network.host(2));
    assert!(within(&network.file(CLIENT), || is_reachable(&address)));
    holder.set_nonblocking(true).and_then(|()| holder.accept()).expect("it keeps its clients");
    drop(holder);
    eventually("a port that opens", || within(&network.file(CLIENT), || get(&address, "/")));
    eventually("no warning", || match manager.swarmctl("service explain app_api") {
        page if page.contains("Warning") => Err(page),
        _ => Ok(()),
    });
}

/// The network has no task, so the check builds routers of its own.
fn check_names_the_port_and_the_mtu(hosts: &Hosts) {
    let (manager, network) = (hosts.manager(), &hosts.network);
    manager.swarmctl("network create --name empty");
    let rules = ["-s 10.77.0.1", "-s 10.77.0.2 -m length --length 1401:9000"];
    let change = |verb: &str| {
        for rule in rules {
            network.run(2, &format!("iptables {verb} INPUT -p udp --dport 4789 {rule} -j DROP"));
        }
    };
    change("-A");
    let output = manager.run_words(&["network", "check", "empty"]);
    change("-D");
    let page = String::from_utf8_lossy(&output.stdout);
    let [blocked, small] = Vec::from_iter(page.lines())[..] else { panic!("{output:?}") };
    assert!(!output.status.success());
    assert!(
        blocked.contains("h0 (10.77.0.1) and h2") && blocked.contains("UDP port 4789"),
        "{page}"
    );
    assert!(small.contains("h1 (10.77.0.2) and h2") && small.contains("the MTU 1450"), "{page}");
    eventually("the end of the check's router", || match network.routers(1) {
        routers if routers.len() == 3 => Ok(()),
        routers => Err(format!("{routers:?}")),
    });
    manager.swarmctl("network rm empty");
}

/// Only the node of the container can know of its end, so the requests go through that node.
fn dead_container_gets_no_traffic_without_a_manager(hosts: &mut Hosts) {
    hosts.manager().await_replicas("app_web", "2/2");
    let dead = hosts.containers("app_web").remove(0);
    let (host, name) = &dead;
    hosts.nodes[0].kill();
    hosts.engines[*host].docker(&format!("kill {name}"));

    // The two tasks take turns, so every other connection fails while the dead one is in the pool.
    let address = format!("{}:8080", hosts.network.host(*host));
    let connects = || within(&hosts.network.file(CLIENT), || is_reachable(&address));
    eventually("connections to the other task only", || {
        (0..4).all(|_| connects()).then_some(()).ok_or(String::new())
    });
    let answer = hosts.get(*host).expect("an answer");
    assert!(answer.ends_with(" data"), "{answer}");

    hosts.nodes[0].launch();
    eventually("its replacement", || match hosts.containers("app_web") {
        now if now.len() == 2 && !now.contains(&dead) => Ok(()),
        now => Err(format!("{now:?}")),
    });
    hosts.await_answers();
}

/// The engine starts before the links of its networks exist.
fn everything_returns_after_a_reboot(hosts: &mut Hosts) {
    let first_parent = parent_link(hosts);

    hosts.nodes[1].kill();
    hosts.engines[1].end(Signal::SIGTERM);
    kill_resolver(hosts, 1);
    for router in hosts.network.routers(1) {
        for link in ["vx", "lan"] {
            hosts.network.run(1, &format!("ip -n {router} link delete {link}"));
        }
    }
    hosts.network.remove_routers(1);
    hosts.network.run(1, "nft delete table ip swarm");
    hosts.engines[1].launch();
    hosts.nodes[1].spawn();
    hosts.manager().await_replicas("app_api", "1/1");
    eventually("a new task of api", || hosts.containers("app_api").pop().ok_or(String::new()));
    hosts.await_answers();

    restarted_engine_has_no_stale_network(hosts);
    // The link has a new name, so that the engine's stale record of the network cannot claim it.
    let parent = parent_link(hosts);
    assert_ne!(parent, first_parent);
    task_is_replaced_when_its_link_is_deleted(hosts, &parent);
}

/// Returns the name of the host's network interface to which the engine of host 1 attaches the
/// containers of `app_back`. Docker calls that interface the network's `parent`.
fn parent_link(hosts: &Hosts) -> String {
    hosts.engines[1].docker("network inspect app_back --format {{.Options.parent}}")
}

/// Restarts the engine of the rebooted host once more, and checks that its networks still work.
/// This time the parent links exist when the engine starts, so stale records of networks from
/// before the reboot could claim those links.
fn restarted_engine_has_no_stale_network(hosts: &mut Hosts) {
    let before = hosts.containers("app_api");
    hosts.engines[1].end(Signal::SIGTERM);
    hosts.engines[1].launch();

    eventually("another task of api", || match hosts.containers("app_api").pop() {
        Some(container) if !before.contains(&container) => Ok(()),
        other => Err(format!("{other:?}")),
    });
    hosts.await_answers();

    let log = hosts.engines[1].log();
    assert!(!log.contains("already using parent interface"), "{log}");
}

/// Deletes the host's link `parent`, and with it the interface of the container of `api`. A
/// container cannot get a deleted interface back, so the task must be replaced.
fn task_is_replaced_when_its_link_is_deleted(hosts: &Hosts, parent: &str) {
    let before = hosts.containers("app_api");
    hosts.network.run(1, &format!("ip link delete {parent}"));
    eventually("its replacement", || match hosts.containers("app_api") {
        now if now.is_empty() || now == before => Err(format!("{now:?}")),
        _ => Ok(()),
    });
    hosts.await_answers();
}
