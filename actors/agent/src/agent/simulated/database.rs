//! A task database in memory.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
};

use futures_util::future::LocalBoxFuture;
use protocol::id::TaskId;

use crate::agent::traits::{DatabaseChange, DatabaseError, StoredTask, TaskDatabase};

/// A task database in memory. Clones share it.
#[derive(Clone, Default)]
pub struct MemoryDatabase {
    tasks: Rc<RefCell<BTreeMap<TaskId, StoredTask>>>,
    full: Rc<Cell<bool>>,
    seen_log_index: Rc<Cell<u64>>,
}

impl MemoryDatabase {
    /// Sets whether writes fail because the database is full.
    pub fn set_full(&self, full: bool) {
        self.full.set(full);
    }

    /// Returns the record of a task.
    pub fn stored(&self, task: &TaskId) -> Option<StoredTask> {
        self.tasks.borrow().get(task).cloned()
    }
}

impl TaskDatabase for MemoryDatabase {
    fn load(&self) -> LocalBoxFuture<'static, Result<Vec<StoredTask>, DatabaseError>> {
        let stored = self.tasks.borrow().values().cloned().collect();
        Box::pin(async { Ok(stored) })
    }

    fn write(
        &self,
        changes: Vec<DatabaseChange>,
    ) -> LocalBoxFuture<'static, Result<(), DatabaseError>> {
        let database = self.clone();
        Box::pin(async move {
            if database.full.get() {
                return Err(DatabaseError("no space left".to_owned()));
            }
            let mut tasks = database.tasks.borrow_mut();
            for change in changes {
                change_tasks(&mut tasks, change);
            }
            Ok(())
        })
    }

    fn seen_log_index(&self) -> u64 {
        self.seen_log_index.get()
    }

    fn set_seen_log_index(&self, index: u64) {
        self.seen_log_index.set(index);
    }
}

fn change_tasks(tasks: &mut BTreeMap<TaskId, StoredTask>, change: DatabaseChange) {
    let mut entry = |id: TaskId, change: &dyn Fn(&mut StoredTask)| {
        let empty = StoredTask { id: id.clone(), task: None, status: None, assigned: false };
        change(tasks.entry(id).or_insert(empty));
    };
    match change {
        DatabaseChange::PutTask(task) => {
            let id = TaskId::from(task.id.as_str());
            entry(id, &move |stored| stored.task = Some(task.clone()));
        }
        DatabaseChange::PutStatus(id, status) => {
            entry(id, &move |stored| stored.status = Some(status.clone()));
        }
        DatabaseChange::PutAssigned(id, assigned) => {
            entry(id, &move |stored| stored.assigned = assigned);
        }
        DatabaseChange::Remove(id) => drop(tasks.remove(&id)),
    }
}
