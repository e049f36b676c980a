//! Announces the address of this manager to the leader when it has changed.

use std::{str::FromStr, sync::Arc, time::Duration};

use actors_runtime::supervision::Recipient;
use actors_state::raft::{AddMember, LeaderLocation};
use node_transport::{
    join::{Error, update_address},
    managers::addresses::has_moved,
    remote::{MemberAddresses, error_chain},
};
use protocol::address::Address;
use rustls::ClientConfig;
use tokio::time::{Instant, sleep};

use super::issuer_selector::IssuerSelector;

/// How often the announcer compares the addresses. It polls, because it measures the time without a
/// leader and repeats failed announcements.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Polls without a leader after which a manager that listens on all its addresses announces itself again,
/// because its IP address may have changed. An election takes less time.
const LEADERLESS_POLLS_MAX: u32 = 5;

/// How long a manager has neither a leader nor a response from another manager before it logs instructions
/// for the operator, and how often it repeats them.
const ISOLATION_DELAY: Duration = Duration::from_secs(10);
const REPEAT_INTERVAL: Duration = Duration::from_secs(10 * 60);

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
        // The leader does not know the source IP of this process yet.
        let mut state = AnnounceState::Pending;
        let mut isolation = Isolation::default();
        let (mut leaderless, mut is_isolated) = (0_u32, false);
        loop {
            let group = self.directory.group().status();
            let leader = group.leader();
            leaderless = match leader {
                LeaderLocation::Unknown => leaderless.saturating_add(1),
                LeaderLocation::Local | LeaderLocation::Remote(_) => 0,
            };
            is_isolated &= leaderless > 0;
            state = state.after_poll(leaderless > 0);
            let own = group.member(group.raft_id);
            let is_new = own.is_some_and(|own| has_moved(&own.address, &self.address));
            let may_be_new = own.is_some() && state.needs_update() && is_unspecified(&self.address);
            // A manager with an unchanged address asks only every few polls, to check whether the others
            // respond.
            let is_alone =
                own.is_some() && leaderless > 0 && leaderless % LEADERLESS_POLLS_MAX == 0;
            let result = match leader {
                LeaderLocation::Local if is_new => self.update_local().await,
                LeaderLocation::Remote(leader) if is_new || may_be_new => {
                    self.update_remote(self.directory.address(leader.raft_id)).await
                }
                // A leader may exist that still uses the old address of this manager. The managers that know
                // the leader forward the call to it.
                LeaderLocation::Unknown if is_new || may_be_new || is_alone => {
                    let result = self.update_remote(self.others()).await;
                    is_isolated = result == AnnounceResult::Unheard;
                    result
                }
                LeaderLocation::Local | LeaderLocation::Remote(_) | LeaderLocation::Unknown => {
                    AnnounceResult::Refused
                }
            };
            if result == AnnounceResult::Noted {
                state = AnnounceState::Announced { leaderless: 0 };
            }
            if isolation.needs_operator(is_isolated, Instant::now()) {
                tracing::warn!(
                    addr = self.address,
                    managers = ?self.others(),
                    "no leader, and no other manager answers at a known address: if all managers have \
                     new addresses, restart each with --join-addr and the new address of another one; \
                     if the others are lost, restart this one with --force-new-cluster, once"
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

/// The result of an address update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AnnounceResult {
    /// The log contains the address.
    Noted,
    /// Another manager has responded without updating the address, or no update was necessary.
    Refused,
    /// No other manager responds.
    Unheard,
}

/// How long this manager has been isolated.
#[derive(Debug, Default)]
struct Isolation {
    since: Option<Instant>,
    /// When the last warning was logged.
    warned: Option<Instant>,
}

impl Isolation {
    /// Returns whether to warn the operator now.
    fn needs_operator(&mut self, is_isolated: bool, now: Instant) -> bool {
        if !is_isolated {
            *self = Self::default();
            return false;
        }
        let since = *self.since.get_or_insert(now);
        let is_due = now.duration_since(since) >= ISOLATION_DELAY
            && self.warned.is_none_or(|warned| now.duration_since(warned) >= REPEAT_INTERVAL);
        if is_due {
            self.warned = Some(now);
        }
        is_due
    }
}

/// Whether the leader knows the source IP of this manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AnnounceState {
    /// Not since this process started: the machine may have a new IP address.
    Pending,
    /// The address was announced.
    Announced {
        /// Consecutive polls without a leader since then.
        leaderless: u32,
    },
}

impl AnnounceState {
    /// Returns the state after a poll.
    fn after_poll(self, is_leaderless: bool) -> Self {
        match self {
            Self::Announced { leaderless } if is_leaderless => {
                Self::Announced { leaderless: leaderless.saturating_add(1) }
            }
            Self::Announced { .. } => Self::Announced { leaderless: 0 },
            Self::Pending => Self::Pending,
        }
    }

    /// Returns whether the leader may have an outdated address of this manager.
    fn needs_update(self) -> bool {
        match self {
            Self::Pending => true,
            Self::Announced { leaderless } => leaderless >= LEADERLESS_POLLS_MAX,
        }
    }
}

fn is_unspecified(address: &str) -> bool {
    Address::from_str(address).is_ok_and(|address| address.is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_announced_after_a_start_and_after_polls_without_leader() {
        assert!(AnnounceState::Pending.needs_update(), "the machine may have another address");
        assert_eq!(
            AnnounceState::Pending.after_poll(false),
            AnnounceState::Pending,
            "to see a leader is not to be seen"
        );
        let mut state = AnnounceState::Announced { leaderless: 0 };
        for poll in 1..LEADERLESS_POLLS_MAX {
            state = state.after_poll(true);
            assert!(!state.needs_update(), "{poll}: this may be an election");
        }
        assert!(state.after_poll(true).needs_update());
        assert!(
            !state.after_poll(false).after_poll(true).needs_update(),
            "a leader was there in between"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn isolated_manager_warns_after_ten_seconds_and_every_ten_minutes() {
        let (mut isolation, begun) = (Isolation::default(), Instant::now());
        let warnings: Vec<_> = (0..1_300)
            .filter(|second| isolation.needs_operator(true, begun + Duration::from_secs(*second)))
            .collect();
        assert_eq!(warnings, [10, 610, 1_210]);
        let later = begun + Duration::from_secs(2_000);
        assert!(!isolation.needs_operator(false, later), "another has answered");
        assert!(!isolation.needs_operator(true, later), "it may be an election");
    }

    #[test]
    fn only_wildcard_addresses_are_unspecified() {
        for (address, expected) in
            [("0.0.0.0:4242", true), ("[::]:1", true), ("10.0.0.1:4242", false), ("host:1", false)]
        {
            assert_eq!(is_unspecified(address), expected, "{address}");
        }
    }
}
