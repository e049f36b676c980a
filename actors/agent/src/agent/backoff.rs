//! The back-off between dispatcher sessions: at most 100 ms plus twice the previous limit, and
//! never more than 8 s (`docs/internals/design/agent.md#sessions`).

use std::time::Duration;

use actors_runtime::supervision::ExponentialBackoff;

const FIRST: Duration = Duration::from_millis(100);
const MAX: Duration = Duration::from_secs(8);

/// Returns the exclusive limit of the delay after this many consecutive failures. The delay itself is
/// a random time below the limit, so that the nodes of a failed manager do not all reconnect at once.
pub fn session_delay_limit(failures: u32) -> Duration {
    // The limit plus `FIRST` doubles with every failure.
    ExponentialBackoff { first: 2 * FIRST, max: MAX + FIRST }.delay(failures).saturating_sub(FIRST)
}
