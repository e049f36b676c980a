//! How a restored store marks the nodes that it waits for.

use std::time::Duration;

/// The status message of a worker that has not registered since the restore. It has more time for that than
/// after an election, because an operator may have to give it the address of the new manager.
pub const RESTORED_NODE_MESSAGE: &str = "expected after the restore of a backup";

/// How long that is, from the start of the manager.
pub const RETURN_TIMEOUT: Duration = Duration::from_secs(30 * 60);
