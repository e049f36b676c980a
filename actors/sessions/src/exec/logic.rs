//! Which commands may run, on which node, and when a session must end.

use std::time::Duration;

use actors_placement::{
    kept_container::{awaits_takeover, shows_outdated_data},
    scheduler::is_engine,
};
use actors_state::store::View;
use prost::Message;
use protocol::{
    id::{NodeId, TaskId},
    objects::{Task, TaskState},
    swarm::{ExecStart, exec_start::Operation},
    wire::node_status::State,
};

use super::Error;

/// How long a session waits for its node. Agents that look for a new leader return before.
pub(super) const ATTACH_TIMEOUT: Duration = Duration::from_secs(15);

/// The largest encoded request to start a command.
pub(super) const START_BYTES_MAX: usize = 64 << 10;

/// Returns the node that runs a command, if the command may run.
pub(super) fn node_of(view: &View, start: &ExecStart) -> Result<NodeId, Error> {
    let needs_command = !start.attach && start.operation.is_none();
    let lacks_command = needs_command && start.command.first().is_none_or(String::is_empty);
    if start.task_id.is_empty() || lacks_command {
        return Err(Error::NoCommand);
    }
    if start.encoded_len() > START_BYTES_MAX {
        return Err(Error::CommandTooLarge(start.encoded_len()));
    }
    let settings = start.env.iter().chain([&start.term, &start.user, &start.directory]);
    if start.command.iter().chain(settings).any(|word| word.contains('\0')) {
        return Err(Error::NulCharacter);
    }
    check_switch(view)?;
    let task = view.task(&TaskId::from(start.task_id.as_str()));
    let task = task.ok_or_else(|| Error::UnknownTask(start.task_id.clone()))?;

    check_task(view, task, start)?;
    check_node(view, &task.node_id)?;
    Ok(task.node_id.clone())
}

/// Fails unless a task is in a state in which it can serve a request.
fn check_task(view: &View, task: &Task, start: &ExecStart) -> Result<(), Error> {
    let state = task.status.state;
    if state > TaskState::RUNNING && keeps_files(view, task) {
        match start.operation {
            // A link can lead from any path into a mount, so the path does not matter.
            Some(Operation::ReadPath(_)) if shows_outdated_data(view, task) => {
                return Err(Error::OutdatedData(start.task_id.clone()));
            }
            Some(Operation::ExaminePath(_) | Operation::ReadPath(_)) => return Ok(()),
            Some(Operation::WritePath(_)) if awaits_takeover(view, task) => return Ok(()),
            Some(Operation::WritePath(_)) => return Err(Error::NotKept(start.task_id.clone())),
            Some(_) | None => {}
        }
    }

    // The client of a run attaches before the program starts, so that it misses no output.
    // A container also stays STARTING until it is healthy, and only its node knows whether it has started.
    let last_state = if start.attach { TaskState::STARTING } else { TaskState::RUNNING };
    if !(TaskState::STARTING..=last_state).contains(&state) {
        return Err(Error::NotRunning(start.task_id.clone(), state));
    }
    Ok(())
}

/// Whether the node of an ended task can reach the files of its container. Only `cp` needs that, for projects.
fn keeps_files(view: &View, task: &Task) -> bool {
    view.node(&task.node_id).is_some_and(|node| node.program().has_extensions())
        && task.is_of_project()
}

/// Fails if an open session must end. `waited` is `None` once the node has attached.
///
/// The state of the task does not count: its node ends the command, and reports the exit code.
pub(super) fn check_session(
    view: &View,
    node: &NodeId,
    waited: Option<Duration>,
) -> Result<(), Error> {
    check_switch(view)?;
    check_answer(view, node, waited)
}

/// Fails if the node of an open session will not answer. Only this ends a session without a command.
pub(super) fn check_answer(
    view: &View,
    node: &NodeId,
    waited: Option<Duration>,
) -> Result<(), Error> {
    check_node(view, node)?;
    if waited.is_some_and(|waited| waited >= ATTACH_TIMEOUT) {
        return Err(Error::NoAnswer(name(view, node)));
    }
    Ok(())
}

/// Fails if the cluster lets no client reach into containers.
pub fn check_switch(view: &View) -> Result<(), Error> {
    let is_off = view.default_cluster().is_some_and(|cluster| cluster.spec.exec == Some(false));
    if is_off { Err(Error::SwitchedOff) } else { Ok(()) }
}

pub(super) fn check_node(view: &View, id: &NodeId) -> Result<(), Error> {
    match view.node(id).filter(|node| node.status.state() != State::Down) {
        None => Err(Error::NodeDown(name(view, id))),
        Some(node) if is_engine(node) => Err(Error::EngineNode(name(view, id))),
        Some(_) => Ok(()),
    }
}

/// Returns the hostname of a node, or else its ID.
pub(super) fn name(view: &View, id: &NodeId) -> String {
    view.node_name(id.as_str()).to_owned()
}
