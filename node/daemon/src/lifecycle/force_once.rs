//! Lets `--force-new-cluster` act once. Left in a systemd unit, the flag would otherwise remove the
//! managers that have joined since, and with them the writes that this manager has missed.

use std::{fs, path::Path};

use anyhow::{Context, Result};
use node_os::atomic_file::{MODE_PRIVATE, sync_folder, write_durable};

use crate::state_directory::FORCED;

const UNWRITABLE: &str = "cannot write the state directory";

/// Whether the flag acts at this start. A start without the flag deletes the marker of its last
/// use, so that the flag can act again.
pub(super) fn is_due(state: &Path, has_flag: bool) -> Result<bool> {
    let marker = state.join(FORCED);
    if !marker.try_exists().context(UNWRITABLE)? {
        return Ok(has_flag);
    }

    if has_flag {
        tracing::warn!(
            "--force-new-cluster has already acted and is skipped: remove it. To force again, \
             delete {} and restart",
            marker.display()
        );
    } else {
        fs::remove_file(marker).and_then(|()| sync_folder(state)).context(UNWRITABLE)?;
    }
    Ok(false)
}

/// Records that the flag has acted. This must happen after raft has forced the cluster, and before
/// another manager can join.
pub(super) fn mark_done(state: &Path) -> Result<()> {
    write_durable(state, FORCED, b"", MODE_PRIVATE).context(UNWRITABLE)
}
