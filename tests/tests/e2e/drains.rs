//! Drains of nodes. The control loops must do to each task what the dry run has predicted.

use serde_json::Value;

use crate::{
    daemon::{Daemon, eventually},
    fleet,
    updates::await_update,
};

/// Services in the order of their names, with their flags, and what a drain does to their tasks:
/// without a deadline, and with a deadline of 0.
const SERVICES: [(&str, &str, [&str; 2]); 6] = [
    ("first", "--update-order start-first", ["MOVE", "REPLACE"]),
    ("global", "--mode global --update-order start-first", ["STOP"; 2]),
    ("job", "--mode replicated-job", ["REPLACE"; 2]),
    ("last", "--update-order stop-first --update-parallelism 1 --replicas 2", ["REPLACE"; 2]),
    ("once", "--restart-condition none", ["STOP"; 2]),
    ("paused", "--update-order start-first", ["KEEP", "REPLACE"]),
];

/// The states of tasks that should run, complete, or wait for their start.
const WANTED: [&str; 3] = ["READY", "RUNNING", "COMPLETE"];

/// A node that runs all services. No other node can take their tasks.
fn busy() -> Daemon {
    let daemon = Daemon::start();
    for (name, flags, _) in SERVICES {
        daemon.swarmctl(&format!(
            "service create --name {name} --image host --command sleep --args 100951 {flags}"
        ));
    }
    daemon.await_replicas("last", "2/2");
    daemon.await_replicas("paused", "1/1");
    // The new task cannot start, so the old one runs on.
    daemon.swarmctl("service update paused --command /nowhere/at/all");
    await_update(&daemon, "paused", "PAUSED");
    daemon
}

/// The tasks of the node as a dry run lists them. An error if their actions are not those of the
/// table.
fn plan(daemon: &Daemon, flags: &str, column: usize) -> Result<Vec<Value>, String> {
    let line = format!("node drain node-1 --dry-run --format json {flags}");
    let text = daemon.try_swarmctl(&line)?;
    let tasks: Vec<Value> = serde_json::from_str(&text).map_err(|error| error.to_string())?;
    let actions = tasks.iter().map(|task| (task["service"].as_str(), task["action"].as_str()));
    let mut actions: Vec<_> = actions.collect();
    // Tasks of the same service follow each other.
    actions.dedup();
    let expected = SERVICES.map(|(name, _, actions)| (Some(name), Some(actions[column])));
    if actions == expected { Ok(tasks) } else { Err(text) }
}

/// What a drain has done to a task of the plan, in the words of a dry run.
fn outcome(daemon: &Daemon, planned: &Value) -> Result<&'static str, String> {
    let service = planned["service"].as_str().expect("a name");
    let mut tasks = fleet::tasks(daemon, service)?;
    tasks.retain(|task| {
        let is_wanted = WANTED.iter().any(|state| task["desired_state"] == *state);
        is_wanted && task["slot"] == planned["slot"]
    });
    let runs_on = tasks.iter().any(|task| task["id"] == planned["task_id"]);
    Ok(match (runs_on, tasks.len()) {
        (true, 1) => "KEEP",
        (true, _) => "MOVE",
        (false, 0) => "STOP",
        (false, _) => "REPLACE",
    })
}

#[test]
fn a_drain_does_what_its_dry_run_says() {
    for (column, flags) in ["", "--deadline 0s"].into_iter().enumerate() {
        let daemon = busy();
        let planned = eventually("the expected plan", || plan(&daemon, flags, column));
        daemon.swarmctl(&format!("node drain node-1 {flags}"));
        eventually("a drain as planned", || {
            for task in &planned {
                let outcome = outcome(&daemon, task)?;
                if task["action"] != outcome {
                    return Err(format!("{outcome} instead of {task}\n{}", daemon.log()));
                }
            }
            Ok(())
        });
    }
}
