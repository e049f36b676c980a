//! The decisions of the scheduler: the free resources of nodes, which nodes can run a task, and
//! which one does.

pub(super) mod abandoned;
mod bound;
mod bound_queue;
mod candidates;
mod decide;
pub(super) mod decision;
pub(super) mod engine_waits;
mod equivalence_class;
pub(super) mod explain;
mod extensions;
mod failures;
pub(super) mod filter;
mod load;
pub mod move_target;
mod node_set;
pub(super) mod possible_nodes;
mod predecessors;
mod queue;
mod reason;
pub(super) mod rebalance;
mod resources;
pub(super) mod side;
mod spread;
pub(super) mod state;
pub(super) mod stranded;
pub(super) mod strategy;
pub(super) mod substitution;
mod vacated;
pub(super) mod volumes;
