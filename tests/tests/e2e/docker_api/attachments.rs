//! Containers of users in the networks of the cluster.
//!
//! The steps share two overlay networks: `front`, and `back` with the label `a=b`. The manager runs
//! the containers `web` (in `front`, with the alias `www`) and `db` (in `back`, at 10.8.0.77), which
//! serve the file `/seed/file` of the test image. The worker runs `client`, in both networks.

use serde_json::json;

use super::{Hosts, IdleNode, get, request};
use crate::{daemon::eventually, docker_engine::IMAGE, volume_data::assert_has};

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn containers_on_two_hosts_find_each_other_until_they_are_removed() {
    let mut hosts = Hosts::cluster();
    for line in [
        "--attachable front",
        "--attachable --internal --label a=b --subnet 10.8.0.0/24 back",
        "closed",
    ] {
        hosts.nodes[0].docker(&format!("network create -d overlay {line}"));
    }
    let refused =
        hosts.nodes[1].try_docker(&format!("run --rm --network closed {IMAGE} true"), &[]);
    assert!(refused.is_err_and(|error| error.contains("not manually attachable")));
    let brief = hosts.nodes[0].docker("network create -d overlay --attachable brief");
    hosts.nodes[0].docker(&format!("run --rm --network {brief:.12} {IMAGE} true"));
    eventually("the removal of brief", || hosts.nodes[0].try_docker("network rm brief", &[]));
    for (name, flags) in [("web", "front --network-alias www"), ("db", "back --ip 10.8.0.77")] {
        hosts.nodes[0]
            .docker(&format!("run -d --name {name} --network {flags} {IMAGE} httpd -f -h /"));
    }
    hosts.nodes[1].docker(&format!("run -d --name client --network front {IMAGE}"));
    hosts.nodes[1].docker("network connect back client");
    let reach = |hosts: &Hosts| {
        for name in ["web", "www", "db", "10.8.0.77"] {
            eventually(name, || {
                hosts.nodes[1].try_docker(&format!("exec client wget -qO- {name}/seed/file"), &[])
            });
        }
    };
    reach(&hosts);
    let listed = hosts.nodes[1].docker("network ls --format {{.Name}}/{{.Driver}}");
    assert_eq!(listed, "back/overlay\nbridge/bridge\nfront/overlay\nhost/host\nnone/null");

    let manager = &hosts.nodes[0];
    let worker = &hosts.nodes[1];
    worker_describes_a_network_as_the_manager_does(manager, worker);
    containers_show_their_aliases_and_overlay_addresses(manager, worker);
    container_is_created_with_two_networks(worker);
    addresses_and_names_follow_their_container(manager, worker);
    task_joins_a_further_network(manager, worker);

    hosts.nodes.iter_mut().for_each(|node| node.restart());
    hosts.nodes[1].docker("stop --time 0 client");
    hosts.nodes[1].docker("network create local");
    assert!(hosts.nodes[1].try_docker("network create local", &[]).is_err());
    assert_eq!(hosts.nodes[1].docker("network prune --force"), "Deleted Networks:\nlocal");
    hosts.nodes[1].docker("start client");
    reach(&hosts);
    assert!(
        hosts.nodes[0]
            .try_docker("network rm back", &[])
            .is_err_and(|error| error.contains("in use"))
    );
    hosts.nodes[1].docker("network disconnect back client");
    hosts.nodes[0].docker("rm -f web db");
    eventually("an unused network", || hosts.nodes[0].try_docker("network rm back", &[]));
    // A node that leaves takes the addresses from the containers that stay.
    hosts.nodes[1].docker("swarm leave");
    assert!(hosts.engines[1].inspect("client")["NetworkSettings"]["Networks"]["front"].is_null());
    hosts.engines[0].await_clean();
}

/// Reads the ID of the network `back` from a container on the worker, and checks that the worker's
/// other calls know that ID. Tools pass IDs from one call to the next in this way.
fn worker_describes_a_network_as_the_manager_does(manager: &IdleNode, worker: &IdleNode) {
    let container = get(&worker.socket(), "/containers/client/json");
    let endpoints = &container["NetworkSettings"]["Networks"];
    assert_eq!(endpoints.as_object().expect("a map").len(), 2, "{endpoints}");
    let id = endpoints["back"]["NetworkID"].as_str().expect("an ID");

    let fields = "{{.Id}}{{.Labels}}{{.Internal}}{{.Attachable}}";
    let inspect = format!("network inspect -f {fields} {id}");
    assert_eq!(worker.docker(&inspect), manager.docker(&inspect));

    assert_eq!(worker.docker(&format!("ps --format {{{{.Names}}}} -f network={id}")), "client");
    assert_eq!(worker.docker("network ls -q --no-trunc -f label=a=b"), id);

    // The docker CLI rounds `--until` down to a second, which hides the events of the present one.
    eventually("the event of the connection", || {
        let events = worker.docker(&format!("events --since 1h --until 0s -f network={id}"));
        if events.contains(&format!("network connect {id}")) { Ok(()) } else { Err(events) }
    });
}

fn containers_show_their_aliases_and_overlay_addresses(manager: &IdleNode, worker: &IdleNode) {
    let aliases = manager.docker("inspect -f {{.NetworkSettings.Networks.front.Aliases}} web");
    assert_eq!(aliases, "[www]");

    let addresses = worker.docker("exec client busybox hostname -i");
    // The bridges of a host have addresses that begin with 172.
    assert!(!addresses.contains("172."), "other hosts cannot reach a bridge: {addresses}");
}

/// Creates a container with two networks in one request, as Compose does. An engine before API
/// version 1.44 knows neither several networks nor a MAC address for each, so `swarmd` has to
/// translate the request.
fn container_is_created_with_two_networks(worker: &IdleNode) {
    worker.docker("network create one");
    worker.docker("network create two");

    let mac = "02:00:00:00:00:07";
    let body = json!({
        "Image": IMAGE,
        "HostConfig": { "NetworkMode": "two" },
        "NetworkingConfig": { "EndpointsConfig": { "one": {}, "two": { "MacAddress": mac } } },
    });
    let created = request(&worker.socket(), "POST /containers/create?name=both", &body.to_string());
    assert!(matches!(created, Ok((201, _))), "{created:?}");

    worker.docker("start both");
    let links = worker.docker("exec both busybox ip link");
    assert_has(&links, "eth1");
    assert_has(&links, mac);

    worker.docker("rm -f both");
    worker.docker("network rm one two");
}

/// Replaces `db` as Compose does: a new container asks for the same address, and gets the name
/// later.
fn addresses_and_names_follow_their_container(manager: &IdleNode, worker: &IdleNode) {
    manager
        .docker(&format!("create --name next --network back --ip 10.8.0.77 {IMAGE} httpd -f -h /"));
    manager.docker("kill db");
    eventually("an unknown name", || match worker.try_docker("exec client wget -qO- db", &[]) {
        Err(error) if error.contains("bad address") => Ok(()),
        other => Err(format!("{other:?}")),
    });

    for line in ["rename db former", "rename next db", "start db", "restart -t 0 db", "rm former"] {
        manager.docker(line);
    }
    eventually("the new db", || worker.try_docker("exec client wget -qO- db/seed/file", &[]));
}

/// Docker lets `network connect` add the container of a task to a network that its service lacks,
/// here `back`. Leaving that network again must not harm the task's own network, `front`.
fn task_joins_a_further_network(manager: &IdleNode, worker: &IdleNode) {
    manager.docker(&format!(
        "service create -d --no-resolve-image --name task --network front \
         --constraint node.role==worker {IMAGE}"
    ));
    manager.0.await_replicas("task", "1/1");
    let task = worker.docker("ps -qf name=task");
    let fetch_from =
        |name| worker.try_docker(&format!("exec {task} wget -qO- {name}/seed/file"), &[]);

    worker.docker(&format!("network connect back {task}"));
    eventually("an answer in the further network", || fetch_from("db"));

    worker.docker(&format!("network disconnect back {task}"));
    eventually("an answer in the task's own network", || fetch_from("web"));

    manager.docker("service rm task");
}
