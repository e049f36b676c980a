//! Containers of one service, on the default bridge and with networks: under `swarmd`, and on an equal engine in swarm mode.

use std::{
    path::Path,
    process::Command,
    thread::sleep,
    time::{Duration, UNIX_EPOCH},
};

use anyhow::{Result, ensure};
use nix::unistd::geteuid;

use crate::{
    hosts::{Hosts, IMAGE, retry},
    table::{Target::AtMost, print_ratio},
};

const CONTAINERS: usize = 50;
const ROUNDS: usize = 5;

/// The cases, each with the flags of its service and its target.
const CASES: [(&str, &str, f64); 2] = [
    ("on the default bridge", "", 0.7),
    ("in an overlay, with a port", "--network many --publish 8080:80", 0.5),
];

/// Starts one node of `swarmd`, and a Docker swarm whose manager is the host 1.
pub(crate) fn start_hosts() -> Result<Hosts> {
    let has_docker = Command::new("dockerd").arg("--version").output().is_ok();
    ensure!(
        has_docker && Path::new("/bin/busybox").exists() && geteuid().is_root(),
        "run it as root, with Debian's docker.io and busybox-static"
    );
    Ok(Hosts::start(1))
}

pub(crate) fn measure() -> Result<()> {
    let hosts = start_hosts()?;
    let [[ours, _], [_, theirs]] = [0, 1].map(|host| hosts.sockets(host));

    for api in [&ours, &theirs] {
        call(api, "network create --driver overlay many");
    }

    for (case, flags, target) in CASES {
        let round =
            |_| [until_running(&hosts, 0, &ours, flags), until_running(&hosts, 1, &theirs, flags)];
        let rounds = Vec::from_iter((0..ROUNDS).map(round));

        let what = format!("50 containers {case}, until all run, in s");
        print_ratio(&what, "swarm mode", &rounds, AtMost(target));
    }
    Ok(())
}

/// Runs the docker CLI against the Docker API `api`.
fn call(api: &Path, line: &str) {
    let mut docker = Command::new("docker");
    docker.arg(format!("--host=unix://{}", api.display())).args(line.split_whitespace());

    assert!(docker.output().is_ok_and(|output| output.status.success()), "{line}");
}

/// The seconds from the creation of a service at the Docker API `api` until the engine has started its last
/// container. The time is that of the engine's event, because frequent polls would slow the engine.
fn until_running(hosts: &Hosts, host: usize, api: &Path, flags: &str) -> f64 {
    let service = |line: &str| call(api, &format!("service {line}"));
    let wait_for = |count, flags| {
        retry(|| {
            sleep(Duration::from_secs(2));
            (hosts.docker(host, &format!("ps {flags}")).lines().count() == count).then_some(())
        })
    };
    let now = || UNIX_EPOCH.elapsed().expect("it is later").as_secs_f64();
    let since = now();
    service(&format!(
        "create --detach --no-resolve-image --name many --replicas {CONTAINERS} \
         --constraint node.role==manager --stop-signal KILL {flags} {IMAGE}"
    ));
    wait_for(CONTAINERS, "--quiet");
    let starts = hosts.docker(
        host,
        &format!(
            "events --since {since} --until {} --filter event=start --format {{{{.TimeNano}}}}",
            now()
        ),
    );
    service("rm many");
    wait_for(0, "--quiet --all");
    let last: f64 = starts.lines().last().and_then(|nanos| nanos.parse().ok()).expect("an event");
    last / 1e9 - since
}
