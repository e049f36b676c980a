//! Announces the address of this manager to the leader when it has changed.

use std::{sync::Arc, time::Duration};

use actors_runtime::supervision::Recipient;
use actors_state::{
    managers::announcement::{AnnounceResult, AnnounceTarget, Announcer},
    raft::AddMember,
};
use node_transport::{
    join::{Error, update_address},
    remote::{MemberAddresses, error_chain},
};
use rustls::ClientConfig;
use tokio::time::{Instant, sleep};

use super::issuer_selector::IssuerSelector;

/// How often the announcer compares the addresses. It polls, because it measures the time without a
/// leader and repeats failed announcements.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Announces the address of this manager to the leader.
#[derive(Clone)]
pub(crate) struct AddressAnnouncer {
    pub(crate) node_id: String,
    pub(crate) address: String,
    pub(crate) directory: MemberAddresses,
    /// Also knows managers that the log may not contain.
    pub(crate) issuers: Arc<IssuerSelector>,
    pub(crate) tls: Arc<ClientConfig>,
    pub(crate) join: Recipient<AddMember>,
}

impl AddressAnnouncer {
    /// Compares the address in the log with the advertised one until the future is dropped.
    pub(crate) async fn run(self) {
        let mut announcer = Announcer::default();
        loop {
            if let Some(target) = announcer.poll(&self.directory.group().status(), &self.address) {
                let result = match target {
                    AnnounceTarget::Local => self.update_local().await,
                    AnnounceTarget::Leader(raft_id) => {
                        self.update_remote(self.directory.address(raft_id)).await
                    }
                    AnnounceTarget::Others => self.update_remote(self.others()).await,
                };
                announcer.record(target, result);
            }

            if announcer.needs_operator(Instant::now()) {
                tracing::warn!(
                    addr = self.address,
                    managers = ?self.others(),
                    "no leader, and no other manager answers at a known address: if all managers have \
                     new addresses, restart each with --join-addr and the new address of another one; \
                     if the others are lost, restart this one with --force-new-cluster. With \
                     --idle, as in the package, `swarmctl cluster reconnect` and \
                     `swarmctl cluster init --force-new-cluster` do the same"
                );
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Updates the address in the log as the leader.
    async fn update_local(&self) -> AnnounceResult {
        let join = AddMember {
            node_id: self.node_id.clone(),
            address: self.address.clone(),
            as_learner: true,
        };
        match self.join.send(join).await {
            Ok(Ok(_)) => AnnounceResult::Noted,
            Ok(Err(error)) => {
                tracing::warn!(%error, "raft address update failed, retrying");
                AnnounceResult::Refused
            }
            Err(_) => AnnounceResult::Refused,
        }
    }

    /// Returns the addresses of all other managers that may know the leader.
    fn others(&self) -> Vec<String> {
        let mut others = self.directory.other_addresses();
        let group = self.directory.group().status();
        let own = group.member(group.raft_id).map(|own| own.address.clone());
        for known in self.issuers.managers() {
            let is_own = known == self.address || Some(&known) == own.as_ref();
            if !is_own && !others.contains(&known) {
                others.push(known);
            }
        }
        others
    }

    /// Asks one manager after the other until one has updated the address.
    async fn update_remote(&self, managers: impl IntoIterator<Item = String>) -> AnnounceResult {
        let mut result = AnnounceResult::Unheard;
        for manager in managers {
            let asked = update_address(&manager, &self.address, self.tls.clone()).await;
            let Err(error) = asked else { return AnnounceResult::Noted };
            if !matches!(error, Error::Dial(_) | Error::Timeout { .. }) {
                result = AnnounceResult::Refused;
            }
            let error = error_chain(&error);
            tracing::warn!(addr = manager, error, "manager did not update the raft address");
        }
        result
    }
}
