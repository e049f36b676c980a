//! All decisions and all actors, from the crates beside this folder. None of them opens a socket or a
//! file. The simulation and other programs use these paths; the daemon uses the crates.

pub use actors_agent::agent;
pub use actors_loops::{orchestrator, roles, volumes};
pub use actors_manager::{
    backups, control, http, images, leadership, local_volumes, monitor, project_commands, stacks,
    tree,
};
pub use actors_placement::{allocator, bindings, project_specs, scheduler};
pub use actors_runtime::{csi, environment, injected_bug, injected_bugs, supervised, supervision};
pub use actors_security::{access, ca};
pub use actors_sessions::{dispatcher, exec, gossip, ingress, log_broker, node_calls, overlay};
pub use actors_state::{log, managers, raft, store, watch};
