//! Compares `swarmctl up` on three hosts with `docker-compose up` on one, and pushes a large image.
//! `cargo bench -p tests --bench up` prints the figures, or those of the parts that its arguments
//! name: `daily`, `daily-checked`, `first`, `bulk`, `sent`, `edit`, `unchanged` and `large`. It needs root, Docker Engine, `docker-compose`
//! and `rsync`.

mod bulk;
#[path = "../common/mod.rs"]
#[expect(dead_code, reason = "it needs no spec")]
mod common;
mod daily;
#[path = "../network/hosts.rs"]
#[expect(dead_code, reason = "it enters no container")]
mod hosts;
#[path = "../../tests/e2e/network.rs"]
#[expect(dead_code, reason = "it cuts no link")]
mod machines;

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread::sleep,
    time::{Duration, UNIX_EPOCH},
};

use common::binary;
use hosts::{Hosts, IMAGE};

const PARTS: [&str; 8] =
    ["daily", "daily-checked", "first", "bulk", "sent", "edit", "unchanged", "large"];

const NODES: usize = 3;
const ROUNDS: usize = 5;

/// The host of the manager.
const MANAGER: usize = 0;

/// Three replicas, which are replaced at once.
const FILE: &str = "name: app\n\
    services: {web: {build: ., stop_signal: SIGKILL, \
    deploy: {replicas: 3, update_config: {parallelism: 0}}}}";

/// A command that builds and starts the project.
struct Tool {
    command: &'static str,
    /// The host whose engine builds the image. Each tool has its own host outside the cluster, so
    /// that neither tool profits from the other's build cache.
    builder: usize,
}

const SWARMCTL: Tool = Tool { command: "swarmctl up", builder: NODES };
const COMPOSE: Tool = Tool { command: "docker-compose up -d --build", builder: NODES + 1 };

/// The seconds that both tools need for the same job.
struct Round {
    ours: f64,
    peer: f64,
}

impl Round {
    fn ratio(&self) -> f64 {
        self.ours / self.peer
    }
}

/// Returns the wall time in seconds, which can be compared with the times of Docker's events.
fn unix_time() -> f64 {
    UNIX_EPOCH.elapsed().expect("it is later").as_secs_f64()
}

/// Returns a path in the folder of the `swarmd` on a host.
fn daemon_file(hosts: &Hosts, host: usize, name: &str) -> PathBuf {
    let [daemon_socket, _] = hosts.sockets(host);
    daemon_socket.with_file_name(name)
}

/// Runs a script in the project folder, and panics if it fails. In the script, `swarmctl` talks to
/// the manager, and Docker clients talk to the engine on the host `builder`.
fn run(hosts: &Hosts, builder: usize, folder: &Path, script: &str) {
    let binaries = binary().with_file_name("");
    let path = format!("{}:{}", binaries.display(), env::var("PATH").unwrap_or_default());
    let [_, engine_socket] = hosts.sockets(builder);

    let output = Command::new("sh")
        .args(["-ec", script])
        .current_dir(folder)
        .stdout(Stdio::null())
        .env("PATH", path)
        .env("SWARM_SOCKET", daemon_file(hosts, MANAGER, "control"))
        .env("DOCKER_HOST", format!("unix://{}", engine_socket.display()))
        .output()
        .expect("a shell");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Writes a project whose image has a large layer `base` and a small layer `line`, like the
/// dependencies and the code of an application. Each measured edit writes the file `line`.
fn create_project(hosts: &Hosts, folder: &Path) {
    let dockerfile = format!("FROM {IMAGE}\nCOPY base /\nCOPY line /");
    fs::write(folder.join("compose.yml"), FILE).expect("a file");
    fs::write(folder.join("Dockerfile"), dockerfile).expect("a file");
    run(hosts, SWARMCTL.builder, folder, "head -c 50M /dev/urandom >base");
}

/// Edits the project's file `line`, deploys with a tool, and returns the seconds until the last new
/// container has started. The start times come from the engines' events, so the time that a tool
/// waits after the start does not count.
fn time_edit(hosts: &Hosts, folder: &Path, tool: &Tool) -> f64 {
    let edited_at = unix_time();
    run(hosts, tool.builder, folder, &format!("echo {edited_at} >line; {}", tool.command));

    let period = format!("--since {edited_at} --until {}", unix_time());
    let list_starts = format!("events {period} --filter event=start --format {{{{.TimeNano}}}}");
    let last_start_on = |host| hosts.docker(host, &list_starts).lines().last()?.parse().ok();
    // The range covers the nodes, which come first, and the builder, where Compose runs containers.
    let last_start = (0..=tool.builder).filter_map(last_start_on).max();

    Duration::from_nanos(last_start.expect("a container has started")).as_secs_f64() - edited_at
}

/// Times a job with both tools in turn, and prints the round with the median ratio.
fn compare(what: &str, time: impl Fn(&Tool) -> f64) {
    let measure_round = || Round { ours: time(&SWARMCTL), peer: time(&COMPOSE) };
    // The first round does not count, because it also builds and distributes the large layer.
    measure_round();

    print_median(what, "Compose", (0..ROUNDS).map(|_| measure_round()).collect());
}

fn print_median(what: &str, peer_name: &str, mut rounds: Vec<Round>) {
    rounds.sort_by(|one, other| one.ratio().total_cmp(&other.ratio()));
    let median = &rounds[ROUNDS / 2];
    println!(
        "{what}: {:.2} s, {peer_name} {:.2} s, ratio {:.2}",
        median.ours,
        median.peer,
        median.ratio()
    );
}

/// Compares deployments that have nothing to do, of a project whose image has 1 GiB. The large layer is in the base
/// image, because both tools would otherwise spend their time sending it to the builder.
fn compare_unchanged(hosts: &Hosts) {
    let folder = tempfile::tempdir().expect("a folder");
    let folder = folder.path();
    fs::write(folder.join("compose.yml"), FILE).expect("a file");

    fs::write(folder.join("Dockerfile"), format!("FROM {IMAGE}\nCOPY base /")).expect("a file");
    for tool in [SWARMCTL, COMPOSE] {
        run(
            hosts,
            tool.builder,
            folder,
            "head -c 1G /dev/urandom >base; docker build -q -t base .; rm base",
        );
    }
    fs::write(folder.join("Dockerfile"), "FROM base\nENV LINE=1").expect("a file");

    compare("unchanged, with an image of 1 GiB", |tool| {
        let began = unix_time();
        run(hosts, tool.builder, folder, tool.command);
        unix_time() - began
    });
}

/// Returns the most memory that the `swarmd` on a host has had, as the kernel prints it.
fn peak_memory(hosts: &Hosts, host: usize) -> Option<String> {
    // The daemon's lock file contains its process ID.
    let pid = fs::read_to_string(daemon_file(hosts, host, "state/swarmd.lock")).ok()?;
    let status = fs::read_to_string(format!("/proc/{}/status", pid.trim())).ok()?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    Some(peak.trim().to_owned())
}

/// Pushes an image of 2 GiB, and prints whether that costs the daemons memory or heartbeats.
fn measure_large_image(hosts: &Hosts, folder: &Path) {
    // The large layer is built before the measurement.
    run(hosts, SWARMCTL.builder, folder, "head -c 2G /dev/urandom >base; docker build -q .");

    let list_nodes = || hosts.swarmctl("node ls --format json");
    let peaks = || Vec::from_iter((0..NODES).filter_map(|host| peak_memory(hosts, host)));
    let nodes_before = list_nodes();
    let peaks_before = peaks();

    let seconds = time_edit(hosts, folder, &SWARMCTL);

    let peaks_after = peaks();
    // The list has each node's version in the store, which changes if the node is ever marked down.
    let stayed_ready = list_nodes() == nodes_before;
    println!(
        "2 GiB: {seconds:.0} s; peak memory {peaks_before:?} before, {peaks_after:?} after; \
         all nodes stayed ready: {stayed_ready}"
    );
}

fn main() {
    let parts = Vec::from_iter(env::args().skip(1).filter(|word| word != "--bench"));
    assert!(parts.iter().all(|part| PARTS.contains(&part.as_str())), "the parts are {PARTS:?}");
    let is_wanted = |part: &str| parts.is_empty() || parts.iter().any(|wanted| wanted == part);

    if is_wanted("daily") {
        daily::compare_steps(&daily::STEPS, daily::PLAIN_SITE);
    }
    if is_wanted("daily-checked") {
        println!("With a health check of the site:");
        daily::compare_steps(&daily::STEPS, daily::CHECKED_SITE);
    }
    if is_wanted("first") {
        println!("With a health check of the site, and a new volume of the database:");
        daily::compare_steps(&daily::FIRST_UP, daily::CHECKED_SITE);
        println!("The same without the volume:");
        daily::compare_steps(&daily::FIRST_UP, daily::CHECKED_SITE_WITHOUT_DATA);
    }
    if is_wanted("bulk") {
        bulk::compare_jobs();
    }
    if is_wanted("sent") {
        bulk::compare_sent_folder();
    }
    if !["edit", "unchanged", "large"].into_iter().any(is_wanted) {
        return;
    }

    let hosts = Hosts::start(NODES);
    let folder = tempfile::tempdir().expect("a folder");
    create_project(&hosts, folder.path());

    // With this period, a node that stalls for 3 s is marked down. Nodes learn the period at their
    // next heartbeat, so the pause outlasts the default period of 5 s.
    hosts.swarmctl("cluster update default --heartbeatperiod 1s");
    sleep(Duration::from_secs(6));

    if is_wanted("edit") {
        compare("edit to new version", |tool| time_edit(&hosts, folder.path(), tool));
    }
    if is_wanted("unchanged") {
        compare_unchanged(&hosts);
    }
    if is_wanted("large") {
        measure_large_image(&hosts, folder.path());
    }
}
