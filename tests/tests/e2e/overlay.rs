//! Two Docker Engines as workers of a `swarmd` leader, each on a machine of its own. Their containers
//! reach each other through an overlay network.

use std::{sync::Arc, time::Duration};

use serde_json::Value;

use crate::{
    daemon::{Daemon, Place, eventually, eventually_after},
    docker_engine::{Engine, IMAGE},
    network::Network,
    swarm::Swarm,
};

const SUBNET: &str = "10.88.0.";

/// How long an engine waits if it was faster than the manager, and found no other engine.
const REJOIN_INTERVAL: Duration = Duration::from_secs(60);

/// Waits for the container of a service on an engine.
#[track_caller]
fn container(manager: &Daemon, engine: &Engine, service: &str) -> String {
    eventually(&format!("a container of {service}"), || {
        let tasks = || manager.try_swarmctl("task ls -a").unwrap_or_default();
        engine.running(service)?.pop().ok_or_else(|| tasks() + &engine.log())
    })
}

/// Waits until a container gets a file from the service with this name.
#[track_caller]
fn await_answer(engine: &Engine, container: &str, service: &str) {
    let script = format!("busybox timeout 3 wget -q -O /dev/null http://{service}/file");
    eventually_after(REJOIN_INTERVAL, &format!("an answer of {service}"), || {
        engine.try_shell(container, &script).map_err(|error| error + &engine.log())
    });
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn containers_of_two_engines_reach_each_other_by_name() {
    let network = Arc::new(Network::of(3));
    let address = format!("{}:0", network.host(0));
    let swarm =
        Swarm::on(vec![Place { address, network: Some(network.file(0)), ..Place::here("m1") }]);
    let manager = &swarm.managers[0];
    let [left, right] = [1, 2].map(|machine| Engine::on(&network, machine));
    manager.swarmctl(&format!("network create --name back --attachable --subnet {SUBNET}0/24"));
    for (name, engine) in [("left", &left), ("right", &right)] {
        let node = engine.join(manager, "worker");
        // Names resolve to the addresses of tasks: not every kernel can forward virtual IPs.
        manager.swarmctl(&format!(
            "service create --name {name} --network back --endpoint-mode dnsrr --stop-signal KILL \
             --constraint node.id=={node} --image {IMAGE} --command httpd --args -f,-h,/seed"
        ));
    }
    await_answer(&left, &container(manager, &left, "left"), "right");
    await_answer(&right, &container(manager, &right, "right"), "left");
    plain_container_is_attached(manager, &left);
    engines_learn_virtual_ips(manager, &right);
}

fn plain_container_is_attached(manager: &Daemon, engine: &Engine) {
    let attachments = || manager.swarmctl("task ls -a -q --filter runtime=attachment");
    engine.docker(&format!("run --detach --name plain --network back --ip {SUBNET}77 {IMAGE}"));
    let address = &engine.inspect("plain")["NetworkSettings"]["Networks"]["back"]["IPAddress"];
    assert_eq!(*address, format!("{SUBNET}77"));
    let attachment = attachments().trim().to_owned();
    let node = engine.docker("info --format {{.Swarm.NodeID}}");
    let listed = manager.swarmctl(&format!("node ps {node}"));
    assert_eq!(listed.matches(&attachment).count(), 2, "it is named by its ID: {listed}");
    await_answer(engine, "plain", "right");
    engine.docker("rm --force plain");
    eventually("no attachment", || match attachments() {
        left if left.is_empty() => Ok(()),
        left => Err(left),
    });
}

/// An engine shows the virtual IP that the leader has allocated.
fn engines_learn_virtual_ips(manager: &Daemon, engine: &Engine) {
    manager.swarmctl(&format!("service create --name vip --network back --image {IMAGE}"));
    let allocated = eventually("a virtual IP", || {
        let page = manager.try_swarmctl("service inspect vip --format json")?;
        let service: Value = serde_json::from_str(&page).expect("JSON");
        let address = service["service"]["endpoint"]["virtual_ips"][0]["addr"].as_str();
        address.and_then(|address| address.strip_suffix("/24")).map(str::to_owned).ok_or(page)
    });
    assert!(allocated.starts_with(SUBNET), "{allocated}");
    eventually("an engine that knows the virtual IP", || {
        let text = engine.try_docker("network inspect --verbose back")?;
        let network: Value = serde_json::from_str(&text).expect("JSON");
        if network[0]["Services"]["vip"]["VIP"] == *allocated { Ok(()) } else { Err(text) }
    });
}
