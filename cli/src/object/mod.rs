//! What several commands read from the objects of the API: names, states and modes.

mod instance;
pub(crate) mod mode;
pub(crate) mod node;
pub(crate) mod service;
pub(crate) mod task;
