//! `service logs` of one container: under `swarmd`, and on an equal engine in swarm mode.

use anyhow::Result;

use crate::{
    common::now,
    containers::start_hosts,
    hosts::{IMAGE, retry},
    table::{ROUNDS, Target::AtLeast, print_ratio},
};

const LINES: usize = 100_000;

/// The host of the Docker swarm's manager.
const DOCKER_MANAGER: usize = 1;

pub(crate) fn measure() -> Result<()> {
    let hosts = start_hosts()?;
    let flags = "--name talker --restart-condition none --constraint node.role==manager";
    let program = format!("{IMAGE} busybox seq {LINES}");
    hosts.swarmctl(&format!("service create {flags} {program}"));
    hosts.docker(
        DOCKER_MANAGER,
        &format!("service create --detach --no-resolve-image {flags} {program}"),
    );

    let ours = || hosts.swarmctl("service logs talker");
    let theirs = || hosts.try_docker(DOCKER_MANAGER, "service logs talker").unwrap_or_default();
    let rounds =
        Vec::from_iter((0..ROUNDS).map(|_| [lines_per_second(ours), lines_per_second(theirs)]));

    print_ratio("lines per second from `service logs`", "swarm mode", &rounds, AtLeast(1.0));
    Ok(())
}

/// Times the first reading that has all lines. Earlier ones began before the container had written them.
fn lines_per_second(read: impl Fn() -> String) -> f64 {
    retry(|| {
        let began = now();
        let lines = read().lines().count();
        (lines == LINES).then(|| LINES as f64 / began.elapsed().as_secs_f64())
    })
}
