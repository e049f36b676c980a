//! Receives the overlay networks of this node from a manager, and sends its reports, while a session is open.

use std::time::Duration;

use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use protocol::swarm::{NetworkReport, NetworkUpdate};
use tokio::{sync::watch, time::sleep};

use super::traits::ManagerStream;
use crate::network_update::apply_update;

/// The delay before a manager that has failed to send networks is asked again.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The networks that the leader wants on the machine of this node.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum WantedNetworks {
    /// No manager has answered yet.
    #[default]
    Unknown,
    /// The leader is a Docker engine.
    Unsupported,
    /// The last state, as a complete update. It stays while there is no leader.
    Known(NetworkUpdate),
}

/// Connects the agent with the part of the node that carries networks.
#[derive(Clone, Debug)]
pub struct NetworkChannels {
    /// Gets what the leader sends.
    pub wanted: watch::Sender<WantedNetworks>,
    /// Has what the leader must know.
    pub report: watch::Receiver<NetworkReport>,
    /// Whether a leader keeps `wanted` up to date.
    pub has_leader: watch::Sender<bool>,
}

/// Reports the loss of the leader when its session ends, as after a failed heartbeat.
struct LeaderContact(watch::Sender<bool>);

impl LeaderContact {
    fn set(&self, has_leader: bool) {
        self.0.send_if_modified(|known| std::mem::replace(known, has_leader) != has_leader);
    }
}

impl Drop for LeaderContact {
    fn drop(&mut self) {
        self.set(false);
    }
}

/// Exchanges networks and reports with a manager. Returns if that one has no networks.
pub async fn follow_networks(
    listen: impl Fn(BoxStream<'static, NetworkReport>) -> ManagerStream<NetworkUpdate>,
    NetworkChannels { wanted, report, has_leader }: NetworkChannels,
) {
    let contact = LeaderContact(has_leader);
    let mut updates = listen(reports(report.clone()));
    while let Some(update) = updates.next().await {
        contact.set(update.is_ok());
        match update {
            Ok(update) => wanted.send_modify(|wanted| match wanted {
                WantedNetworks::Known(state) => apply_update(state, update),
                // Every stream begins with a complete update.
                WantedNetworks::Unknown | WantedNetworks::Unsupported => {
                    *wanted = WantedNetworks::Known(update);
                }
            }),
            Err(error) => {
                tracing::debug!(%error, "networks interrupted, retrying");
                sleep(RETRY_DELAY).await;
                updates = listen(reports(report.clone()));
            }
        }
    }
    wanted.send_replace(WantedNetworks::Unsupported);
    tracing::info!("manager has no overlay networks for swarmd nodes");
}

/// Streams the current report, then the latest one after each change.
fn reports(mut report: watch::Receiver<NetworkReport>) -> BoxStream<'static, NetworkReport> {
    report.mark_changed();
    let next = async |mut report: watch::Receiver<NetworkReport>| {
        report.changed().await.ok()?;
        let latest = report.borrow_and_update().clone();
        Some((latest, report))
    };
    stream::unfold(report, next).boxed()
}
