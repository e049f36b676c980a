//! Measures three managers on loopback: writes, the loss of the leader, and idle load.
//! `cargo bench -p tests --bench managers` prints all figures.

#[path = "../common/mod.rs"]
mod common;
#[path = "../daemon/disk.rs"]
mod disk;
mod etcd;
mod group;

use std::{
    cell::Cell,
    fs,
    path::Path,
    time::{Duration, Instant},
};

use common::{binary, now, service};
use futures_util::future::join_all;
use group::{Group, MANAGERS};
use nix::sys::signal::Signal;
use protocol::wire::control_client::ControlClient;
use tokio::time::sleep;
use tonic::transport::Channel;

/// How long one row of writes is measured, and how often all rows are repeated.
const ROW: Duration = Duration::from_secs(3);
const ROUNDS: usize = 3;

const CLIENTS: [usize; 2] = [1, 64];

/// How often a leader is killed, and how often it is stopped, which closes none of its connections.
const KILLS: usize = 100;
const STOPS: usize = 20;

/// How long clients write before the leader is lost.
const WRITTEN_BEFORE: Duration = Duration::from_millis(100);

/// How long a leader may consider a manager reachable that no longer responds.
const DETECTION_DELAY: Duration = Duration::from_secs(1);

/// How long an idle group is measured.
const REST: Duration = Duration::from_secs(20);

#[tokio::main(flavor = "current_thread")]
#[expect(clippy::print_stdout, reason = "it prints what it measured")]
async fn main() {
    binary();
    let group = Group::start().await;
    sleep(Duration::from_secs(5)).await;
    idle(&group).await;
    let beside = binary().parent().expect("it lies in a folder");
    let folder = tempfile::Builder::new().prefix("etcd").tempdir_in(beside).expect("a folder");
    for round in 1..=ROUNDS {
        let syncs = disk::syncs_per_second(folder.path(), ROW);
        println!(
            "round {round}: append of {} bytes and fdatasync: {syncs:.0}/s",
            disk::RECORD_BYTES
        );
        let leader = group.whole().await;
        for clients in CLIENTS {
            let rate = writes(&group, leader, clients, round).await;
            println!("round {round}: {clients:3} clients: {rate:.0} committed writes/s");
            if let Some(rate) = etcd_writes(folder.path(), clients, round).await {
                println!("round {round}: {clients:3} clients: {rate:.0} puts/s of etcd");
            }
        }
    }
    fail_over(group).await;
}

/// Prints the processor time, the memory and the network traffic of an idle group.
#[expect(clippy::print_stdout, reason = "it prints what it measured")]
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
        let resident = resident_kibibytes(manager.pid()) / 1024.0;
        let busy = 100.0 * (later[number] - cpu[number]) / rest;
        println!("idle: manager {number}: {busy:.2} % of a processor, {resident:.1} MiB resident");
    }
}

/// Lets this number of clients create services one after the other, and returns the writes per second.
async fn writes(group: &Group, leader: usize, clients: usize, round: usize) -> f64 {
    let channels = join_all((0..clients).map(|_| group.0[leader].client())).await;
    let began = now();
    let end = began + ROW;
    let write = async |(number, mut client): (usize, ControlClient<Channel>)| {
        let mut count = 0;
        while now() < end {
            let name = format!("r{round}-{clients}-{number}-{count}");
            client.create_service(service(name)).await.expect("the leader takes writes");
            count += 1;
        }
        count
    };
    let written: usize = join_all(channels.into_iter().enumerate().map(write)).await.iter().sum();
    written as f64 / (now() - began).as_secs_f64()
}

async fn etcd_writes(folder: &Path, clients: usize, round: usize) -> Option<f64> {
    let folder = folder.join(format!("{round}-{clients}"));
    fs::create_dir(&folder).expect("it can be made");
    let etcd = etcd::Etcd::start(&folder)?;
    for member in 0..MANAGERS {
        etcd.client(member).await;
    }
    let connected = join_all((0..clients).map(|_| etcd.client(0))).await;
    let began = now();
    let end = began + ROW;
    // The same size as what a manager writes for a service.
    let value = vec![b'x'; 160];
    let value = &value;
    let write = async |(number, mut client): (usize, etcd::Client)| {
        let mut count = 0;
        while now() < end {
            let key = format!("r{round}-{clients}-{number}-{count}").into_bytes();
            client.put(key, value.clone()).await.expect("etcd takes writes");
            count += 1;
        }
        count
    };
    let written: usize = join_all(connected.into_iter().enumerate().map(write)).await.iter().sum();
    Some(written as f64 / (now() - began).as_secs_f64())
}

/// Measures how long no client can write after the loss of the leader. The machine of a killed leader refuses
/// connections, while a stopped one does not respond. One client writes through each other manager all the
/// time.
async fn fail_over(mut group: Group) {
    let (mut killed, mut stopped) = (Vec::new(), Vec::new());
    for round in 0..KILLS + STOPS {
        let leader = group.whole().await;
        let mut others = Vec::new();
        for (number, manager) in group.0.iter().enumerate() {
            if number != leader {
                others.push(manager.client().await);
            }
        }
        let lost_at = Cell::new(None);
        let writers = others.into_iter().enumerate();
        let writers = writers.map(|(number, client)| {
            let prefix = format!("f{round}-{number}");
            write_until_accepted(client, prefix, &lost_at)
        });
        let ends = async {
            sleep(WRITTEN_BEFORE).await;
            lost_at.set(Some(now()));
            if round < KILLS {
                group.0[leader].kill();
            } else {
                group.0[leader].signal(Signal::SIGSTOP);
            }
        };
        let (mut accepted, ()) = tokio::join!(join_all(writers), ends);
        accepted.sort_unstable();
        let lost_at = lost_at.get().expect("it is gone");
        let spent = [accepted[0], accepted[accepted.len() - 1]].map(|at| at - lost_at);
        if round < KILLS {
            killed.push(spent);
        } else {
            stopped.push(spent);
            group.0[leader].kill();
        }
        group.0[leader].start(&[]);
        // The managers notice only after a while that it was unreachable.
        sleep(DETECTION_DELAY).await;
    }
    for (what, all) in [("killed", killed), ("stopped", stopped)] {
        print_times(&format!("leader {what} {} times: a write", all.len()), &all, 0);
        print_times("    the same, until everybody could write", &all, 1);
    }
}

/// Writes repeatedly until a write is accepted that began after the loss of the leader, and returns the time.
/// A write that is in flight during the loss may delay its client.
async fn write_until_accepted(
    mut client: ControlClient<Channel>,
    prefix: String,
    lost_at: &Cell<Option<Instant>>,
) -> Instant {
    for number in 0_usize.. {
        let began = now();
        let created = client.create_service(service(format!("{prefix}-{number}"))).await;
        match (created, lost_at.get()) {
            (Ok(_), Some(lost_at)) if began > lost_at => return now(),
            (Ok(_), _) => {}
            (Err(_), _) => sleep(Duration::from_millis(1)).await,
        }
    }
    unreachable!("the counter does not overflow")
}

#[expect(clippy::print_stdout, reason = "it prints what it measured")]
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

fn resident_kibibytes(pid: u32) -> f64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let amount = line.and_then(|line| line.split_whitespace().next()?.parse().ok());
    amount.expect("this is Linux")
}

/// The number of bytes sent over loopback since the machine started.
fn loopback_bytes() -> u64 {
    let text = fs::read_to_string("/sys/class/net/lo/statistics/tx_bytes").expect("this is Linux");
    text.trim().parse().expect("a number")
}
