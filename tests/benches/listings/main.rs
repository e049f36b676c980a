//! Measures lists and pages of `swarmctl` by the number of tasks that they show, for the client and for the
//! manager. `cargo bench -p tests --bench listings` prints all figures.

#[path = "../common/mod.rs"]
mod common;
#[path = "../daemon/swarmd.rs"]
#[expect(dead_code, reason = "only the bench of the disk needs the folder")]
mod swarmd;

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use common::{binary, now, service};
use nix::sys::{
    resource::{UsageWho, getrusage},
    time::TimeValLike,
};
use protocol::wire::{
    CreateServiceRequest, ListTasksRequest, Placement, ReplicatedService, service_spec::Mode,
};
use swarmd::Swarmd;
use tokio::time::sleep;

/// The numbers of tasks, and how often each command runs with them. A short command needs more runs, because
/// of how the kernel counts processor time.
const SIZES: [(u32, u32); 3] = [(1_000, 50), (10_000, 10), (100_000, 3)];

/// The measured commands: a table, the same as JSON, and a page with a table of tasks.
const COMMANDS: [&[&str]; 3] =
    [&["task", "ls"], &["task", "ls", "--format", "json"], &["service", "inspect", "bench"]];

/// How often the manager is asked whether it has created all tasks.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The cost of one run of a command, in seconds.
struct Cost {
    wall: f64,
    client: f64,
    manager: f64,
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    binary();
    let mut smallest: Vec<Cost> = Vec::new();
    for (tasks, runs) in SIZES {
        let daemon = Swarmd::start();
        create(&daemon, tasks).await;
        for (position, command) in COMMANDS.into_iter().enumerate() {
            let cost = measure(&daemon, command, runs);
            let Cost { wall, client, manager } = &cost;
            let milliseconds = [wall, client, manager].map(|seconds| seconds * 1e3);
            print!("{tasks:6} tasks, {:24}", command.join(" "));
            print!(
                " wall {:8.1} ms, client {:8.1} ms, manager {:8.1} ms",
                milliseconds[0], milliseconds[1], milliseconds[2]
            );
            match smallest.get(position) {
                Some(first) => {
                    let growth = f64::from(tasks) / f64::from(SIZES[0].0);
                    let [wall, client, manager] =
                        [wall / first.wall, client / first.client, manager / first.manager]
                            .map(|ratio| ratio / growth);
                    println!("; for each task {wall:.2}, {client:.2}, {manager:.2} times as much");
                }
                None => {
                    println!();
                    smallest.push(cost);
                }
            }
        }
        println!("{tasks:6} tasks, manager: {} MiB resident", daemon.memory().resident >> 20);
    }
}

/// Creates tasks that no node can run, and waits until all exist.
async fn create(daemon: &Swarmd, tasks: u32) {
    let CreateServiceRequest { spec } = service("bench".to_owned());
    let mut spec = spec.expect("it has one");
    spec.mode = Some(Mode::Replicated(ReplicatedService { replicas: tasks.into() }));
    let constraints = vec!["node.labels.bench==none".to_owned()];
    spec.task.as_mut().expect("it has one").placement =
        Some(Placement { constraints, ..Placement::default() });
    let mut client = daemon.client().await.max_decoding_message_size(usize::MAX);
    while client.create_service(CreateServiceRequest { spec: Some(spec.clone()) }).await.is_err() {
        sleep(POLL_INTERVAL).await;
    }
    loop {
        sleep(POLL_INTERVAL).await;
        let listed = client.list_tasks(ListTasksRequest::default()).await;
        if listed.expect("it fits into an answer").get_ref().tasks.len() == tasks as usize {
            return;
        }
    }
}

fn measure(daemon: &Swarmd, command: &[&str], runs: u32) -> Cost {
    let (began, client, manager) = (now(), client_seconds(), processor_seconds(daemon.child.id()));
    for _ in 0..runs {
        let status = Command::new(binary().with_file_name("swarmctl"))
            .arg("--socket")
            .arg(daemon.socket())
            .args(command)
            .stdout(Stdio::null())
            .status();
        assert!(status.expect("swarmctl starts").success(), "{command:?}");
    }
    let each = |seconds: f64| seconds / f64::from(runs);
    Cost {
        wall: each((now() - began).as_secs_f64()),
        client: each(client_seconds() - client),
        manager: each(processor_seconds(daemon.child.id()) - manager),
    }
}

/// The processor time of all commands that have ended.
fn client_seconds() -> f64 {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN).expect("the kernel counts it");
    (usage.user_time() + usage.system_time()).num_microseconds() as f64 / 1e6
}

/// The processor time of all threads of a process.
fn processor_seconds(pid: u32) -> f64 {
    let threads = fs::read_dir(Path::new("/proc").join(pid.to_string()).join("task"));
    let nanoseconds = threads.expect("it runs").map(|thread| {
        let path = thread.expect("a thread").path().join("schedstat");
        // A thread may have ended since.
        let text = fs::read_to_string(path).unwrap_or_default();
        text.split(' ').next().and_then(|text| text.parse::<f64>().ok()).unwrap_or_default()
    });
    nanoseconds.sum::<f64>() / 1e9
}
