//! The drain of a node that runs the replicas of a project.

use super::{Project, assert_has};
use crate::{daemon::Place, swarm::Swarm};

/// A task serves one second after its start, when its first check has passed.
const FILE: &str = r#"
name: shop
services:
  web:
    image: host
    command: sh HERE/server.sh
    scale: 2
    healthcheck: {test: [CMD, sleep, "1"], interval: 100ms}
"#;

const SERVER: &str = r#"
trap 'echo stops >>HERE/events; exit 0' TERM
echo starts >>HERE/events
sleep 1000 & wait
"#;

#[test]
fn drain_moves_one_replica_at_a_time_and_waits_until_all_serve() {
    let swarm = Swarm::of(1);
    let manager = &swarm.managers[0];
    let _worker = swarm.worker(Place::here("w1"));
    let project = Project::new(manager);
    project.write("compose.yml", FILE);
    project.write("server.sh", SERVER);

    manager.swarmctl("node pause m1");
    project.run("up");
    project.assert_events("starts starts");
    manager.swarmctl("node activate m1");

    project.run("node drain w1 --wait");

    assert_has(&project.run("service ls"), "2/2");
    project.assert_events("stops starts stops starts");
}
