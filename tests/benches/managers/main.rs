//! Measures three managers on loopback: idle load, and the death of the leader.
//! `cargo bench -p tests --bench managers` prints all figures.

#[path = "../common/mod.rs"]
mod common;
mod failover;
mod group;

use std::{fs, time::Duration};

use common::binary;
use group::Group;
use nix::sys::signal::Signal;
use tokio::time::sleep;

/// How often a leader is killed.
const KILLS: usize = 100;

/// How long an idle group is measured.
const REST: Duration = Duration::from_secs(20);

#[tokio::main(flavor = "current_thread")]
async fn main() {
    binary();
    let group = Group::start().await;
    sleep(Duration::from_secs(5)).await;
    idle(&group).await;
    let all = failover::measure(group, Signal::SIGKILL, KILLS).await;
    print_times(&format!("leader killed {KILLS} times: a write"), &all, 0);
    print_times("    the same, until everybody could write", &all, 1);
}

/// Prints the processor time, the memory and the network traffic of an idle group.
async fn idle(group: &Group) {
    let sample = || {
        let cpu: Vec<_> = group.0.iter().map(|manager| cpu_seconds(manager.pid())).collect();
        (cpu, loopback_bytes())
    };
    let (cpu, bytes) = sample();
    sleep(REST).await;
    let (later, bytes_later) = sample();
    let rest = REST.as_secs_f64();
    println!("idle: {:.0} bytes/s on loopback", (bytes_later - bytes) as f64 / rest);
    for (number, manager) in group.0.iter().enumerate() {
        let resident = manager.memory("VmRSS");
        let busy = 100.0 * (later[number] - cpu[number]) / rest;
        println!("idle: manager {number}: {busy:.2} % of a processor, {resident:.1} MiB resident");
    }
}

fn print_times(what: &str, all: &[[Duration; 2]], which: usize) {
    let mut all: Vec<_> = all.iter().map(|times| times[which]).collect();
    all.sort_unstable();
    let (middle, last) = (all[all.len() / 2], all[all.len() - 1]);
    println!("{what} after {middle:.1?} (median), {last:.1?} (most)");
}

fn cpu_seconds(pid: u32) -> f64 {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).expect("it runs");
    let after = stat.rsplit_once(") ").expect("this is Linux").1;
    let ticks = after.split(' ').skip(11).take(2).map(|text| text.parse::<f64>().unwrap_or(0.0));
    ticks.sum::<f64>() / 100.0
}

/// The number of bytes sent over loopback since the machine started.
fn loopback_bytes() -> u64 {
    let text = fs::read_to_string("/sys/class/net/lo/statistics/tx_bytes").expect("this is Linux");
    text.trim().parse().expect("a number")
}
