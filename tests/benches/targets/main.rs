//! The main figures of `docs/reference/performance.md` and our targets. `just bench` runs it. Arguments name the
//! parts to measure; without any, it measures all but `size`.

#[path = "../common/mod.rs"]
mod common;
mod containers;
mod etcd;
#[path = "../managers/failover.rs"]
mod failover;
#[path = "../managers/group.rs"]
mod group;
#[expect(dead_code, reason = "other benches use the rest")]
#[path = "../network/hosts.rs"]
mod hosts;
mod logs;
#[expect(dead_code, reason = "the end-to-end tests use the rest")]
#[path = "../../tests/e2e/network.rs"]
mod machines;
mod ports;
mod table;
mod tasks;
mod writes;

use std::{env, time::Duration};

use anyhow::{Result, anyhow, ensure};
use nix::sys::signal::Signal;
use protocol::wire::{ListNodesRequest, node_status::State};
use tokio::time::sleep;

use self::{
    common::binary,
    group::{Group, Manager},
    table::Target::AtMost,
};

const PARTS: [&str; 7] = ["writes", "tasks", "frozen", "ports", "idle", "containers", "logs"];
/// How often the leader is frozen.
const FREEZES: usize = 11;
/// How long nodes are idle before their memory is read.
const REST: Duration = Duration::from_secs(20);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut parts = Vec::from_iter(env::args().skip(1).filter(|word| word != "--bench"));
    if parts.is_empty() {
        parts = PARTS.map(str::to_owned).into();
    }
    binary();
    table::print_header();
    let mut failures = Vec::new();
    for part in parts {
        if let Err(error) = Box::pin(measure(&part)).await {
            failures.push(format!("{part}: {error:#}"));
        }
    }
    ensure!(failures.is_empty(), "some parts were not measured\n{}", failures.join("\n"));
    Ok(())
}

async fn measure(part: &str) -> Result<()> {
    match part {
        "writes" => writes::measure().await?,
        "tasks" => tasks::measure().await?,
        "frozen" => frozen_leader().await,
        "ports" => ports::measure().await?,
        "idle" => idle_memory().await?,
        "containers" => containers::measure()?,
        "logs" => logs::measure()?,
        "size" => tasks::measure_size().await?,
        _ => return Err(anyhow!("no such part: use {} or size", PARTS.join(", "))),
    }
    Ok(())
}

async fn frozen_leader() {
    let rounds = failover::measure(Group::start().await, Signal::SIGSTOP, FREEZES).await;
    let seconds = rounds.iter().map(|[_, last]| last.as_secs_f64());
    table::print_value(
        "a frozen leader, until both other managers take writes, in s",
        seconds,
        AtMost(2.0),
    );
}

async fn idle_memory() -> Result<()> {
    let (manager, tokens) = Manager::first(binary()).await;
    let worker = manager.add_node(&tokens.worker);
    sleep(REST).await;
    let nodes =
        manager.client().await.list_nodes(ListNodesRequest::default()).await?.into_inner().nodes;
    let ready = nodes
        .iter()
        .filter_map(|node| node.status.as_ref())
        .filter(|it| it.state() == State::Ready);
    ensure!(ready.count() == 2, "the worker has not joined");
    for (role, node, target) in [("manager", manager, 20.0), ("worker", worker, 28.0)] {
        let what = format!("idle {role}, resident MiB; {:.1} are its own", node.memory("RssAnon"));
        table::print_value(&what, [node.memory("VmRSS")], AtMost(target));
    }
    Ok(())
}
