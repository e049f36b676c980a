//! Errors of the exec broker. Clients and agents receive the texts.

use protocol::{exec::SESSIONS_MAX, objects::TaskState};

use super::logic::{ATTACH_TIMEOUT, START_BYTES_MAX};

/// Why the exec broker refuses a call, or ends a session early. Nodes are named by their hostname.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Error {
    /// The first message of a client is not `start`, or has no program.
    #[error("exec needs a task and a command in its first message")]
    NoCommand,
    /// No process can have such an argument.
    #[error("invalid command: it contains a NUL character")]
    NulCharacter,
    /// The command is too large.
    #[error("command too large: {0} bytes, limit {START_BYTES_MAX}")]
    CommandTooLarge(usize),
    /// The cluster does not allow exec.
    #[error("exec is switched off in this cluster: see `swarmctl cluster update --exec`")]
    SwitchedOff,
    /// The task does not exist.
    #[error("task {0} not found")]
    UnknownTask(String),
    /// The task has not started, or has ended.
    #[error("task {0} is not running, its state is {1}: select a running task")]
    NotRunning(String, TaskState),
    /// A file cannot be copied into the container of an ended task, because no later task would see it.
    #[error(
        "task {0} has ended, and its next start gets a new container: start the service, and copy \
         the files then"
    )]
    NotKept(String),
    /// A file cannot be copied out of the container of an ended task, because its data has moved or was replaced.
    #[error(
        "task {0} has ended, and its container has an outdated copy of the data: start the \
         service and copy the files then, or read them with `swarmctl run`"
    )]
    OutdatedData(String),
    /// The node of the task is down, or was removed.
    #[error("node {0} is down: select a task on another node")]
    NodeDown(String),
    /// The node of the task has an agent of SwarmKit.
    #[error("node {0} is a Docker engine, which has no exec for managers: use `docker exec` there")]
    EngineNode(String),
    /// The agent has not attached in time.
    #[error(
        "node {} did not answer within {} seconds: it has no connection to the leader",
        .0,
        ATTACH_TIMEOUT.as_secs()
    )]
    NoAnswer(String),
    /// Too many sessions are open.
    #[error("too many exec sessions: {SESSIONS_MAX} at most, end another one first")]
    TooManySessions,
    /// The call of the agent has ended without the result of the command.
    #[error("the connection to the node of the task was lost")]
    AgentLost,
    /// No session with this ID waits for the node.
    #[error("unknown exec session")]
    UnknownSession,
    /// This manager is not the leader, or no longer.
    #[error("the leader was lost or has changed; try again")]
    Stopped,
}
