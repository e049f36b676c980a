//! One manager under `swarmd bench`. The simulated agents are those of this build, also for a released manager.

use std::{
    env,
    io::{BufRead, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use protocol::wire::{ListNodesRequest, Node, node_status::State};
use tokio::time::sleep;

use crate::{
    common::{binary, now},
    group::Manager,
    table::{ROUNDS, Target::AtMost, number_after, print_ratio, print_value},
};

const USUAL: &str = "--agents 1000 --tasks 10000 --settle 1s --heartbeats 0s";
const PROCESSOR_TIME: &[&str] = &["tasks at once", "managers:"];

pub(crate) async fn measure() -> Result<()> {
    let released = env::var_os("SWARM_BENCH_RELEASED")
        .context("set SWARM_BENCH_RELEASED to a released swarmd")?;
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        rounds.push([report(binary(), USUAL).await?, report(released.as_ref(), USUAL).await?]);
    }
    for (what, texts, target) in [
        ("processor time for 10,000 tasks on 1,000 agents, in s", PROCESSOR_TIME, 0.5),
        ("peak memory in that run, in MiB", &["resident, at most"], 1.0),
        ("1,000 agents join, in s", &["agents joined:"], 0.5),
    ] {
        let figures = rounds.iter().map(|both| both.each_ref().map(|it| number_after(it, texts)));
        print_ratio(what, "release", &Vec::from_iter(figures), AtMost(target));
    }
    let single = rounds.iter().map(|[ours, _]| number_after(ours, &["create -> running", "p50"]));
    print_value("one task, from creation to RUNNING, in ms", single, AtMost(20.0));
    Ok(())
}

pub(crate) async fn measure_size() -> Result<()> {
    let large = report(binary(), "--agents 5000 --tasks 150000 --heartbeats 0s").await?;
    let costs = [(large, 150_000.0), (report(binary(), USUAL).await?, 10_000.0)];
    let costs = costs.map(|(report, tasks)| number_after(&report, PROCESSOR_TIME) * 1e6 / tasks);
    print_ratio(
        "processor time for one of 150,000 tasks on 5,000 agents, in µs",
        "among 10,000",
        &[costs],
        AtMost(1.0),
    );

    let (mut manager, _) = Manager::first(binary()).await;
    let mut agents =
        Agents(bench(&manager, "--agents 5000 --tasks 1000000 --heartbeats 10m").spawn()?);
    let mut report = String::new();
    let mut output = BufReader::new(agents.0.stdout.take().expect("it is a pipe"));
    while !report.split_once("tasks at once").is_some_and(|(_, it)| it.contains("sessions lost")) {
        ensure!(output.read_line(&mut report)? > 0, "the agents have ended:\n{report}");
    }
    let figure = |texts| [number_after(&report, texts)];
    print_value(
        "1,000,000 tasks on 5,000 agents run, in s",
        figure(&["tasks at once:"]),
        AtMost(300.0),
    );
    print_value(
        "sessions lost meanwhile",
        figure(&["tasks at once", "sessions lost:"]),
        AtMost(0.0),
    );
    print_value("peak memory, in MiB", [manager.memory("VmHWM")], AtMost(5120.0));
    restart(&mut manager).await
}

/// A running `swarmd bench`, which is killed when this is dropped.
struct Agents(Child);

impl Drop for Agents {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok();
    }
}

/// Kills and starts a manager, and watches its nodes until they have been ready for half a minute.
async fn restart(manager: &mut Manager) -> Result<()> {
    let nodes = async |manager: &Manager| {
        let mut client = manager.client().await.max_decoding_message_size(usize::MAX);
        client
            .list_nodes(ListNodesRequest::default())
            .await
            .map(|it| it.into_inner().nodes)
            .unwrap_or_default()
    };
    let version = |node: &Node| node.meta.and_then(|meta| meta.version).map(|it| it.index);
    let state = |node: &Node| node.status.as_ref().map(|status| status.state());
    let before = nodes(manager).await.iter().filter_map(version).max();
    manager.kill();
    let began = now();
    manager.start(&[]);
    let (mut ready_after, mut down) = (None, 0);
    while began.elapsed().as_secs_f64() < ready_after.unwrap_or(300.0) + 30.0 {
        sleep(Duration::from_secs(2)).await;
        let nodes = nodes(manager).await;
        down = down.max(nodes.iter().filter(|node| state(node) == Some(State::Down)).count());
        // The log still says that the nodes are ready.
        let is_back = |node| state(node) == Some(State::Ready) && version(node) > before;
        let are_back = !nodes.is_empty() && nodes.iter().all(is_back);
        ready_after = are_back.then(|| ready_after.unwrap_or(began.elapsed().as_secs_f64()));
    }
    let ready_after = ready_after.context("not all agents have returned after the restart")?;
    print_value(
        "after `kill -9`, until all agents have a session, in s",
        [ready_after],
        AtMost(300.0),
    );
    print_value("nodes marked as down meanwhile", [down as f64], AtMost(0.0));
    print_value("peak memory after the restart, in MiB", [manager.memory("VmHWM")], AtMost(5120.0));
    Ok(())
}

fn bench(manager: &Manager, flags: &str) -> Command {
    let mut command = Command::new(binary());
    command.args(["bench", "--keep", "--socket"]).arg(manager.socket()).args(flags.split(' '));
    command.stdout(Stdio::piped()).stderr(Stdio::inherit());
    command
}

/// What `swarmd bench` prints about a new manager of this program.
async fn report(program: &Path, flags: &str) -> Result<String> {
    let (manager, _) = Manager::first(program).await;
    let output = bench(&manager, flags).output()?;
    ensure!(output.status.success(), "swarmd bench has failed");
    Ok(String::from_utf8(output.stdout)?)
}
