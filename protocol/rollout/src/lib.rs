//! When a service has converged, and in which order a stack is written. It works on the messages of the API and
//! has no I/O, so that clients and leaders decide alike.

pub mod compare;
pub mod convergence;
pub mod object;
