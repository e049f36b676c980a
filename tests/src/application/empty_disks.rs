//! Lets a simplified agent answer that its node has no volumes.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use protocol::{id::NodeId, swarm::exec_output::Output};
use tokio::{task::JoinHandle, time::sleep};

use crate::{cluster::Cluster, worker::spawn};

/// How long a node waits before it looks for a leader again.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Starts a loop that tells each new leader that a node has no volumes. Without this answer, a task
/// with `sticky: require` would not be placed, because its volume might exist on this node.
pub(super) fn start(cluster: Cluster, node: NodeId) -> JoinHandle<()> {
    spawn(async move {
        loop {
            answer_leader(&cluster, &node).await;
            sleep(RETRY_DELAY).await;
        }
    })
}

/// Answers the current leader until that leader is gone. A leader asks for a node's volumes by
/// offering an exec session, and reads a session that succeeds without output as an empty list.
async fn answer_leader(cluster: &Cluster, node: &NodeId) {
    let Some(broker) = cluster
        .leading()
        .and_then(|leader| Some(leader.borrow().dispatcher()?.exec_broker().clone()))
    else {
        return;
    };
    let Ok(mut offers) = broker.listen(node.clone()).await else { return };

    while let Some(Ok(offer)) = offers.next().await {
        let answer = [Output::SessionId(offer.session_id), Output::ExitCode(0)];
        broker.attach_agent(node.clone(), stream::iter(answer.map(Into::into)).boxed()).await.ok();
    }
}
