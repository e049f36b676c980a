//! What many schedules cost a leader while they wait, and how late they start when they are due
//! together.

use std::{fs, time::Duration};

use futures_util::{StreamExt, stream};
use protocol::wire::{ListTasksRequest, ReplicatedService, service_spec::Mode};
use tokio::time::sleep;

use crate::{common::service, swarmctl, swarmd::Swarmd};

const CONCURRENT_REQUESTS: usize = 64;

/// How long a daemon gets to finish earlier work, and how long it is then watched while it is idle.
const SETTLE_TIME: Duration = Duration::from_secs(5);
const IDLE_TIME: Duration = Duration::from_secs(20);

/// How far ahead the common due time lies: enough to create all its jobs.
const LEAD_SECONDS: u64 = 10;

/// The positions of a process's user time and system time in `/proc/PID/stat`.
const PROCESSOR_TIME_FIELDS: [usize; 2] = [13, 14];

/// Prints what waiting schedules cost, and how late jobs start that are due together. The only node
/// is paused, so that no task runs and only the leader's work is measured.
pub(crate) async fn measure() {
    let daemon = Swarmd::named("m", &[]);
    swarmctl(&daemon, "node pause m");

    measure_waiting(&daemon).await;
    measure_common_due_time(&daemon).await;
}

/// Prints the processor use of a leader without and with many schedules that are not due.
async fn measure_waiting(daemon: &Swarmd) {
    let without = idle_percent(daemon).await;
    create_jobs(daemon, 10_000, "@yearly").await;
    let with = idle_percent(daemon).await;

    println!("idle leader: {without:.2} % of a core, with 10,000 schedules {with:.2} %");
}

/// Prints how long the leader needs to create the tasks of many jobs that are due in the same
/// second.
async fn measure_common_due_time(daemon: &Swarmd) {
    let due_at = leader_time(daemon).await + LEAD_SECONDS as i64;
    let second_of_minute = due_at % 60;
    create_jobs(daemon, 1_000, &format!("{second_of_minute} * * * * *")).await;
    // The first half of the pause reaches the due time, and the second is for creating the tasks.
    sleep(Duration::from_secs(2 * LEAD_SECONDS)).await;

    let listed = daemon.client().await.list_tasks(ListTasksRequest::default()).await;
    let tasks = listed.expect("a list").into_inner().tasks;
    let delays_millis = tasks
        .iter()
        .filter_map(|task| task.meta?.created_at)
        .map(|created| (created.seconds - due_at) * 1000 + i64::from(created.nanos / 1_000_000));

    let longest = delays_millis.max().unwrap_or_default();
    println!("1,000 due together: {} tasks, the last after {longest} ms", tasks.len());
}

/// Returns the time by which the leader starts scheduled jobs, in Unix seconds. The service `clock`
/// is created only to read the timestamp that the leader gives it.
async fn leader_time(daemon: &Swarmd) -> i64 {
    let response = daemon.client().await.create_service(service("clock".into())).await;
    let created = response.expect("it is valid").into_inner().service;
    created.and_then(|service| service.meta?.created_at).expect("a time").seconds
}

/// Creates jobs of one task each, all with the same schedule.
async fn create_jobs(daemon: &Swarmd, count: u32, cron: &str) {
    let client = daemon.client().await;
    let create = async |number| {
        // `count` is part of the name, so that the batches of the two measurements do not collide.
        let mut request = service(format!("s{count}-{number}"));
        let spec = request.spec.get_or_insert_default();
        spec.mode = Some(Mode::Replicated(ReplicatedService { replicas: 1 }));
        spec.schedule = [("cron".into(), cron.into())].into();
        client.clone().create_service(request).await.expect("it is valid");
    };

    stream::iter(0..count).for_each_concurrent(CONCURRENT_REQUESTS, create).await;
}

/// Returns the percentage of a core that a daemon uses while it gets no requests.
async fn idle_percent(daemon: &Swarmd) -> f64 {
    sleep(SETTLE_TIME).await;

    let before = processor_ticks(daemon);
    sleep(IDLE_TIME).await;
    // A tick is a hundredth of a second, so a tick per second is one percent.
    (processor_ticks(daemon) - before) / IDLE_TIME.as_secs_f64()
}

/// Returns the processor time that a daemon has used so far, in ticks of the kernel.
fn processor_ticks(daemon: &Swarmd) -> f64 {
    let stat = fs::read_to_string(format!("/proc/{}/stat", daemon.child.id())).expect("it runs");
    let fields = Vec::from_iter(stat.split(' '));

    PROCESSOR_TIME_FIELDS.iter().map(|index| fields[*index].parse::<f64>().expect("a number")).sum()
}
