//! Reads and removes tasks.

use std::sync::Arc;

use actors_loops::orchestrator::{runs, task::is_current};
use actors_state::store::{Transaction, View};
use protocol::{
    id::TaskId,
    objects::{Kind, Service, Task},
};

use crate::control::Error;

/// Returns a task by its id.
pub fn get<'a>(view: &'a View, id: &str) -> Result<&'a Arc<Task>, Error> {
    if id.is_empty() {
        return Err(Error::incomplete());
    }
    view.task(&TaskId::from(id)).ok_or_else(|| Error::not_found("task", id))
}

/// Removes a task. The orchestrator creates another one if the service needs it.
pub fn remove(transaction: &mut Transaction, id: &str) -> Result<(), Error> {
    let task = get(transaction, id)?;

    // A replacement for the task of a run would repeat its command, so the run fails instead.
    if let Some(job) = transaction.service(&task.service_id)
        && job.runs().is_some()
        && is_current(job, task)
    {
        let mut job = Service::clone(job);
        runs::fail_active(&mut job, "an operator has removed its task");
        transaction.update(job)?;
    }

    Ok(transaction.remove(Kind::Task, TaskId::from(id).as_id())?)
}
