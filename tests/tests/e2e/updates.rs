//! Updates of services: their order and pace, what follows a failure, and the return to earlier versions.

use std::time::{Duration, SystemTime};

use prost_types::Timestamp;
use serde_json::Value;

use crate::{
    daemon::{Daemon, Place, eventually},
    fleet::{self, await_exactly, processes},
    swarm::Swarm,
};

/// A service as a manager shows it.
fn inspect(manager: &Daemon, service: &str) -> Result<Value, String> {
    let text = manager.try_swarmctl(&format!("service inspect {service} --format json"))?;
    let mut page: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
    Ok(page["service"].take())
}

/// Waits until the update of a service has this state, and returns the service.
#[track_caller]
pub(crate) fn await_update(manager: &Daemon, service: &str, state: &str) -> Value {
    eventually(&format!("{service}: {state}"), || {
        let service = inspect(manager, service)?;
        let status = &service["update_status"];
        if status["state"] == state { Ok(service) } else { Err(format!("{status}")) }
    })
}

fn message(service: &Value) -> &str {
    service["update_status"]["message"].as_str().expect("a text")
}

fn time(value: &Value) -> SystemTime {
    let time: Timestamp = value.as_str().expect("a time").parse().expect("RFC 3339");
    time.try_into().expect("a time of today")
}

/// A task that an update has created, with the times that the managers have stored.
#[derive(Debug)]
struct Replacement {
    created: SystemTime,
    slot: u64,
    started: SystemTime,
}

/// The current task of every slot of a service whose last update has replaced them all, in the order of their
/// creation.
#[track_caller]
fn replacements(manager: &Daemon, service: &str) -> Vec<Replacement> {
    let tasks = eventually("a list of tasks", || fleet::tasks(manager, service));
    let current = tasks.iter().filter(|task| task["desired_state"] == "RUNNING");
    let mut replacements: Vec<_> = current
        .map(|task| Replacement {
            created: time(&task["meta"]["created_at"]),
            slot: task["slot"].as_u64().expect("a number"),
            started: time(&task["running_since"]),
        })
        .collect();
    replacements.sort_by_key(|task| (task.created, task.slot));
    replacements
}

/// Checks that an update has replaced all tasks at the same time.
#[track_caller]
pub(crate) fn check_lockstep(manager: &Daemon, service: &str) {
    let tasks = replacements(manager, service);
    let first = tasks.iter().map(|task| task.started).min().expect("a task");
    assert!(tasks.iter().all(|task| task.created < first), "{tasks:?}");
}

/// Checks that an update has replaced the slots in their order. At most `parallelism` of them may be in
/// transition at once: from the creation of the new task until it has run for `delay`.
#[track_caller]
pub(crate) fn check_pace(manager: &Daemon, service: &str, parallelism: usize, delay: Duration) {
    let tasks = replacements(manager, service);
    let slots: Vec<_> = tasks.iter().map(|task| task.slot).collect();
    assert!(slots.iter().copied().eq(1..=slots.len() as u64), "{slots:?}");
    // A manager reads two clocks, one after the other.
    let delay = delay * 9 / 10;
    for (number, task) in tasks.iter().enumerate() {
        let earlier = tasks[..number].iter();
        let in_transition = earlier.filter(|earlier| earlier.started + delay > task.created);
        assert!(in_transition.count() < parallelism, "slot {} in {tasks:#?}", task.slot);
    }
}

#[test]
#[ignore = "long: --include-ignored"]
fn killed_leader_changes_neither_order_nor_pace_of_an_update() {
    let (old, new) = (100_701, 100_702);
    let mut swarm = Swarm::of(3);
    // The killed manager has no tasks, so none are replaced because of it.
    let _worker = swarm.worker(Place::here("w1"));
    let manager = &swarm.managers[0];
    manager.swarmctl(&format!(
        "service create --name web --image host --command sleep --args {old} --replicas 8 \
         --constraint node.role==worker --update-parallelism 2 --update-delay 3s"
    ));
    await_exactly(manager, "web", old, 8);
    let leader = swarm.await_reachable(3);
    manager.swarmctl(&format!("service update web --args {new}"));
    eventually("an update in its first delay", || match processes(new).len() {
        count @ (0 | 1) => Err(format!("{count} new tasks")),
        _ => Ok(()),
    });
    swarm.managers[leader].kill();
    let manager = swarm.running().next().expect("two managers run");
    await_update(manager, "web", "COMPLETED");
    await_exactly(manager, "web", new, 8);
    check_pace(manager, "web", 2, Duration::from_secs(3));
}

/// Runs an update that must fail, waits for its end, and returns the error.
#[track_caller]
fn failed_update(daemon: &Daemon, flags: &str) -> String {
    let line = format!("service update web --wait {flags}");
    let output = daemon.run_words(&line.split_whitespace().collect::<Vec<_>>());
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(255), "{line}: {said}");
    said
}

#[test]
#[ignore = "long: --include-ignored"]
fn failed_update_pauses_or_returns_to_the_earlier_spec() {
    let (first, second) = (100_711, 100_712);
    let daemon = Daemon::start();
    daemon.swarmctl(&format!(
        "service create --name web --image host --command sleep --args {first} --replicas 4 \
         --update-parallelism 1"
    ));
    let before = await_exactly(&daemon, "web", first, 4);
    let service = inspect(&daemon, "web").expect("it answers");
    let version = service["spec_version"]["index"].as_u64().expect("a number");

    // `sleep` refuses this argument and ends at once. No other task is replaced during the delay.
    let said = failed_update(&daemon, "--args wrong --update-delay 1m");
    assert!(said.contains("paused"), "{said}");
    let paused = await_update(&daemon, "web", "PAUSED");
    let cause = "update paused due to failure or early termination of task ";
    assert!(message(&paused).starts_with(cause), "{paused}");
    let left = processes(first);
    assert!(left.len() == 3 && left.iter().all(|pid| before.contains(pid)), "{left:?}");
    // Another update ends the pause.
    daemon.swarmctl(&format!("service update web --args {second} --update-delay 0s"));
    await_update(&daemon, "web", "COMPLETED");
    await_exactly(&daemon, "web", second, 4);

    let said =
        failed_update(&daemon, "--args worse --update-delay 1m --update-on-failure rollback");
    assert!(said.contains("rolled back"), "{said}");
    let restored = await_update(&daemon, "web", "ROLLBACK_COMPLETED");
    let args = |service: &Value| service["spec"]["task"]["container"]["args"][0].clone();
    assert_eq!(args(&restored), second.to_string());
    await_exactly(&daemon, "web", second, 4);

    let history = daemon.swarmctl("service history web");
    assert!(history.contains("worse") && history.contains(&first.to_string()), "{history}");
    daemon.swarmctl(&format!("service rollback web --to {version}"));
    assert_eq!(args(&await_update(&daemon, "web", "COMPLETED")), first.to_string());
    await_exactly(&daemon, "web", first, 4);
    daemon.swarmctl("service rollback web");
    assert_eq!(args(&await_update(&daemon, "web", "ROLLBACK_COMPLETED")), second.to_string());
    await_exactly(&daemon, "web", second, 4);
}

#[test]
fn update_whose_tasks_all_crash_is_paused_by_default() {
    let argument = 100_731;
    let daemon = Daemon::start();
    daemon.swarmctl(&format!(
        "service create --name web --image host --command sleep --args {argument} --replicas 2"
    ));
    await_exactly(&daemon, "web", argument, 2);

    daemon.swarmctl("service update web --args wrong");
    await_update(&daemon, "web", "PAUSED");

    daemon.swarmctl(
        "service update web --args worse --update-on-failure continue --update-monitor 1s",
    );
    await_update(&daemon, "web", "COMPLETED");
}

#[test]
fn start_first_update_never_leaves_a_service_without_a_task() {
    let [first, second, third] = [100_721, 100_722, 100_723];
    let daemon = Daemon::start();
    daemon.swarmctl(&format!(
        "service create --name web --image host --command sleep --args {first} \
         --update-order start-first"
    ));
    await_exactly(&daemon, "web", first, 1);
    daemon.swarmctl(&format!("service update web --args {second}"));
    eventually("the new task alone", || {
        // The old task stops only after the new one has started, so it is counted first.
        let (old, new) = (processes(first).len(), processes(second).len());
        assert!(old + new > 0, "no task runs");
        if (old, new) == (0, 1) { Ok(()) } else { Err(format!("{old} old, {new} new")) }
    });
    let old = eventually("an old task that has stopped", || {
        let tasks = fleet::tasks(&daemon, "web")?;
        let old = tasks.iter().find(|task| task["status"]["state"] == "SHUTDOWN");
        old.cloned().ok_or_else(|| format!("{tasks:?}"))
    });
    let new = &replacements(&daemon, "web")[0];
    assert!(time(&old["status"]["timestamp"]) >= new.started, "{old}, {new:?}");

    // The node has no room for two tasks, so the old one stops first. The update then watches the new one.
    daemon.swarmctl(&format!(
        "service update web --args {third} --replicas-max-per-node 1 --update-monitor 1h"
    ));
    await_exactly(&daemon, "web", third, 1);
    let expected = "update in progress; 1 task stops first: no room beside the old one";
    assert_eq!(message(&await_update(&daemon, "web", "UPDATING")), expected);
    daemon.swarmctl("service pause-update web");
    assert_eq!(message(&await_update(&daemon, "web", "PAUSED")), "paused by a user");
    daemon.swarmctl("service resume-update web");
    assert_eq!(message(&await_update(&daemon, "web", "UPDATING")), "update in progress");
}
