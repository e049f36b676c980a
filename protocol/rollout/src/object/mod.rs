//! What several commands read from the objects of the API: names, states and modes.

mod instance;
pub mod mode;
pub mod node;
pub mod service;
pub mod task;
