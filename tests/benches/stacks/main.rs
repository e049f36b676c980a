//! Measures `stack deploy` by the number of services. `cargo bench -p tests --bench stacks` prints the figures.

#[path = "../common/mod.rs"]
#[expect(dead_code, reason = "it needs no spec")]
mod common;
#[path = "../daemon/swarmd.rs"]
#[expect(dead_code, reason = "it needs no client")]
mod swarmd;

use std::{fs, process::Command};

use common::{binary, now};
use swarmd::Swarmd;

/// The median seconds of a first deployment and of an update, until all services are written.
fn measure(services: u32) -> [f64; 2] {
    let runs = [(); 5].map(|()| {
        let daemon = Swarmd::start();
        let run = |line: &str| {
            let (began, mut command) = (now(), Command::new(binary().with_file_name("swarmctl")));
            command
                .current_dir(daemon.folder())
                .arg("--socket")
                .arg(daemon.socket())
                .args(line.split(' '));
            let output = command.output().expect("swarmctl starts");
            output.status.success().then(|| (now() - began).as_secs_f64())
        };
        (0..1_000).find_map(|_| run("network create --name first")).expect("the manager leads");
        [1, 2].map(|version| {
            let service = |number| {
                format!(" s{number}: {{image: 'x:{version}', networks: [n{}]}}\n", number / 50)
            };
            let networks =
                String::from_iter((0..services / 50).map(|number| format!(" n{number}:\n")));
            let text = format!(
                "services:\n{}networks:\n{networks}",
                String::from_iter((0..services).map(service))
            );
            fs::write(daemon.folder().join("a.yml"), text).expect("a file");
            run("stack deploy -c a.yml --resolve-image never a").expect("it is deployed")
        })
    });
    [0, 1].map(|kind| {
        let mut times = runs.map(|run| run[kind]);
        times.sort_by(f64::total_cmp);
        times[times.len() / 2]
    })
}

#[expect(clippy::print_stdout, reason = "it prints what it measured")]
fn main() {
    for ((what, small), large) in
        ["create", "update"].into_iter().zip(measure(50)).zip(measure(500))
    {
        println!(
            "{what}: 50 services {small:.3} s, 500 services {large:.3} s, ratio {:.1}",
            large / small
        );
    }
}
