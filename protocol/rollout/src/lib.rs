//! How a service is doing, which checks any stack must pass, and in which order it is written. It works on the messages
//! of the API and has no I/O, so that clients, leaders and the simulator decide alike.

pub mod compare;
pub mod convergence;
pub mod group;
pub mod health;
pub mod isolation;
pub mod manner;
pub mod object;
pub mod payload;
pub mod plan;
pub mod planner;
pub mod second_writer;

pub use protocol::facts::labels::NAMESPACE_LABEL;

/// The metadata key of an error about one service of a deployment, with its position in the request.
pub const SERVICE_KEY: &str = "swarm-service";

/// The metadata key that marks the refusal of a stack which exceeds a limit of revisions.
pub const BEYOND_LIMIT_KEY: &str = "swarm-beyond-limit";

/// The most services of a revision, including those that it removes or leaves alone.
pub const SERVICES_MAX: usize = 5_000;

/// The largest encoded size of the specs of a revision.
pub const CONTENT_BYTES_MAX: usize = 16 << 20;
