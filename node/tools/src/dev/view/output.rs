//! The output of all tasks of a temporary cluster.

use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use protocol::wire::{LogMessage, LogSelector, LogSubscriptionOptions};
use swarm_client::{Client, logs::LogReader};
use tokio::time::sleep;

use super::RETRY_DELAY;

/// Follows the output of all tasks, in batches of lines.
pub(super) fn lines(managers: Vec<Client>) -> BoxStream<'static, Vec<LogMessage>> {
    let follower = OutputFollower { managers, reader: None };
    let batches = stream::unfold(follower, |mut follower| async move {
        let batch = follower.next_batch().await?;
        Some((batch, follower))
    });
    batches.fuse().boxed()
}

/// Reads the output through the first of its managers.
struct OutputFollower {
    managers: Vec<Client>,
    /// The subscription, once a manager has listed the nodes.
    reader: Option<LogReader<Client>>,
}

impl OutputFollower {
    /// Returns the next lines, or `None` without any manager. After a failure it returns no lines,
    /// and the next call asks another manager.
    async fn next_batch(&mut self) -> Option<Vec<LogMessage>> {
        let manager = self.managers.first_mut()?;
        if self.reader.is_none() {
            self.reader = reader_for_all_nodes(manager).await;
        }
        if let Some(reader) = &mut self.reader
            && let Ok(Some(lines)) = reader.next(manager).await
        {
            return Some(lines);
        }

        self.managers.rotate_left(1);
        sleep(RETRY_DELAY).await;
        Some(Vec::new())
    }
}

/// Returns a reader for the output of all tasks. Selecting by node also covers services that are
/// created later.
async fn reader_for_all_nodes(manager: &mut Client) -> Option<LogReader<Client>> {
    let nodes = manager.all_nodes().await.ok()?;
    let node_ids = nodes.into_iter().map(|node| node.id).collect();

    Some(LogReader::new(
        LogSelector { node_ids, ..Default::default() },
        LogSubscriptionOptions { follow: true, ..Default::default() },
    ))
}
