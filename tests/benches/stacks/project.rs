//! Measures `restart` and `down` of a project whose services are processes with a route each.

use std::fs;

use crate::{
    ROUNDS, await_leader, common::now, median, print_comparison, swarmctl, swarmd::Swarmd,
};

/// The numbers of services in the two projects that are compared.
const SMALL_PROJECT: u32 = 100;
const LARGE_PROJECT: u32 = 1_000;

/// The seconds that the commands take.
struct CommandTimes {
    restart: f64,
    down: f64,
}

fn compose_file(services: u32) -> String {
    let mut text = "name: large\nservices:\n".to_owned();
    for number in 0..services {
        let route = format!("x-swarm: {{http: 's{number}.test:8000'}}");
        text += &format!(" s{number}: {{image: host, command: sleep 1000, {route}}}\n");
    }
    text
}

fn time_command(daemon: &Swarmd, line: &str) -> f64 {
    let began = now();
    assert!(swarmctl(daemon, line), "{line} succeeds");
    (now() - began).as_secs_f64()
}

/// Deploys, restarts and removes a project on a new manager.
fn measure_once(services: u32) -> CommandTimes {
    let daemon = Swarmd::start();
    await_leader(&daemon);
    fs::write(daemon.folder().join("compose.yml"), compose_file(services)).expect("a file");
    time_command(&daemon, "up --wait");

    let restart = time_command(&daemon, "restart");
    let down = time_command(&daemon, "down");
    CommandTimes { restart, down }
}

/// Returns the median times of several rounds for a project of this size.
fn measure(services: u32) -> CommandTimes {
    let rounds = Vec::from_iter((0..ROUNDS).map(|_| measure_once(services)));
    CommandTimes {
        restart: median(rounds.iter().map(|round| round.restart).collect()),
        down: median(rounds.iter().map(|round| round.down).collect()),
    }
}

pub(crate) fn compare_sizes() {
    let small = measure(SMALL_PROJECT);
    let large = measure(LARGE_PROJECT);

    let sizes = SMALL_PROJECT..=LARGE_PROJECT;
    print_comparison("restart", &sizes, small.restart, large.restart);
    print_comparison("down", &sizes, small.down, large.down);
}
