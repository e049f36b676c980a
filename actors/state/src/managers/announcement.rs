//! Decides when a manager tells the leader its address, and when it is cut off from all others.

use std::{str::FromStr, time::Duration};

use protocol::address::Address;
use tokio::time::Instant;

use super::group::{GroupStatus, LeaderLocation};

/// Polls without a leader after which a manager that listens on all its addresses announces itself again,
/// because its IP address may have changed. An election takes less time.
const LEADERLESS_POLLS_MAX: u32 = 5;

/// How long a manager has neither a leader nor a response from another manager before it logs instructions
/// for the operator, and how often it repeats them.
const ISOLATION_DELAY: Duration = Duration::from_secs(10);
const REPEAT_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// Where a manager announces its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnnounceTarget {
    /// To its own raft actor, because it leads.
    Local,
    /// To the leader with this raft ID.
    Leader(u64),
    /// To any other manager. A leader may exist that still uses the old address, and the managers that know
    /// it forward the call.
    Others,
}

/// What a manager remembers between two polls of its raft group, which are a second apart.
#[derive(Debug, Default)]
pub struct Announcer {
    state: AnnounceState,
    /// Consecutive polls without a leader.
    leaderless: u32,
    /// Whether no other manager has answered the last call without a leader.
    is_isolated: bool,
    isolation: Isolation,
}

impl Announcer {
    /// Compares the advertised address with the one in the log. Returns where to announce it now.
    pub fn poll(&mut self, group: &GroupStatus, address: &str) -> Option<AnnounceTarget> {
        let leader = group.leader();
        let is_leaderless = leader == LeaderLocation::Unknown;
        self.leaderless = if is_leaderless { self.leaderless.saturating_add(1) } else { 0 };
        self.is_isolated &= is_leaderless;
        self.state = self.state.after_poll(is_leaderless);
        let is_new = has_moved(&group.member(group.raft_id)?.address, address);
        let may_be_new = is_new || self.state.needs_update() && is_unspecified(address);
        match leader {
            LeaderLocation::Local => is_new.then_some(AnnounceTarget::Local),
            LeaderLocation::Remote(leader) => {
                may_be_new.then_some(AnnounceTarget::Leader(leader.raft_id))
            }
            // With an unchanged address it asks only every few polls, to check whether the others respond.
            LeaderLocation::Unknown => {
                let is_due = may_be_new || self.leaderless.is_multiple_of(LEADERLESS_POLLS_MAX);
                is_due.then_some(AnnounceTarget::Others)
            }
        }
    }

    /// Records the result of an announcement.
    pub fn record(&mut self, target: AnnounceTarget, result: AnnounceResult) {
        self.is_isolated = target == AnnounceTarget::Others && result == AnnounceResult::Unheard;
        if result == AnnounceResult::Noted {
            self.state = AnnounceState::Announced { leaderless: 0 };
        }
    }

    /// Returns whether to tell the operator now that no other manager answers.
    pub fn needs_operator(&mut self, now: Instant) -> bool {
        self.isolation.needs_operator(self.is_isolated, now)
    }
}

/// Returns whether the address `now` of a manager differs from the `known` one. If it listens on all its
/// addresses, only the port is compared: only the leader can see whether its source IP has changed.
pub fn has_moved(known: &str, now: &str) -> bool {
    match (Address::from_str(known), Address::from_str(now)) {
        (Ok(known), Ok(now)) if now.is_unspecified() => known.port() != now.port(),
        _ => known != now,
    }
}

/// The result of an address update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnnounceResult {
    /// The log contains the address.
    Noted,
    /// Another manager has responded without updating the address.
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
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum AnnounceState {
    /// Not since this process started: the machine may have a new IP address.
    #[default]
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
    use crate::managers::group::GroupMember;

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

    #[test]
    fn only_a_changed_address_counts_as_moved() {
        for (known, now, expected) in [
            ("10.0.0.1:4242", "10.0.0.1:4242", false),
            ("10.0.0.1:4242", "10.0.0.2:4242", true),
            ("10.0.0.1:4242", "10.0.0.1:4243", true),
            ("10.0.0.1:4242", "0.0.0.0:4242", false),
            ("10.0.0.1:4242", "0.0.0.0:4243", true),
            ("0.0.0.0:4242", "0.0.0.0:4242", false),
            ("0.0.0.0:4242", "10.0.0.1:4242", true),
            ("host:4242", "10.0.0.1:4242", true),
            ("host:4242", "host:4242", false),
        ] {
            assert_eq!(has_moved(known, now), expected, "{known} {now}");
        }
    }

    #[test]
    fn address_is_announced_to_the_leader_or_else_to_the_others() {
        let polls = |leader: Option<u64>, address| {
            let member = |raft_id| GroupMember {
                raft_id,
                node_id: String::new(),
                address: "10.0.0.1:1".to_owned(),
            };
            let (members, is_leader) = (vec![member(1), member(2)], leader == Some(1));
            let group =
                GroupStatus { raft_id: 1, leader, is_leader, members, ..Default::default() };
            let mut announcer = Announcer::default();
            [(); 5].map(|()| {
                let target = announcer.poll(&group, address);
                target.inspect(|target| announcer.record(*target, AnnounceResult::Noted))
            })
        };
        let (leader, others) = (Some(AnnounceTarget::Leader(2)), Some(AnnounceTarget::Others));
        assert_eq!(polls(Some(2), "10.0.0.1:1"), [None; 5]);
        assert_eq!(polls(Some(2), "10.0.0.9:1"), [leader; 5], "until the log has it");
        assert_eq!(polls(Some(2), "0.0.0.0:1"), [leader, None, None, None, None]);
        assert_eq!(polls(Some(1), "10.0.0.9:1"), [Some(AnnounceTarget::Local); 5]);
        assert_eq!(polls(None, "10.0.0.9:1"), [others; 5]);
        assert_eq!(polls(None, "10.0.0.1:1"), [None, None, None, None, others]);
    }
}
