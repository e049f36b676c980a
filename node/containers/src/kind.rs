//! Whether a node gives its engine all tasks, some or none.

use clap::ValueEnum;

/// The engine label that tells why the engine gets no containers. Managers know its values that
/// begin with `unreachable`.
pub const ENGINE: &str = "swarm.engine";

/// How a node runs its tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ExecutorKind {
    /// The image `host` as processes, all others as containers.
    Auto,
    /// Containers only.
    Docker,
    /// Processes only.
    Process,
}
