//! Compares `volume move` between two workers with `tar` through a pipe, and transfers over a distant link with
//! plain TCP. `cargo bench -p tests --bench volumes` prints the figures; `-- distant` prints only the latter.

#[path = "../common/mod.rs"]
#[expect(dead_code, reason = "it needs no spec")]
mod common;
mod distant;
mod link;
#[path = "../daemon/swarmd.rs"]
#[expect(dead_code, reason = "it needs no client")]
mod swarmd;

use std::{env, fs, path::Path, process::Command, thread::sleep, time::Duration};

use common::{binary, now};
use swarmd::Swarmd;

/// The scripts that fill a volume with one large file, and with 100,000 small files.
const LARGE_FILE: &str = "head -c 2G /dev/urandom >file";
const SMALL_FILES: &str = "head -c 100000K /dev/urandom | split -b 1K -a 5";

const ATTEMPTS_MAX: u32 = 50;
const RETRY_DELAY: Duration = Duration::from_millis(200);

const MIB: u64 = 1 << 20;

/// The workers `a` and `b`, between which volumes move, and their manager.
struct Daemons {
    source: Swarmd,
    target: Swarmd,
    manager: Swarmd,
}

/// Runs `swarmctl` once, and returns its output.
fn swarmctl(manager: &Swarmd, line: &str) -> String {
    let mut command = Command::new(binary().with_file_name("swarmctl"));
    command.arg("--socket").arg(manager.socket()).args(line.split(' '));
    String::from_utf8(command.output().expect("it starts").stdout).expect("text")
}

/// Repeats a command until its output has a text, because the daemons may still be starting.
fn swarmctl_until(manager: &Swarmd, line: &str, expected: &str) -> String {
    for _ in 0..ATTEMPTS_MAX {
        let output = swarmctl(manager, line);
        if output.contains(expected) {
            return output;
        }
        sleep(RETRY_DELAY);
    }
    panic!("{line} fails")
}

/// Runs a script in a folder, and panics if it fails.
fn shell(folder: &Path, script: &str) {
    let status = Command::new("sh").args(["-ec", script]).current_dir(folder).status();
    assert!(status.expect("a shell").success(), "{script}");
}

/// Returns how many seconds some work takes.
fn seconds<T>(work: impl FnOnce() -> T) -> f64 {
    let began = now();
    work();
    (now() - began).as_secs_f64()
}

/// Starts a node that joins the manager's cluster as `worker` or `manager`.
fn join(manager: &Swarmd, role: &str, hostname: &str) -> Swarmd {
    let invitation = swarmctl_until(manager, &format!("cluster join-token {role}"), "SWMTKN");
    let word_with = |prefix| {
        invitation.split_whitespace().find(|word| word.starts_with(prefix)).expect("it is printed")
    };
    // In the printed join command, the token begins with `SWMTKN`, and the address is on loopback.
    let flags = ["--join-token", word_with("SWMTKN"), "--join-addr", word_with("127.")];

    Swarmd::named(hostname, &flags)
}

/// Starts a worker, and waits until it is ready.
fn join_worker(manager: &Swarmd, hostname: &str) -> Swarmd {
    let worker = join(manager, "worker", hostname);
    swarmctl_until(manager, &format!("node inspect {hostname}"), "READY");
    worker
}

/// Fills a volume on the source worker `a` with the script `fill`, and prints how long the volume's
/// move to the worker `b` takes. A local copy with `tar` shows what speed the disk allows.
fn compare_with_tar(daemons: &Daemons, name: &str, fill: &str) {
    let Daemons { manager, source, target } = daemons;
    let folder = source.folder().join("state/volumes").join(name);
    fs::create_dir_all(&folder).expect("a folder");
    shell(&folder, &format!("{fill}; mkdir ../{name}-copy; sync -f ."));

    let tar = seconds(|| shell(&folder, &format!("tar c . | tar x -C ../{name}-copy; sync -f .")));
    let move_command = format!("volume move {name} --from a --to b");
    let moved = seconds(|| swarmctl_until(manager, &move_command, "moved"));

    let memory = [manager, source, target].map(|daemon| daemon.memory().anonymous / MIB);
    println!(
        "{name}: tar {tar:.1} s, move {moved:.1} s, {:.2} of its speed; daemons {memory:?} MiB",
        tar / moved
    );
}

fn main() {
    distant::compare_with_tcp();
    if env::args().any(|argument| argument == "distant") {
        return;
    }

    let manager = Swarmd::start();
    let source = join_worker(&manager, "a");
    let target = join_worker(&manager, "b");
    let daemons = Daemons { source, target, manager };

    // With this period, a node that stalls for 3 s is marked down, which changes its version in the
    // node list. Nodes learn the period at their next heartbeat, about 5 s later at most.
    swarmctl(&daemons.manager, "cluster update default --heartbeatperiod 1s");
    sleep(Duration::from_secs(6));
    let list_nodes = || swarmctl_until(&daemons.manager, "node ls --format json", "READY");
    let nodes_before = list_nodes();

    compare_with_tar(&daemons, "large", LARGE_FILE);
    compare_with_tar(&daemons, "small", SMALL_FILES);

    println!("all nodes stayed ready: {}", list_nodes() == nodes_before);
}
