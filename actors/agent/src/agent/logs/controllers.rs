//! The controllers of the tasks of this node, and the way of their output into the archive.

use std::{cell::Cell, collections::BTreeMap, rc::Rc};

use futures_util::future::LocalBoxFuture;
use protocol::{
    id::TaskId,
    swarm::LogOrigin,
    wire::{ContainerSpec, Task},
};
use tokio::sync::watch;

use super::task_log::{Archiving, LogSource};
use crate::agent::traits::{Controller, LogArchive};

/// The controllers of the tasks of this node, for logs and exec. Clones share them.
#[derive(Clone, Default)]
pub(in crate::agent) struct TaskControllers {
    pub(super) sources: Rc<watch::Sender<BTreeMap<TaskId, LogSource>>>,
    pub(super) archive: Option<Rc<dyn LogArchive>>,
}

impl TaskControllers {
    pub(in crate::agent) fn with_archive(archive: Option<Rc<dyn LogArchive>>) -> Self {
        Self { sources: Rc::default(), archive }
    }

    /// Adds a task, or replaces its controller.
    pub(in crate::agent) fn insert(&self, task: &Task, controller: Rc<dyn Controller>) {
        let origin = Rc::new(LogOrigin::of(task));
        let is_attached = task.container().and_then(ContainerSpec::run_streams).is_some();
        let archiving = if is_attached { Archiving::Never } else { Archiving::AtRemoval };
        let source = LogSource { origin, controller, archiving: Rc::new(Cell::new(archiving)) };

        self.sources.send_modify(|tasks| drop(tasks.insert(task.id.as_str().into(), source)));
    }

    /// Returns the controller of a task.
    pub(in crate::agent) fn controller(&self, task: &TaskId) -> Option<Rc<dyn Controller>> {
        self.sources.borrow().get(task).map(|source| source.controller.clone())
    }

    /// Stops a task whose removal begins, and puts its output into the archive. A repeated removal finds that done.
    pub(in crate::agent) fn keep_log(&self, task: TaskId) -> LocalBoxFuture<'static, ()> {
        let Self { sources, archive } = self.clone();

        Box::pin(async move {
            let source = sources.borrow().get(&task).cloned();
            let Some(source) =
                source.filter(|source| source.archiving.get() == Archiving::AtRemoval)
            else {
                return;
            };
            let Some(archive) = archive else { return };

            if let Some(output) = source.controller.final_output().await {
                archive.keep(LogOrigin::clone(&source.origin), output).await;
                source.archiving.set(Archiving::Done);
            }
        })
    }

    /// Removes a task. Its logs end.
    pub(in crate::agent) fn remove(&self, task: &TaskId) {
        self.sources.send_modify(|tasks| drop(tasks.remove(task)));
    }
}
