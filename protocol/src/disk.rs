//! How a node reports that the disk of its state directory is full or cannot be written.

use crate::wire::NodeDescription;

/// The engine label with the error. Nodes whose disk works have none.
pub(crate) const LABEL: &str = "swarm.disk";

impl NodeDescription {
    /// Why the node cannot write to its disk.
    pub fn disk_error(&self) -> Option<&str> {
        self.engine.as_ref()?.labels.get(LABEL).map(String::as_str)
    }

    /// Adds why the node cannot write to its disk.
    pub fn set_disk_error(&mut self, error: String) {
        self.engine.get_or_insert_default().labels.insert(LABEL.to_owned(), error);
    }
}
