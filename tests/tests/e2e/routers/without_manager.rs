//! What the workers do for a project after the machine of the only manager has died.

use std::fs;

use super::{CLIENT, Hosts, clients::get};
use crate::{daemon::eventually, docker_engine::IMAGE, network::within};

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn workers_avoid_the_dead_machine_and_restart_their_containers() {
    let mut hosts = Hosts::start();
    let folder = tempfile::tempdir().unwrap();
    let keys = "ports: ['8080:80'], scale: 3, stop_signal: SIGKILL, command: sh -c 'printf x >>/runs; exec httpd -f -h /'";
    fs::write(
        folder.path().join("compose.yml"),
        format!("name: shop\nservices: {{web: {{image: '{IMAGE}', {keys}}}}}"),
    )
    .unwrap();
    hosts.run_in(folder.path(), "up --resolve-image never").expect("it is deployed");

    hosts.network.unplug(0);
    hosts.nodes[0].kill();
    hosts.engines[1].crash(&hosts.engines[1].running("shop_web").unwrap()[0]);

    let address = format!("{}:8080", hosts.network.host(1));
    eventually("answers of both workers, and no failure", || {
        let requests =
            (0..6).map(|_| within(&hosts.network.file(CLIENT), || get(&address, "/runs")));
        let answers: Vec<_> = requests.collect::<Result<_, _>>()?;

        let of_restarted = answers.iter().filter(|answer| answer.ends_with("xx")).count();
        if of_restarted == 3 { Ok(()) } else { Err(format!("{answers:?}")) }
    });
}
