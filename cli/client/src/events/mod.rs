//! What has happened to nodes, services and tasks, from the changes of the store.

mod describe;
mod reader;
mod window;

pub use self::{
    describe::{ClusterEvent, EventDetector},
    reader::{ChangeReader, ChangeSource, ReadChanges, newest},
    window::EventWindow,
};
