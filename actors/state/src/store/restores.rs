//! Whether the store has gone back in time, so that the nodes may know more than it does.

use protocol::{restore::INDEX_GAP, state::LOST_HISTORY_KEY, swarm::LostHistory};

use super::View;

impl View {
    /// Whether the store descends from a restored or repaired one, or from an earlier copy of a manager's files.
    pub fn is_after_restore(&self) -> bool {
        self.last_restore_index().is_some()
    }

    /// Returns an index that separates the versions from before the last such event from the later ones.
    pub fn last_restore_index(&self) -> Option<u64> {
        let gaps = self.index() / INDEX_GAP;
        let of_restore = (gaps > 0).then_some(gaps * INDEX_GAP);
        let of_copy = self.state::<LostHistory>(LOST_HISTORY_KEY).map(|lost| lost.log_index);

        of_restore.max(of_copy)
    }
}
