//! How a service is doing, what a deployment does and in which order, and what becomes of the bind mounts of a Compose
//! project. It works on the messages of the API and has no I/O, so that clients, leaders and the simulator decide alike.

pub mod compare;
pub mod convergence;
pub mod group;
pub mod health;
pub mod isolation;
pub mod moved_paths;
pub mod object;
pub mod payload;
pub mod plan;
pub mod planner;
pub mod second_writer;

/// The label with the name of the stack that an object belongs to.
pub const NAMESPACE_LABEL: &str = "com.docker.stack.namespace";

/// The metadata key of an error about one service of a deployment, with its position in the request.
pub const SERVICE_KEY: &str = "swarm-service";

/// The most services of a revision, including those that it removes or leaves alone.
pub const SERVICES_MAX: usize = 5_000;

/// The largest encoded size of the specs of a revision.
pub const CONTENT_BYTES_MAX: usize = 16 << 20;
