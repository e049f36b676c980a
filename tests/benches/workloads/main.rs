//! Measures schedules and waking. `cargo bench -p tests --bench workloads` prints the figures.

#[path = "../common/mod.rs"]
mod common;
#[path = "../daemon/swarmd.rs"]
#[expect(dead_code, reason = "it measures no memory")]
mod swarmd;

mod schedules;
mod waking;

use std::process::Command;

use common::binary;
use swarmd::Swarmd;

const ATTEMPTS_MAX: u32 = 200;

/// Repeats a command until it succeeds, because the daemon may still be starting.
fn swarmctl(daemon: &Swarmd, line: &str) {
    let mut command = Command::new(binary().with_file_name("swarmctl"));
    command.arg("--socket").arg(daemon.socket()).args(line.split(' '));

    for _ in 0..ATTEMPTS_MAX {
        if command.output().expect("swarmctl starts").status.success() {
            return;
        }
    }
    panic!("{line} fails");
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    waking::measure().await;
    schedules::measure().await;
}
