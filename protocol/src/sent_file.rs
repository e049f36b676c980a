//! The label of a secret that carries a file which a project mounts.

use crate::wire::Annotations;

const LABEL: &str = "swarm.sent-file";

impl Annotations {
    /// Whether the secret carries a file that a project mounts. Release 0.3 has not recorded that.
    pub fn is_sent_file(&self) -> bool {
        self.labels.contains_key(LABEL)
    }

    pub fn set_sent_file(&mut self, is_sent_file: bool) {
        if is_sent_file {
            self.labels.insert(LABEL.to_owned(), true.to_string());
        } else {
            self.labels.remove(LABEL);
        }
    }
}
