//! Sends the heartbeats of one session. The future holds no state of the agent, so it can run on a
//! thread where nothing delays it.

use std::{sync::Arc, time::Duration};

use protocol::defaults;
use protocol::wire;
use tokio::time::{sleep, timeout};

use super::traits::{Manager, ManagerError};

/// The timeout for the registration of a node and for each heartbeat.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The minimum heartbeat period, even if the manager specifies a shorter one: without a pause,
/// heartbeats would occupy a processor. It is half of the shortest period that a cluster can
/// configure, because managers vary periods by up to half.
const PERIOD_MIN: Duration = Duration::from_millis(50);

/// Sends the first heartbeat immediately, and each further one after the period that the manager
/// has specified. Returns the first error.
pub(super) async fn send_heartbeats(manager: Arc<dyn Manager>, session_id: String) -> ManagerError {
    loop {
        let request = wire::HeartbeatRequest { session_id: session_id.clone() };
        let answer = match timeout(RESPONSE_TIMEOUT, manager.heartbeat(request)).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(error)) => return error,
            Err(_) => return ManagerError::Failed("heartbeat timed out".to_owned()),
        };
        let period = answer.period.and_then(|period| Duration::try_from(period).ok());
        sleep(period.unwrap_or(defaults::HEARTBEAT_PERIOD).max(PERIOD_MIN)).await;
    }
}
