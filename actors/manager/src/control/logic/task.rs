//! Reads and removes tasks.

use std::sync::Arc;

use actors_state::store::{Transaction, View};
use protocol::{
    id::TaskId,
    objects::{Kind, Task},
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
    get(transaction, id)?;
    Ok(transaction.remove(Kind::Task, TaskId::from(id).as_id())?)
}
