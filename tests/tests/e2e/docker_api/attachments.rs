//! Containers of users in the networks of the cluster.

use serde_json::json;

use super::{Hosts, get, request};
use crate::{daemon::eventually, docker_engine::IMAGE};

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

    answers_agree_on_a_worker(&hosts);
    addresses_and_names_follow_their_container(&hosts);
    task_joins_a_further_network(&hosts);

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

fn answers_agree_on_a_worker(hosts: &Hosts) {
    let (manager, worker) = (&hosts.nodes[0], &hosts.nodes[1]);
    let endpoints =
        &get(&worker.socket(), "/containers/client/json")["NetworkSettings"]["Networks"];
    assert_eq!(endpoints.as_object().map(|all| all.len()), Some(2), "{endpoints}");
    let id = endpoints["back"]["NetworkID"].as_str().expect("an ID");
    let inspect = format!(
        "network inspect -f {{{{.Id}}}}{{{{.Labels}}}}{{{{.Internal}}}}{{{{.Attachable}}}} {id}"
    );
    assert_eq!(worker.docker(&inspect), manager.docker(&inspect));
    assert_eq!(worker.docker(&format!("ps --format {{{{.Names}}}} -f network={id}")), "client");
    assert_eq!(worker.docker("network ls -q --no-trunc -f label=a=b"), id);
    assert!(
        worker
            .docker(&format!("events --since 1h --until 0s -f network={id}"))
            .contains(&format!("network connect {id}"))
    );
    assert_eq!(
        manager.docker("inspect -f {{.NetworkSettings.Networks.front.Aliases}} web"),
        "[www]"
    );
    assert!(!worker.docker("exec client busybox hostname -i").contains("172."));

    // What Compose sends, whichever version the engine has.
    ["one", "two"].iter().for_each(|name| drop(worker.docker(&format!("network create {name}"))));
    let endpoints =
        json!({ "EndpointsConfig": { "one": {}, "two": { "MacAddress": "02:00:00:00:00:07" } } });
    let body = json!({ "Image": IMAGE, "HostConfig": { "NetworkMode": "two" }, "NetworkingConfig": endpoints });
    let created = request(&worker.socket(), "POST /containers/create?name=both", &body.to_string());
    assert!(matches!(created, Ok((201, _))), "{created:?}");
    worker.docker("start both");
    let links = worker.docker("exec both busybox ip link");
    assert!(links.contains("eth1") && links.contains("02:00:00:00:00:07"), "{links}");
    worker.docker("rm -f both");
    worker.docker("network rm one two");
}

/// Replaces `db` as Compose does.
fn addresses_and_names_follow_their_container(hosts: &Hosts) {
    let (manager, worker) = (&hosts.nodes[0], &hosts.nodes[1]);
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

fn task_joins_a_further_network(hosts: &Hosts) {
    let (manager, worker) = (&hosts.nodes[0], &hosts.nodes[1]);
    manager.docker(&format!("service create -d --no-resolve-image --name task --network front --constraint node.role==worker {IMAGE}"));
    manager.0.await_replicas("task", "1/1");
    let task = worker.docker("ps -qf name=task");
    for (verb, name) in [("connect", "db"), ("disconnect", "web")] {
        worker.docker(&format!("network {verb} back {task}"));
        eventually(name, || {
            worker.try_docker(&format!("exec {task} wget -qO- {name}/seed/file"), &[])
        });
    }
    manager.docker("service rm task");
}
