//! SeaweedFS announces the first address that it finds in its container.

use std::{collections::BTreeSet, env, fs, path::Path};

use serde_json::Value;

use crate::{
    checks::require,
    daemon::eventually,
    docker_engine::IMAGE,
    network::within,
    routers::{CLIENT, Hosts, clients::get},
};

/// Returns a stack with a master, and with two volume servers on each host. One of these has a port in host mode.
fn stack(weed: &Path) -> String {
    // The program needs the loader of this machine.
    let mounts = format!("['{}:/weed:ro', '/lib:/lib:ro', '/lib64:/lib64:ro']", weed.display());
    let common = format!("image: '{IMAGE}', stop_signal: SIGKILL, volumes: {mounts}");
    let volume = "command: '/weed volume -master master:9333 -dir /', deploy: {mode: global}";

    format!(
        "services:
  master: {{{common}, command: '/weed master -ip master -ip.bind 0.0.0.0 -mdir /', ports: ['9333:9333']}}
  plain: {{{common}, {volume}, ports: ['8080:8080']}}
  bridged: {{{common}, {volume}, ports: [{{target: 8080, published: 8081, mode: host}}]}}
"
    )
}

#[test]
#[ignore = "long, and needs a Docker Engine and SWARM_TEST_SEAWEEDFS: --include-ignored"]
fn volume_servers_on_three_hosts_announce_addresses_that_the_others_reach() {
    let weed = env::var("SWARM_TEST_SEAWEEDFS").expect("SWARM_TEST_SEAWEEDFS names weed");
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("stack.yml");
    fs::write(&file, stack(Path::new(&weed))).unwrap();
    let hosts = Hosts::start();

    hosts
        .manager()
        .swarmctl(&format!("stack deploy -c {} --resolve-image never weed", file.display()));

    let master = format!("{}:9333", hosts.network.host(0));
    let announced = eventually("six volume servers", || {
        let status = within(&hosts.network.file(CLIENT), || get(&master, "/dir/status"))?;
        let servers = volume_servers(&serde_json::from_str(&status).unwrap_or_default());
        require(servers.len() == 6, status).map(|()| servers)
    });
    let containers = [hosts.containers("weed_plain"), hosts.containers("weed_bridged")].concat();
    let own = containers.iter().map(|container| hosts.address(container, "weed_default") + ":8080");
    assert_eq!(announced, own.collect());
}

/// Returns the addresses of the volume servers in the status of a master.
fn volume_servers(status: &Value) -> BTreeSet<String> {
    let nodes = status["Topology"]["DataCenters"][0]["Racks"][0]["DataNodes"].as_array();
    let urls = nodes.into_iter().flatten().filter_map(|node| node["Url"].as_str());
    urls.map(str::to_owned).collect()
}
