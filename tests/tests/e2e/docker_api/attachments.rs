//! Containers of users in the networks of the cluster.

use super::Hosts;
use crate::{daemon::eventually, docker_engine::IMAGE};

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn containers_on_two_hosts_find_each_other_until_they_are_removed() {
    let mut hosts = Hosts::cluster();
    for line in ["--attachable front", "--attachable --subnet 10.8.0.0/24 back", "closed"] {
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
