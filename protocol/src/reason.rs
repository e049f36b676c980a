//! Why a task has its status, as a code for programs. Docker's managers and agents drop any field
//! for it, so the code travels as a fixed text of the status. These texts never change, and only
//! this file reads them. The module also cuts a task's error to the part that users with the role
//! viewer may read.

pub use crate::released::obstacles::{ContainerObstacle, EXIT_CODE_AWAITED, NOT_HEALTHY_YET};
use crate::{disk, image::PULLED, objects::Task};

/// The message of [`StatusReason::Evicted`].
pub const EVICTED: &str = "task rejected by constraint enforcer";

/// How the error of [`StatusReason::NoAddress`] begins.
pub const NO_ADDRESS: &str = "could not find an available IP in network";

/// Part of the error of [`StatusReason::NoVolume`] if the task has its node already.
pub const NO_VOLUME: &str = "cannot find volume to satisfy mount with source";

/// Part of the error of [`StatusReason::NoVolume`] if the task has no node yet.
pub const NO_NODE_WITH_VOLUME: &str = "cannot fulfill requested CSI volume mounts";

/// How the message of a starting task begins that waits for another task on its node.
pub const TURN_AWAITED: &str = "waiting for";

/// Part of the error of a task that has no node because other tasks have its port there.
pub const PORT_IN_USE: &str = "host-mode port already in use";

/// Part of the error of a task that has no node because other tasks have reserved the resources there.
pub const LACK_OF_RESOURCES: &str = "insufficient resources";

/// How the message of a task begins that was assigned to a node without its data.
pub const DATA_LEFT: &str = "data stayed behind";

/// How the error of [`StatusReason::DataAwaited`] begins.
pub const DATA_AWAITED: &str = "waiting for its data";

/// How SwarmKit's error for the exit of a program begins. The exit code does not tell, because a container that cannot start has one too.
pub const PROGRAM_EXIT: &str = "task: non-zero exit";

/// Part of the error of a program that the kernel has killed for lack of memory.
pub const OUT_OF_MEMORY: &str = "out of memory";

/// The beginnings of errors whose colon does not yet introduce the cause.
const ERROR_PREFIXES: [&str; 2] = ["task: ", "dockerexec: "];

/// A reason on which control loops decide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatusReason<'a> {
    /// The image of the task is on its node.
    Pulled,
    /// The task no longer fits its node.
    Evicted,
    /// The node of the task cannot write to its disk.
    DiskFailed,
    /// The network with this ID is full.
    NoAddress(&'a str),
    /// A cluster volume keeps the task from a node.
    NoVolume,
    /// The copy of a local volume may not have the data of the task.
    DataAwaited,
}

impl Task {
    /// Recognizes the fixed texts in the status of the task, so that control loops need not compare texts.
    /// `None` for any other status.
    pub fn reason(&self) -> Option<StatusReason<'_>> {
        match &*self.status.message {
            PULLED => Some(StatusReason::Pulled),
            EVICTED => Some(StatusReason::Evicted),
            disk::REJECTED => Some(StatusReason::DiskFailed),
            _ => reason_of_error(&self.status.err),
        }
    }
}

/// Decodes the reasons that travel in the error of a status, and not in its message.
fn reason_of_error(error: &str) -> Option<StatusReason<'_>> {
    if error.starts_with(DATA_AWAITED) {
        return Some(StatusReason::DataAwaited);
    }
    if error.contains(NO_VOLUME) || error.contains(NO_NODE_WITH_VOLUME) {
        return Some(StatusReason::NoVolume);
    }

    // For example: `could not find an available IP in network NETWORK_ID: 6 of 6`.
    let (network_id, _details) = error.strip_prefix(NO_ADDRESS)?.split_once(':')?;
    Some(StatusReason::NoAddress(network_id.trim()))
}

/// Returns the part of a task's error that viewers may read, which ends at the first colon or
/// quote. The cause after it can quote a health check, a variable or the options of a mount.
pub fn without_cause(error: &str) -> &str {
    // The colon of a prefix such as `task: ` does not introduce the cause, so the search begins after
    // it.
    let prefix = ERROR_PREFIXES.into_iter().find(|prefix| error.starts_with(prefix));
    let summary_start = prefix.map_or(0, str::len);

    match error[summary_start..].find([':', '"']) {
        Some(summary_length) => &error[..summary_start + summary_length],
        None => error,
    }
}
