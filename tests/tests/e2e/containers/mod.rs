//! Services whose tasks are containers in a real Docker Engine.

mod early_checks;
mod ends;
mod exec;
mod faults;
mod freezer;
mod image_volumes;
mod images;
mod kept_volumes;
mod logs;
mod machine_check;
mod manual_changes;
mod mirrors;
mod networks;
mod paused_backups;
mod payloads;
mod project;
mod project_anonymous;
mod project_changes;
mod project_commands;
mod project_conditions;
mod project_containers;
mod project_data;
mod project_disks;
mod project_folders;
mod project_groups;
mod project_harms;
mod project_health;
mod project_journals;
mod project_key_calls;
mod project_keys;
mod project_logs;
pub(crate) mod project_machine;
mod project_moved;
mod project_networks;
mod project_own_files;
mod project_paths;
mod project_places;
mod project_restarts;
mod project_restores;
mod project_rollbacks;
mod project_routes;
mod project_runs;
mod project_scripts;
mod project_sources;
mod project_start_places;
mod project_starts;
mod project_stops;
mod project_takeovers;
mod project_untouched;
mod project_viewers;
mod proxy;
mod redis;
mod registry;
mod specs;
mod survival;
mod usage;
mod volume_data;

use std::collections::BTreeSet;

use serde_json::Value;

use crate::{
    daemon::{Daemon, Place, eventually},
    docker_engine::Engine,
    fleet,
};

/// This machine with an engine for the containers of the node.
pub(crate) fn beside(engine: &Engine, hostname: &str) -> Place {
    Place { engine: engine.host(), ..Place::here(hostname) }
}

/// Starts a manager whose containers run in an engine.
fn start(engine: &Engine) -> Daemon {
    let mut manager = Daemon::at(beside(engine, "node-1"));
    manager.launch();
    manager
}

/// Starts a worker of a cluster that one engine leads. Its containers run in the same one or in
/// another.
fn start_worker(leader: &Engine, engine: &Engine) -> Daemon {
    let network = Some(leader.network());
    let mut worker = Daemon::at(Place { network, ..beside(engine, "w1") });
    worker.spawn_with_words(&leader.invitation("worker"));
    eventually("a worker that is ready", || {
        let listed = leader.try_docker("node ls --format {{.Hostname}}/{{.Status}}")?;
        let is_ready = listed.lines().any(|line| line == "w1/Ready");
        if is_ready { Ok(()) } else { Err(listed + &worker.log()) }
    });
    worker
}

/// Creates a service. `flags` are separated by spaces, and `words` are the image and its arguments.
#[track_caller]
fn create(manager: &Daemon, flags: &str, words: &[&str]) {
    let line = format!("service create {flags}");
    let words: Vec<_> = line.split_whitespace().chain(words.iter().copied()).collect();
    let output = manager.run_words(&words);
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
}

/// Waits until exactly `count` containers run for a service, one for each running task, and returns
/// them as [`Engine::running`] does.
#[track_caller]
pub(crate) fn await_containers(
    manager: &Daemon,
    engine: &Engine,
    service: &str,
    count: usize,
) -> Vec<String> {
    let names = eventually(&format!("{service}: {count} containers"), || {
        let tasks = fleet::tasks(manager, service)?;
        let running = tasks.iter().filter(|task| task["status"]["state"] == "RUNNING");
        let expected: Vec<_> = running.map(lasting_name).collect();
        if expected.len() != count {
            return Err(summary(&tasks) + &manager.log());
        }

        let found = engine.running(service)?;
        if BTreeSet::from_iter(&found) == BTreeSet::from_iter(&expected) {
            Ok(found)
        } else {
            let said = summary(&tasks) + &manager.log();
            Err(format!("containers {found:?}, running tasks {expected:?}\n{said}"))
        }
    });
    manager.await_replicas(service, &format!("{count}/{count}"));
    names
}

/// Waits until no container runs for a service.
#[track_caller]
fn await_stopped(engine: &Engine, service: &str) {
    eventually(&format!("{service}: no container"), || match &engine.running(service)?[..] {
        [] => Ok(()),
        left => Err(format!("{left:?}")),
    });
}

/// Returns the name of a task's container, or its short ID in a project, where the name passes to the next container.
fn lasting_name(task: &Value) -> String {
    let container = &task["status"]["container"];
    let has_passing_name =
        container["name"].as_str().is_some_and(|name| name.contains('-') && !name.contains('.'));

    match container["container_id"].as_str() {
        Some(id) if has_passing_name => id.chars().take(12).collect(),
        Some(_) | None => container_name(task),
    }
}

/// The name with which the container of a task is created.
fn container_name(task: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let service = text(&task["service_annotations"]["name"]);
    // Tasks of global services have no slot.
    let instance = match task["slot"].as_u64() {
        Some(0) | None => text(&task["node_id"]),
        Some(slot) => slot.to_string(),
    };
    format!("{service}.{instance}.{}", text(&task["id"]))
}

/// Waits until a task of a service has a state, and returns the task.
#[track_caller]
fn await_task(manager: &Daemon, service: &str, state: &str) -> Value {
    eventually(&format!("{service}: a task that is {state}"), || {
        let tasks = fleet::tasks(manager, service)?;
        let found = tasks.iter().find(|task| task["status"]["state"] == state);
        found.cloned().ok_or_else(|| summary(&tasks) + &manager.log())
    })
}

/// Waits until a task of a service has a state. Checks its error, and returns its status.
#[track_caller]
pub(crate) fn await_end(manager: &Daemon, service: &str, state: &str, error: &str) -> Value {
    let status = await_task(manager, service, state)["status"].take();
    let found = status["err"].as_str().unwrap_or_default();
    assert!(found.contains(error) && found.is_empty() == error.is_empty(), "{service}: {status}");
    status
}

/// Waits until a service has `count` tasks, and a field of the status of each contains a text.
#[track_caller]
fn await_statuses(manager: &Daemon, service: &str, count: usize, (field, text): (&str, &str)) {
    eventually(&format!("{service}: {count} tasks with {text:?} in {field}"), || {
        let tasks = fleet::tasks(manager, service)?;
        let fits =
            |task: &Value| task["status"][field].as_str().is_some_and(|it| it.contains(text));
        if tasks.len() == count && tasks.iter().all(fits) { Ok(()) } else { Err(summary(&tasks)) }
    });
}

/// The statuses of tasks, for the output of a failed test.
fn summary(tasks: &[Value]) -> String {
    let line = |task: &Value| format!("{}: {}\n", task["id"], task["status"]);
    tasks.iter().map(line).collect()
}

/// Removes all services, and waits until the engine has nothing left of them.
#[track_caller]
fn clear(manager: &Daemon, engine: &Engine) {
    for service in manager.swarmctl("service ls -q").lines() {
        manager.swarmctl(&format!("service remove {service}"));
    }
    engine.await_clean();
}
