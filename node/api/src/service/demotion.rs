//! Gives the other managers time to copy the images of a manager that is demoted.

use std::time::Duration;

use actors_manager::control::logic::node::{check_image_copies, managers};
use tokio::time::{sleep, timeout};

use super::RaftReader;

const COPY_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until the images have enough copies without the node `node_id`, for [`COPY_TIMEOUT`] at most. A
/// timeout is no error here, because the transaction of the demotion checks the copies again.
pub(super) async fn await_image_copies(raft: &RaftReader, node_id: &str) {
    let copied = async {
        while let Ok(status) = raft.status().await {
            if check_image_copies(&raft.store.view(), &node_id.into(), &managers(&status)).is_ok() {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    };

    timeout(COPY_TIMEOUT, copied).await.ok();
}
