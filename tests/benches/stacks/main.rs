//! Measures `stack deploy`, `restart` and `down` by the number of services. `cargo bench -p tests --bench stacks`
//! prints the figures.

#[path = "../common/mod.rs"]
#[expect(dead_code, reason = "it needs no spec")]
mod common;
mod project;
#[path = "../daemon/swarmd.rs"]
#[expect(dead_code, reason = "it needs no client")]
mod swarmd;

use std::{fs, ops::RangeInclusive, process::Command};

use common::{binary, now};
use swarmd::Swarmd;

const ROUNDS: usize = 5;

/// The numbers of services in the two stacks that are compared.
const SMALL_STACK: u32 = 50;
const LARGE_STACK: u32 = 500;

/// How many services share a network. One network has too few addresses for the large stack.
const SERVICES_PER_NETWORK: u32 = 50;

/// How often the first write is tried while the manager starts.
const ATTEMPTS_MAX: u32 = 1_000;

/// The seconds until all services of a stack are written.
struct DeployTimes {
    create: f64,
    update: f64,
}

/// Runs `swarmctl` in the folder of a daemon, and returns whether it has succeeded.
fn swarmctl(daemon: &Swarmd, line: &str) -> bool {
    let mut command = Command::new(binary().with_file_name("swarmctl"));
    command.current_dir(daemon.folder()).arg("--socket").arg(daemon.socket()).args(line.split(' '));
    command.output().expect("swarmctl starts").status.success()
}

/// Returns a compose file in which every service has the image `x:VERSION`, so that another version
/// updates all services. They are spread over networks, because one has too few addresses.
fn compose_file(services: u32, version: u32) -> String {
    let mut text = "services:\n".to_owned();
    for number in 0..services {
        let network = number / SERVICES_PER_NETWORK;
        text += &format!(" s{number}: {{image: 'x:{version}', networks: [n{network}]}}\n");
    }

    text += "networks:\n";
    for network in 0..services / SERVICES_PER_NETWORK {
        text += &format!(" n{network}:\n");
    }
    text
}

/// Returns the seconds that `stack deploy` takes for a compose file.
fn time_deployment(daemon: &Swarmd, file: &str) -> f64 {
    fs::write(daemon.folder().join("a.yml"), file).expect("a file");

    let began = now();
    assert!(swarmctl(daemon, "stack deploy -c a.yml --resolve-image never a"), "it is deployed");
    (now() - began).as_secs_f64()
}

/// Waits until the manager accepts some write, so that its start is not part of a measurement.
fn await_leader(daemon: &Swarmd) {
    let accepts_writes = (0..ATTEMPTS_MAX).any(|_| swarmctl(daemon, "network create --name first"));
    assert!(accepts_writes, "the manager leads");
}

/// Creates and then updates a stack on a new manager.
fn measure_once(services: u32) -> DeployTimes {
    let daemon = Swarmd::start();
    await_leader(&daemon);

    let create = time_deployment(&daemon, &compose_file(services, 1));
    let update = time_deployment(&daemon, &compose_file(services, 2));
    DeployTimes { create, update }
}

/// Returns the median times of several rounds for a stack of this size.
fn measure(services: u32) -> DeployTimes {
    let rounds = Vec::from_iter((0..ROUNDS).map(|_| measure_once(services)));
    DeployTimes {
        create: median(rounds.iter().map(|round| round.create).collect()),
        update: median(rounds.iter().map(|round| round.update).collect()),
    }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Prints the seconds for the small and the large stack. The ratio of the two times shows whether
/// the time grows faster than the number of services.
fn print_comparison(what: &str, sizes: &RangeInclusive<u32>, small: f64, large: f64) {
    let ratio = large / small;
    println!(
        "{what}: {} services {small:.3} s, {} services {large:.3} s, ratio {ratio:.1}",
        sizes.start(),
        sizes.end()
    );
}

fn main() {
    let small = measure(SMALL_STACK);
    let large = measure(LARGE_STACK);

    let sizes = SMALL_STACK..=LARGE_STACK;
    print_comparison("create", &sizes, small.create, large.create);
    print_comparison("update", &sizes, small.update, large.update);

    project::compare_sizes();
}
