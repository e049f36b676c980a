//! `node drain`: what happens to the tasks of a node, and the wait until none runs there. Local volumes are moved
//! first on request, and cause a warning if they stay behind.

use std::{collections::BTreeMap, time::Duration};

use clap::Args;
use prost_types::Timestamp;
use protocol::{
    finding::FindingCode,
    swarm::{DrainedTask, PlanDrainResponse},
    wire::{
        Node, Service, Task, TaskState, list_tasks_request, node_spec::Availability, select_by::By,
    },
};
use rollout::health::TaskCondition;
use serde_json::Value;
use swarm_client::{
    Client, Error,
    convergence::{
        CHANGE_TIMEOUT, ChangeSignal, POLL_TIMEOUT, ServiceWaits, Stage, Unreachable, unreachable,
        watch, within,
    },
    drain::{is_held, services},
    object::{
        node::{is_down, name},
        task::{created, failure, is_wanted, service_name, state},
    },
    retry::retry_on_conflict,
};
use tokio::time::{Instant, sleep, timeout};

use super::successors;
use super::{change::Change, update};
use crate::{
    output::{Format, json},
    text::{
        self,
        table::{Layout, Table},
    },
    value::{Invalid, span},
    volume::moves::move_all,
};

/// The default timeout of a wait, which begins at the deadline if there is one.
const WAIT_MAX: Duration = Duration::from_secs(600);

/// The minimum delay between two polls.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The minimum time between two status lines. A fast drain prints none.
const STATUS_INTERVAL: Duration = Duration::from_secs(5);

/// The deadline must be shorter. The leader takes a longer one for a point in time.
const DEADLINE_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// How long managers may be unreachable: long enough for an election.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The flags of `node drain`.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct DrainOptions {
    /// Stop the remaining tasks after this time, regardless of their update settings
    #[arg(long, allow_hyphen_values = true, value_parser = deadline)]
    deadline: Option<Duration>,
    /// Show the planned action for each task without draining the node
    #[arg(long)]
    dry_run: bool,
    /// Output format of a dry run
    #[arg(long, value_enum, default_value = "table")]
    format: Format,
    /// First move the local volumes of services to other nodes
    #[arg(long, conflicts_with = "dry_run")]
    move_volumes: bool,
    /// Wait until no task runs on the node, and the moved services of projects, and those with moved volumes, run again
    #[arg(long)]
    wait: bool,
    /// Maximum time to wait, 0 for no limit; implies --wait [default: 10m after the deadline]
    #[arg(long, allow_hyphen_values = true, value_parser = span)]
    wait_timeout: Option<Duration>,
}

fn deadline(text: &str) -> Result<Duration, Invalid> {
    let deadline = span(text)?;
    if deadline >= DEADLINE_MAX {
        return Err(Invalid::new("the deadline must be less than 365 days"));
    }
    Ok(deadline)
}

impl DrainOptions {
    /// Returns the timeout of the wait; none if the command does not wait.
    pub(super) fn limit(self) -> Option<Duration> {
        match self.wait_timeout {
            Some(Duration::ZERO) => Some(Duration::MAX),
            Some(limit) => Some(limit),
            None => {
                let limit = WAIT_MAX.saturating_add(self.deadline.unwrap_or_default());
                self.wait.then_some(limit)
            }
        }
    }

    /// Returns when the remaining tasks must stop, as a time after 1970. The leader adds it to the
    /// time of its own clock, which may differ from that of this machine.
    pub(super) fn deadline(self) -> Option<Timestamp> {
        let left = self.deadline?;
        let seconds = i64::try_from(left.as_secs()).unwrap_or(i64::MAX);
        Some(Timestamp { seconds, nanos: left.subsec_nanos().cast_signed() })
    }
}

/// Drains a node, and waits until it is empty if the flags say so.
pub(super) async fn run(
    client: &mut Client,
    name: &str,
    options: DrainOptions,
) -> Result<(), Error> {
    let node = client.node(name).await?;
    if options.dry_run {
        return plan(client, &node, options).await;
    }

    if !options.move_volumes {
        return drain(client, name, node, options, Ok(ServiceWaits::default())).await;
    }

    let moved = move_volumes(client, &node.id).await;
    // The moves have caught Ctrl-C, so it no longer ends the process by itself.
    tokio::select! {
        biased;
        outcome = drain(client, name, node, options, moved) => outcome,
        _ = tokio::signal::ctrl_c() => Err(Error::Failed(
            "interrupted after the moves: `swarmctl node ls` shows whether the drain has begun".to_owned(),
        )),
    }
}

/// Moves the volumes off a node. Returns the waits for the services whose tasks have left it with their data.
async fn move_volumes(client: &mut Client, node_id: &str) -> Result<ServiceWaits, Error> {
    let mut left = wanted_tasks(client, node_id).await?;
    move_all(client, node_id).await?;
    let staying = wanted_tasks(client, node_id).await?;
    left.retain(|id, task| !staying.contains_key(id) && task.job_iteration.is_none());

    let mut waits = ServiceWaits::default();
    for task in left.values() {
        waits.add(service_name(task), &task.service_id, None, Stage::Running);
    }
    Ok(waits)
}

/// Returns the tasks of services that should run on a node, by ID.
async fn wanted_tasks(client: &mut Client, node_id: &str) -> Result<BTreeMap<String, Task>, Error> {
    let filters =
        list_tasks_request::Filters { node_ids: vec![node_id.to_owned()], ..Default::default() };

    let tasks = client.tasks(filters).await?.into_iter();
    let wanted = tasks.filter(|task| is_wanted(task) && !task.service_id.is_empty());
    Ok(wanted.map(|task| (task.id.clone(), task)).collect())
}

/// Returns the tasks on a node that serve as replicas of Compose projects.
async fn serving_tasks_of_projects(client: &mut Client, node_id: &str) -> Result<Vec<Task>, Error> {
    let is_replica_of_project =
        |task: &Task| task.is_of_project() && task.has_slot() && task.job_iteration.is_none();

    let tasks = wanted_tasks(client, node_id).await?.into_values();
    Ok(tasks
        .filter(|task| is_replica_of_project(task) && TaskCondition::of(task).is_serving())
        .collect())
}

async fn await_moved(
    client: &mut Client,
    mut waits: ServiceWaits,
    limit: Duration,
) -> Result<(), Error> {
    timeout(limit, waits.finish(client)).await.unwrap_or_else(|_| {
        Err(Error::Failed(format!(
            "timed out (--wait-timeout): the node is drained, but a moved service does not run \
             yet; last status of {}",
            waits.status().unwrap_or_default()
        )))
    })
}

/// Begins the drain unless a move of volumes has failed, and waits for its end if the flags say so.
async fn drain(
    client: &mut Client,
    name: &str,
    node: Node,
    options: DrainOptions,
    moved: Result<ServiceWaits, Error>,
) -> Result<(), Error> {
    // The plan only serves the warnings, so its error is no reason to fail. They may explain a failed move.
    let is_immediate = false;
    if let Ok(plan) = client.plan_drain(&node.id, is_immediate).await {
        text::findings::print_all(&FindingCode::NodeChange.for_each_of(&plan.warnings));
        if moved.is_ok() {
            print_left_volumes(&plan.tasks);
        }
    }
    let mut moved_services = moved?;
    let serving = serving_tasks_of_projects(client, &node.id).await?;

    // `update` refuses a node that is already drained. The user should get that error, unless the command has
    // another purpose: to wait (up to `limit`) or to move volumes.
    let limit = options.limit();
    let changes_spec = !is_drained(&node) || options.deadline.is_some();
    let has_other_purpose = limit.is_some() || options.move_volumes;
    if changes_spec || !has_other_purpose {
        let change = Change::Drain { deadline: options.deadline() };
        retry_on_conflict(async || update(client, name, &change).await).await?;
    }

    if let Some(limit) = limit {
        let start = Instant::now();
        wait(client, &node, limit).await?;
        successors::add_waits(client, &serving, &mut moved_services).await?;
        await_moved(client, moved_services, limit.saturating_sub(start.elapsed())).await?;
        text::report_line(format!("Node {name} is drained"));
    }
    Ok(())
}

/// Warns of the tasks whose local volumes stay on a drained node, and says how to move the data.
fn print_left_volumes(tasks: &[DrainedTask]) {
    let affected = tasks.iter().filter(|task| !task.volume_warning.is_empty());
    let warnings: Vec<_> = affected.map(|task| task.volume_warning.clone()).collect();
    if warnings.is_empty() {
        return;
    }

    text::findings::print_all(&FindingCode::DataLeftBehind.for_each_of(&warnings));
    text::report_line("Hint: `swarmctl node drain --move-volumes` takes the data along");
}

fn is_drained(node: &Node) -> bool {
    node.spec.as_ref().is_some_and(|spec| spec.availability() == Availability::Drain)
}

/// Shows what a drain does to each task.
async fn plan(client: &mut Client, node: &Node, options: DrainOptions) -> Result<(), Error> {
    let is_immediate = options.deadline == Some(Duration::ZERO);
    let PlanDrainResponse { tasks, warnings } = client.plan_drain(&node.id, is_immediate).await?;
    text::findings::print_all(&FindingCode::NodeChange.for_each_of(&warnings));
    text::findings::print(&client.plan_node_change(&node.id, None).await);

    if options.format == Format::Json {
        let tasks = tasks.iter().map(|task| json::ours("DrainedTask", task));
        return json::print(&tasks.collect::<Value>());
    }
    print_left_volumes(&tasks);
    let mut table = Table::new(&["Task ID", "Service", "Slot", "Action", "Reason"]);
    for task in &tasks {
        let (slot, action) = (task.slot.to_string(), task.action().as_str_name());
        table.row(&[&task.task_id, &task.service, &slot, action, &task.reason]);
    }
    text::print(&table.align(Layout::LIST))
}

/// Waits until no task runs on a drained node. Fails at the timeout and on Ctrl+C.
async fn wait(client: &mut Client, node: &Node, limit: Duration) -> Result<(), Error> {
    let mut waits_for = "no response from a manager yet".to_owned();
    let next_poll = async |is_cut: bool| {
        if is_cut {
            client.reopen().await?;
        }
        poll(client, node).await
    };
    tokio::select! {
        biased;
        _ = tokio::signal::ctrl_c() => Err(Error::Failed(
            "stopped waiting, the drain continues in the background".to_owned(),
        )),
        () = sleep(limit) => Err(Error::Failed(format!(
            "timed out after {} s (--wait-timeout), the drain continues in the background; last \
             status: {waits_for}",
            limit.as_secs_f64()
        ))),
        outcome = follow(next_poll, &mut waits_for) => outcome,
    }
}

/// Polls until no task is left: after every change, and at least every few seconds. Prints the reason
/// for waiting when it has changed. `poll` is told whether the connection must be replaced first.
pub(super) async fn follow(
    mut poll: impl AsyncFnMut(bool) -> Result<Option<(String, ChangeSignal)>, Error>,
    waits_for: &mut String,
) -> Result<(), Error> {
    let (mut heard, mut printed) = (Instant::now(), (Instant::now(), String::new()));
    let mut was_cut = false;
    loop {
        let changed = match within(POLL_TIMEOUT, poll(was_cut)).await {
            Ok(None) => return Ok(()),
            Ok(Some((status, changed))) => {
                (heard, *waits_for, was_cut) = (Instant::now(), status, false);
                Some(changed)
            }
            Err(error) => {
                let Unreachable { why, is_cut } = unreachable(error)?;
                was_cut = is_cut;
                *waits_for = format!("cluster not available: {why}");
                if heard.elapsed() >= SILENCE_MAX {
                    return Err(Error::Failed(waits_for.clone()));
                }
                None
            }
        };
        if printed.1 != *waits_for && printed.0.elapsed() >= STATUS_INTERVAL {
            text::report_line(format!("waiting: {waits_for}"));
            printed = (Instant::now(), waits_for.clone());
        }
        sleep(POLL_INTERVAL).await;
        if let Some(changed) = changed {
            let _ = timeout(CHANGE_TIMEOUT, changed).await;
        }
    }
}

/// Returns what the drain waits for, and the signal of the next change; none if no task runs on the node.
async fn poll(client: &mut Client, node: &Node) -> Result<Option<(String, ChangeSignal)>, Error> {
    let name = client.name_or_id(name(node), &node.id).to_owned();
    // Each watch begins before its requests, so it reports every change that their responses do not show.
    let of_node =
        [("node", Some(By::Id(node.id.clone()))), ("task", Some(By::NodeId(node.id.clone())))];
    let node_changed = watch(client, of_node).await;
    let known = client.nodes(std::slice::from_ref(&node.id)).await?.pop();
    let Some(known) = known else {
        return Err(Error::Failed(format!("node {name} was removed")));
    };
    if !is_drained(&known) {
        return Err(Error::Failed(format!("node {name} is not drained any more")));
    }
    let node_ids = vec![node.id.clone()];
    let filters = list_tasks_request::Filters { node_ids, ..Default::default() };
    let mut left = client.tasks(filters).await?;
    let on_node = TaskState::Assigned..=TaskState::Running;
    left.retain(|task| on_node.contains(&state(task)) && !task.service_id.is_empty());
    // Why a task does not stop yet matters more than that others are stopping.
    let Some(first) = left.iter().min_by_key(|task| !is_wanted(task)) else { return Ok(None) };
    if is_down(&known) {
        return Err(Error::Failed(format!("node {name} is down, and its tasks may still run")));
    }
    // The reason depends on tasks of the same service on other nodes.
    let siblings_changed =
        watch(client, [("task", Some(By::ServiceId(first.service_id.clone())))]).await;
    let reason = reason(client, first).await?;
    let tasks = if left.len() == 1 { "task runs" } else { "tasks run" };
    let status = format!("{} {tasks} on {name}: {reason}", left.len());
    let changed = Box::pin(async {
        tokio::select! {
            biased;
            () = node_changed => {}
            () = siblings_changed => {}
        }
    });
    Ok(Some((status, changed)))
}

/// The service and the slot of a task.
fn title(task: &Task) -> String {
    match task.has_slot() {
        false => service_name(task).to_owned(),
        true => format!("{}.{}", service_name(task), task.slot),
    }
}

async fn reason(client: &mut Client, task: &Task) -> Result<String, Error> {
    if !is_wanted(task) {
        return Ok(format!("{} stops", title(task)));
    }
    let filters = list_tasks_request::Filters {
        service_ids: vec![task.service_id.clone()],
        name_prefixes: vec![format!("{}.", title(task))],
        ..Default::default()
    };
    let slot = client.tasks(filters).await?;
    let services = services(client, std::slice::from_ref(task)).await?;
    Ok(why_it_stays(task, &slot, services.get(&task.service_id)))
}

/// Says why a task runs on. `slot` contains all tasks of its slot.
pub(super) fn why_it_stays(task: &Task, slot: &[Task], service: Option<&Service>) -> String {
    let title = title(task);
    // The newest task comes first.
    let later = slot.iter().filter(|other| created(other) < created(task));
    let successor = later.min_by_key(|other| created(other));
    let ends = [TaskState::Complete, TaskState::Failed, TaskState::Rejected];
    let described = |other: &Task| match (state(other).as_str_name(), failure(other)) {
        (state, error) if error.is_empty() => state.to_owned(),
        (state, error) => format!("{state}: {error}"),
    };
    match successor {
        Some(other) if is_wanted(other) => {
            format!("{title} runs until task {} runs elsewhere ({})", other.id, described(other))
        }
        Some(other) if ends.contains(&state(other)) => {
            format!("{title} runs on, because task {} has ended ({})", other.id, described(other))
        }
        Some(_) | None if service.is_some_and(|service| is_held(task, service)) => {
            format!("{title} runs on, because the update of its service is paused")
        }
        Some(_) | None => format!("{title} waits for its turn"),
    }
}
