//! The positions of a service, each of which one task after the other fills.

use std::fmt;

use protocol::wire::Task;

/// A position of a service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Instance {
    /// A slot of a replicated service or job.
    Slot(u64),
    /// The ID of a node of a global service or job. Its tasks have slot 0.
    Node(String),
}

impl Instance {
    /// The instance of a task, given whether its service runs one task per node.
    pub fn of(task: &Task, is_global: bool) -> Self {
        if is_global { Self::Node(task.node_id.clone()) } else { Self::Slot(task.slot) }
    }
}

impl fmt::Display for Instance {
    /// Says where a task is: `in slot 3`.
    fn fmt(&self, text: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Slot(slot) => write!(text, "in slot {slot}"),
            Self::Node(id) => write!(text, "on node {id}"),
        }
    }
}
