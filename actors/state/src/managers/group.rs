//! The leader, the members, and whether this member's disk is stalled, for readers on any thread that must not wait
//! for the raft actor.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use protocol::raftpb::{self, MessageType};
use tokio::sync::watch;

/// How long a write of the log may take before its disk counts as stalled.
pub(crate) const DISK_STALL_TIMEOUT: Duration = Duration::from_secs(4);

/// The last published state of the raft group. Clones share it, and it survives restarts of the raft actor.
#[derive(Clone, Default)]
pub struct RaftGroup(Arc<SharedStatus>);

#[derive(Default)]
struct SharedStatus {
    group: watch::Sender<Arc<GroupStatus>>,
    /// The raft IDs of SwarmKit's managers.
    swarmkit_members: ArcSwap<BTreeSet<u64>>,
    disk_wait_millis: AtomicU64,
}

/// The state of the raft group as one member knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupStatus {
    /// The raft ID of this member; 0 before it has joined.
    pub raft_id: u64,
    /// The latest term that it knows.
    pub term: u64,
    /// The leader of that term, if it knows one.
    pub leader: Option<u64>,
    /// Whether the store of this member accepts writes.
    pub is_leader: bool,
    /// All members. While none of them leads, this includes those that entries at the end of the log add.
    pub members: Vec<GroupMember>,
    /// Incremented when the members change; restarts with each incarnation of the raft actor.
    pub(crate) revision: u64,
}

/// A raft member with its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMember {
    /// Its raft ID.
    pub raft_id: u64,
    /// Its node ID.
    pub node_id: String,
    /// The address that other managers connect to.
    pub address: String,
}

/// Where a member finds the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaderLocation<'a> {
    /// This member leads, and its store accepts writes.
    Local,
    /// Another member leads.
    Remote(&'a GroupMember),
    /// No leader is known, or this member leads and does not accept writes yet.
    Unknown,
}

/// What happens to a received message before the raft actor gets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageAction {
    /// It is passed to the raft actor.
    Process,
    /// It is dropped without an error: it is for another member, or members do not accept its type.
    Ignore,
    /// It is rejected: the member that it names runs on another node.
    Reject,
}

impl RaftGroup {
    /// Returns the last published state.
    pub fn status(&self) -> Arc<GroupStatus> {
        Arc::clone(&self.0.group.borrow())
    }

    /// Returns a receiver of the states that are published from now on. It stays open as long as a
    /// clone of this value exists.
    pub fn subscribe(&self) -> watch::Receiver<Arc<GroupStatus>> {
        self.0.group.subscribe()
    }

    /// Records whether a member is a SwarmKit manager. Those do not support learners, and send
    /// heartbeats once a second.
    pub fn set_swarmkit(&self, raft_id: u64, is_foreign: bool) {
        if self.is_swarmkit(raft_id) != is_foreign {
            let group = self.status();
            self.0.swarmkit_members.rcu(|foreign| {
                let mut foreign = BTreeSet::clone(foreign);
                // Raft IDs are never used again, so those of former members are dropped.
                let counts = |id| group.member(id).is_some() || group.leader == Some(id);
                foreign.retain(|id| *id != raft_id && counts(*id));
                foreign.extend(is_foreign.then_some(raft_id));
                foreign
            });
        }
    }

    /// Whether a member is known to be a SwarmKit manager.
    pub fn is_swarmkit(&self, raft_id: u64) -> bool {
        self.0.swarmkit_members.load().contains(&raft_id)
    }

    /// How long the current write of this member's log has taken so far.
    pub fn disk_wait(&self) -> Duration {
        Duration::from_millis(self.0.disk_wait_millis.load(Ordering::Relaxed))
    }

    /// Whether the current write of this member's log takes longer than a working disk needs.
    pub fn is_disk_stalled(&self) -> bool {
        self.disk_wait() >= DISK_STALL_TIMEOUT
    }

    /// Publishes how long the current write of the log has taken, for readers on other threads.
    pub(crate) fn set_disk_wait(&self, wait: Duration) {
        self.0.disk_wait_millis.store(wait.as_millis() as u64, Ordering::Relaxed);
    }

    /// Publishes the state that a test needs.
    #[cfg(any(test, feature = "testing"))]
    pub fn set_for_test(&self, raft_id: u64, leader: Option<u64>, members: Vec<GroupMember>) {
        let leads = leader == Some(raft_id);
        self.publish(GroupStatus {
            raft_id,
            leader,
            is_leader: leads,
            members,
            ..GroupStatus::default()
        });
    }

    /// Publishes the members without a raft actor.
    #[cfg(any(test, feature = "testing"))]
    pub fn name(&self, members: Vec<GroupMember>) {
        self.publish(GroupStatus { members, ..GroupStatus::clone(&self.status()) });
    }

    pub(crate) fn publish(&self, group: GroupStatus) {
        self.0.group.send_replace(Arc::new(group));
    }

    /// Clears the leader when an incarnation of the raft actor starts or ends. The next state is
    /// published even if nothing else has changed.
    pub(crate) fn clear_leader(&self) {
        let group = GroupStatus {
            leader: None,
            is_leader: false,
            revision: 0,
            ..GroupStatus::clone(&self.status())
        };
        self.publish(group);
    }
}

impl GroupStatus {
    /// Returns a member by its raft ID.
    pub fn member(&self, raft_id: u64) -> Option<&GroupMember> {
        self.members.iter().find(|member| member.raft_id == raft_id)
    }

    /// Classifies a message by its fields and by the node ID in the certificate of its sender.
    pub fn classify_message(
        &self,
        message: &raftpb::Message,
        node_id: Option<&str>,
    ) -> MessageAction {
        let kind = message.r#type();
        if self.raft_id != 0 && message.to != Some(self.raft_id) {
            // It is for a member that had this address before.
            return MessageAction::Ignore;
        }
        match self.member(message.from.unwrap_or_default()) {
            Some(member) if node_id.is_some_and(|node_id| node_id != member.node_id) => {
                MessageAction::Reject
            }
            // Only the leader proposes.
            Some(_) | None if kind == MessageType::MsgProp => MessageAction::Ignore,
            Some(_) | None => MessageAction::Process,
        }
    }

    /// Returns where the leader is.
    pub fn leader(&self) -> LeaderLocation<'_> {
        match self.leader {
            Some(leader) if leader == self.raft_id && self.is_leader => LeaderLocation::Local,
            Some(leader) if leader != self.raft_id => {
                self.member(leader).map_or(LeaderLocation::Unknown, LeaderLocation::Remote)
            }
            Some(_) | None => LeaderLocation::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_location_is_unknown_until_the_leader_can_answer() {
        let member = |raft_id| GroupMember {
            raft_id,
            node_id: format!("node{raft_id}"),
            address: format!("host{raft_id}:1"),
        };
        let members = vec![member(1), member(2)];
        for (leader, leads, expected) in [
            (None, false, LeaderLocation::Unknown),
            (Some(1), false, LeaderLocation::Unknown),
            (Some(1), true, LeaderLocation::Local),
            (Some(2), false, LeaderLocation::Remote(&members[1])),
            (Some(3), false, LeaderLocation::Unknown),
        ] {
            let members = members.clone();
            let group = GroupStatus {
                raft_id: 1,
                leader,
                is_leader: leads,
                members,
                ..GroupStatus::default()
            };
            assert_eq!(group.leader(), expected, "{leader:?} {leads}");
        }
    }

    #[test]
    fn message_in_the_name_of_another_node_is_rejected() {
        let member = GroupMember { raft_id: 2, node_id: "two".to_owned(), address: String::new() };
        let group = GroupStatus { raft_id: 1, members: vec![member], ..GroupStatus::default() };
        let kinds = (MessageType::MsgApp, MessageType::MsgVote, MessageType::MsgProp);
        let (append, vote, propose) = kinds;
        for (kind, to, from, node_id, expected) in [
            (append, 1, 2, Some("two"), MessageAction::Process),
            (append, 1, 2, None, MessageAction::Process),
            (append, 1, 2, Some("three"), MessageAction::Reject),
            (append, 3, 2, Some("two"), MessageAction::Ignore),
            (append, 1, 3, Some("three"), MessageAction::Process),
            (vote, 1, 2, Some("two"), MessageAction::Process),
            (propose, 1, 2, Some("two"), MessageAction::Ignore),
        ] {
            let message = raftpb::Message {
                r#type: Some(kind.into()),
                to: Some(to),
                from: Some(from),
                ..raftpb::Message::default()
            };
            assert_eq!(group.classify_message(&message, node_id), expected, "{kind:?} {to} {from}");
        }
    }

    #[test]
    fn swarmkit_managers_are_recorded_while_they_are_members_or_lead() {
        let member =
            |raft_id| GroupMember { raft_id, node_id: String::new(), address: String::new() };
        let raft_group = RaftGroup::default();
        raft_group.set_for_test(1, Some(9), vec![member(1), member(2)]);
        for raft_id in [2, 8, 9] {
            raft_group.set_swarmkit(raft_id, true);
        }
        assert_eq!([2, 8, 9].map(|id| raft_group.is_swarmkit(id)), [true, false, true]);
        raft_group.set_swarmkit(2, false);
        assert_eq!([2, 8, 9].map(|id| raft_group.is_swarmkit(id)), [false, false, true]);
    }

    #[test]
    fn cleared_leader_keeps_the_raft_id() {
        let raft_group = RaftGroup::default();
        raft_group.publish(GroupStatus {
            raft_id: 1,
            leader: Some(1),
            is_leader: true,
            ..GroupStatus::default()
        });
        raft_group.clear_leader();
        let group = raft_group.status();
        assert_eq!((group.leader, group.is_leader, group.raft_id), (None, false, 1));
    }
}
