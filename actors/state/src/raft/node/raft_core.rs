//! The state of a running member: raft-rs, and the parts that connect it to the other actors.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use protocol::raftpb;
use raft::{
    GetEntriesContext, ProgressState, RawNode, StateRole, Storage as _,
    eraftpb::{Entry, EntryType, Message, MessageType, Snapshot},
};

use super::{
    campaign::CampaignState,
    disk_stall::DiskWait,
    leadership::LocalLeadership,
    read_index::ReadIndexQueue,
    snapshot_policy::SavedSnapshot,
    store_events::{AppliedEntries, StoreEvents},
};
use crate::{
    log::{self, SnapshotMeta},
    raft::{
        Error, GroupStatus, LogPage, RaftGroup, Status,
        log_id::LogId,
        logic::{self, LocalLog, MembershipChange},
        membership::{Membership, queue::MembershipQueue},
        snapshot::receiver::{self, DecodedSnapshot, SnapshotReceiver},
        storage::{EntryStorage, RemovalEntry, pending_writes::PendingWrites},
    },
    store::{CommittedEntry, EntryPayload, ProposalRejected, Propose, RaftEvent},
};

/// The maximum size of a [`LogPage`].
const PAGE_BYTES: u64 = 1 << 20;

/// The state of a running member. Each part owns one subject.
pub(in crate::raft) struct RaftCore {
    pub(in crate::raft) node: RawNode<EntryStorage>,
    pub(in crate::raft) store_events: StoreEvents,
    pub(in crate::raft) leadership: LocalLeadership,
    pub(in crate::raft) membership_queue: MembershipQueue,
    pub(in crate::raft) saved_snapshot: SavedSnapshot,
    pub(in crate::raft) snapshot_receiver: SnapshotReceiver,
    pub(super) pending_writes: PendingWrites,
    pub(super) disk_wait: DiskWait,
    pub(super) campaign: CampaignState,
    pub(super) reads: ReadIndexQueue,
    /// Committed entries from the removal of this member on. They are withheld while the other
    /// voters may not know of the commit.
    withheld_entries: VecDeque<Entry>,
    /// The highest commit index that this incarnation has received from a leader.
    pub(super) leader_commit: u64,
    /// Whether this member was removed. raft-rs panics on any call after that.
    pub(super) is_removed: bool,
    /// Ticks since the last one that raft-rs has counted.
    skipped_ticks: u32,
}

impl RaftCore {
    /// `recovered` is the first event for the store.
    pub(super) fn new(node: RawNode<EntryStorage>, recovered: RaftEvent) -> Self {
        let store_events = StoreEvents::new(recovered);
        let mut leadership = LocalLeadership::default();
        // An earlier incarnation may have led.
        leadership.set_term(None);
        Self {
            pending_writes: PendingWrites::new(node.raft.raft_log.committed),
            node,
            saved_snapshot: SavedSnapshot::new(store_events.applied()),
            store_events,
            leadership,
            membership_queue: MembershipQueue::default(),
            snapshot_receiver: SnapshotReceiver::default(),
            disk_wait: DiskWait::default(),
            campaign: CampaignState::default(),
            reads: ReadIndexQueue::default(),
            withheld_entries: VecDeque::new(),
            leader_commit: 0,
            is_removed: false,
            skipped_ticks: 0,
        }
    }

    pub(super) fn voters(&self) -> &[u64] {
        self.node.store().members().get_voters()
    }

    /// Returns the raft ID of the leader, if this member knows one.
    pub(super) fn leader(&self) -> Option<u64> {
        Some(self.node.raft.leader_id).filter(|leader| *leader != raft::INVALID_ID)
    }

    /// Replaces the store with a snapshot of the leader.
    pub(super) fn install(&mut self, snapshot: &Snapshot) -> Result<(), Error> {
        let about = snapshot.get_metadata();
        let Some(decoded) = self.snapshot_receiver.take(about) else {
            return Err(Error::InvalidSnapshot("it was not decoded".to_owned()));
        };
        let DecodedSnapshot { view, membership: members, .. } = decoded;
        let (index, membership) = (about.get_index(), members.encode(about.get_conf_state()));
        let info = SnapshotMeta { index, term: about.get_term(), membership };
        let objects = Box::new(view.encode());
        self.pending_writes.add_snapshot(log::Snapshot { info, objects });
        self.node.mut_store().install(about, members);
        self.saved_snapshot.record(AppliedEntries { index, ..self.store_events.applied() });
        self.store_events.push(RaftEvent::Restore { view });
        Ok(())
    }

    /// Returns the last entry that the snapshot in a message covers, if raft-rs may install it.
    pub(super) fn needs_snapshot(&self, message: &raftpb::Message) -> Option<LogId> {
        let log = &self.node.raft.raft_log;
        let current = message.term.unwrap_or_default() >= self.node.raft.term;
        let ours = message.to == Some(self.node.raft.id);
        receiver::snapshot_log_id(message).filter(|place| {
            let known = place.index <= log.committed || log.match_term(place.index, place.term);
            ours && current && !known
        })
    }

    /// Passes a message of another member to raft-rs, unless raft-rs would panic on it.
    pub(in crate::raft) fn step(&mut self, mut message: raftpb::Message) {
        let from = message.from;
        // The data of a snapshot is already decoded, and raft-rs does not need it.
        receiver::take_data(&mut message);
        let raft = &self.node.raft;
        let ours = LocalLog { id: raft.id, last_index: raft.raft_log.last_index() };
        let committed = raft.raft_log.committed;
        let storage = self.node.store();
        let committed_term = |index| {
            let place = (index <= committed).then(|| storage.log_id(index)).flatten();
            place.map(|place| place.term)
        };
        let may_campaign = self.may_campaign();
        let checked = logic::from_wire(message)
            .and_then(|message| logic::validate(&message, &ours, committed_term).map(|()| message));

        match checked {
            // The disk of this member hangs.
            Ok(message) if self.only_listens() => self.step_without_response(message),
            Ok(message)
                if !may_campaign && message.get_msg_type() == MessageType::MsgTimeoutNow =>
            {
                tracing::debug!(
                    raft_id = from,
                    "cannot campaign before the log and snapshot are durable"
                );
            }
            Ok(mut message) => {
                let is_newcomer = storage.membership().get(ours.id).is_none();
                if message.get_msg_type() == MessageType::MsgSnapshot && is_newcomer {
                    self.snapshot_receiver.add_learner(message.mut_snapshot(), ours.id);
                }
                self.record_sender(&message);
                if let Err(error) = self.node.step(message) {
                    tracing::debug!(raft_id = from, %error, "raft does not take a message");
                }
            }
            Err(error) => tracing::warn!(raft_id = from, %error, "invalid raft message dropped"),
        }
    }

    /// Records that the sender of a message is reachable, which membership changes check. If the sender
    /// leads, also records its commit index: this member applies its own removal only once a leader is known
    /// to have committed it.
    fn record_sender(&mut self, message: &Message) {
        let kind = message.get_msg_type();
        let leads = matches!(
            kind,
            MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot
        );

        // A member that asks the leader for a pre-vote evidently misses the leader's heartbeats.
        // The link works in one direction only, so the member does not count as reachable.
        let is_one_way =
            self.node.raft.state == StateRole::Leader && kind == MessageType::MsgRequestPreVote;
        if !is_one_way {
            self.membership_queue.record_contact(message.get_from(), leads);
        }

        if leads {
            self.leader_commit = self.leader_commit.max(message.get_commit());
        }
    }

    /// Advances the clock of raft-rs. A follower campaigns after an election timeout without a leader.
    pub(super) fn tick(&mut self, group: &RaftGroup, tick: Duration) {
        self.membership_queue.tick();
        self.tick_sending();
        self.tick_disk(group, tick);

        // Vote requests and votes are sent only after the new term is on disk. The election timeout
        // pauses meanwhile, or a slow disk would let every election expire.
        let awaits_disk = || self.pending_writes.changes_term_or_vote() || group.is_disk_stalled();
        let is_election_paused = self.leader().is_none() && awaits_disk();
        if !self.may_campaign() || is_election_paused {
            return;
        }

        // Skipping ticks lengthens the election timeout of raft-rs. That is needed after elections without a
        // winner, and under a SwarmKit leader, which sends heartbeats only once a second.
        self.skipped_ticks += 1;
        let is_swarmkit = group.is_swarmkit(self.node.raft.leader_id);
        if self.skipped_ticks >= self.campaign.timeout_factor()
            && logic::is_tick_counted(self.skipped_ticks, tick, is_swarmkit)
        {
            self.skipped_ticks = 0;
            self.node.tick();
        }
    }

    /// Keeps the snapshot for members that are far behind, as long as one of them needs it.
    fn tick_sending(&mut self) {
        let raft = &self.node.raft;
        let leads = raft.state == StateRole::Leader;
        let on_its_way =
            raft.prs().iter().any(|(_, progress)| progress.state == ProgressState::Snapshot);
        let sending = &mut self.node.mut_store().snapshot_sender;
        if leads { sending.tick(on_its_way) } else { sending.clear() }
    }

    /// Reports the applied index to raft-rs. The store may have applied a snapshot that is not
    /// durable yet; that index must not be reported.
    pub(super) fn advance(&mut self) {
        let log = &self.node.raft.raft_log;
        let applied = self.store_events.applied().index.min(log.persisted);
        if applied > log.applied {
            self.node.advance_apply_to(applied);
        }
    }

    /// Queues committed entries for the store, up to this member's own removal.
    pub(super) fn queue_committed(&mut self, entries: Vec<Entry>) {
        self.withheld_entries.extend(entries);
        let mut committed = Vec::new();
        while !self.is_removed
            && let Some(entry) = self
                .withheld_entries
                .pop_front_if(|entry| !must_withhold(&self.node, self.leader_commit, entry))
        {
            if entry.get_entry_type() != EntryType::EntryNormal {
                self.apply_membership_change(&entry);
            }
            committed.push(to_committed(entry));
        }
        self.store_events.push_committed(committed);
    }

    /// Whether this member can campaign. raft-rs does not while a membership change is withheld.
    pub(super) fn is_electable(&self) -> bool {
        self.node.raft.promotable() && self.withheld_entries.is_empty()
    }

    /// Converts a message to the wire format. A member that is being removed learns of the commit
    /// only after it is durable here: otherwise a crash could make this member forget the removal,
    /// and need a vote that the other no longer gives.
    pub(super) fn prepare_outgoing(&self, mut message: Message) -> raftpb::Message {
        let leaving = self.node.store().removal().filter(|removal| {
            removal.member == message.get_to()
                && self.pending_writes.durable_commit() < removal.index
        });
        if let Some(removal) = leaving {
            message.set_commit(message.get_commit().min(removal.index - 1));
        }
        logic::to_wire(message)
    }

    /// Whether messages of a sender are ignored because it is not a known member. Only a voter that
    /// leads or follows another leader does so; this prevents a former manager that has kept its
    /// certificate from deposing a leader. Without a leader, this member may be behind: it may not
    /// know the new leader or a candidate that needs its vote. A learner does not notice the loss
    /// of its leader.
    pub(super) fn ignores_sender(&self, from: u64) -> bool {
        let follows_another = self.leader().is_some_and(|leader| leader != from);
        let is_unknown = self.node.store().membership().get(from).is_none();
        self.node.raft.promotable() && follows_another && is_unknown
    }

    /// Returns the members. While none of them leads, this includes those that entries at the end
    /// of the log add: the entries may be committed, and an added member may be the only one that can lead.
    fn visible_membership(&self) -> Membership {
        let storage = self.node.store();
        let mut named = storage.membership().clone();
        if named.get(self.node.raft.leader_id).is_none() {
            for change in storage.membership_changes_after(self.store_events.queued_index()) {
                if matches!(change, MembershipChange::AddLearner(_) | MembershipChange::AddVoter(_))
                {
                    named.apply(&change);
                }
            }
        }
        named
    }

    /// Whether the commit index must be made durable soon, because it covers the removal of a member.
    pub(super) fn must_persist_removal(&self) -> bool {
        let committed = self.node.raft.raft_log.committed;
        let durable = self.pending_writes.durable_commit();
        let removal = self.node.store().removal();
        removal.is_some_and(|removal| durable < removal.index && removal.index <= committed)
    }

    fn apply_membership_change(&mut self, entry: &Entry) {
        let (index, own) = (entry.get_index(), self.node.raft.id);
        let mut membership = self.node.store().membership().clone();
        let change =
            MembershipChange::decode(&entry.data).filter(|change| membership.apply(change));
        let Some(change) = change else {
            return tracing::warn!(index, "raft membership change ignored");
        };
        // The last voter cannot be removed, not even by itself.
        if change == MembershipChange::Remove(own) && !self.is_only_voter() {
            self.is_removed = true;
            return;
        }
        if let Some(change) = change.to_conf_change() {
            match self.node.apply_conf_change(&change) {
                Ok(members) => self.node.mut_store().set_members(members, index),
                Err(error) => {
                    return tracing::warn!(index, %error, "raft membership change ignored");
                }
            }
        }
        self.node.mut_store().set_membership(membership);
        self.membership_queue.record_applied(index);
    }

    pub(super) fn propose(&mut self, propose: Propose) -> Result<(), ProposalRejected> {
        let Propose { term, first_index, entries } = propose;
        let raft = &mut self.node.raft;
        let leads = raft.state == StateRole::Leader && raft.term == term;
        let next_index = raft.raft_log.last_index() + 1;
        if !leads || self.leadership.term() != Some(term) || first_index != next_index {
            return Err(ProposalRejected::NotLeading);
        }
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.set_from(raft.id);
        let entry = |payload| {
            let (entry_type, data) = match payload {
                EntryPayload::Request(data) => (EntryType::EntryNormal, data),
                EntryPayload::Members(change) => (EntryType::EntryConfChange, change),
            };
            Entry { entry_type, data, ..Entry::default() }
        };
        message.set_entries(entries.into_iter().map(entry).collect());
        // Too many entries are uncommitted, or leadership is being transferred. Both are temporary.
        raft.step(message).map_err(|_| ProposalRejected::Busy)
    }

    pub(super) fn committed_since(&self, from: u64) -> LogPage {
        let (storage, raft) = (self.node.store(), &self.node.raft);
        let begins = storage.compacted_index() + 1;
        let from = from.max(begins);
        // The storage also contains entries that are not durable yet.
        let to = raft.raft_log.committed.min(storage.last_index().unwrap_or_default()) + 1;
        if from >= to {
            return LogPage { first_index: begins, entries: Vec::new() };
        }
        let entries = storage.entries(from, to, PAGE_BYTES, GetEntriesContext::empty(false));
        let entries = entries.unwrap_or_default().into_iter().map(to_committed).collect();
        LogPage { first_index: begins, entries }
    }

    /// Publishes the leader and the members, if they have changed.
    pub(super) fn publish(&self, group: &RaftGroup) {
        let (raft, storage, known) = (&self.node.raft, self.node.store(), group.status());
        let (raft_id, term, revision) = (raft.id, raft.term, storage.revision());
        let (leader, is_leader) = (self.leader(), self.leadership.term().is_some());
        let before = (known.raft_id, known.term, known.leader, known.is_leader, known.revision);
        let is_same = before == (raft_id, term, leader, is_leader, revision);
        if is_same && storage.membership().get(raft.leader_id).is_some() {
            return;
        }
        // While no member leads, the end of the log counts, which changes without a new revision.
        let members = self.visible_membership().members();
        if !is_same || known.members != members {
            group.publish(GroupStatus { raft_id, term, leader, is_leader, members, revision });
        }
    }

    /// Returns the status of this member. Others are reachable if they sent a message within
    /// `heard_within` ticks.
    pub(super) fn status(&self, heard_within: u64) -> Status {
        let (raft, storage) = (&self.node.raft, self.node.store());
        Status {
            raft_id: raft.id,
            term: raft.term,
            leader: self.leader(),
            committed: raft.raft_log.committed,
            applied: self.store_events.applied().index,
            last: raft.raft_log.last_index(),
            voters: self.voters().to_vec(),
            learners: storage.members().get_learners().to_vec(),
            membership_index: storage.members_since(),
            removed: storage.membership().removed().collect(),
            members: storage.membership().members(),
            reachable: self.membership_queue.reachable(heard_within).collect(),
        }
    }
}

/// Whether an entry removes this voter, and the others may not know of the commit. They would wait
/// for the vote of a member that has stopped.
fn must_withhold(node: &RawNode<EntryStorage>, leader_commit: u64, entry: &Entry) -> bool {
    let raft = &node.raft;
    let ends = RemovalEntry::of(entry).is_some_and(|removal| removal.member == raft.id);
    let voters = node.store().members().get_voters();
    if !ends || !voters.contains(&raft.id) || voters.len() == 1 {
        return false;
    }
    // It may have committed the entry itself, before it lost leadership or restarted.
    if raft.state != StateRole::Leader {
        return leader_commit < entry.get_index();
    }
    let others = voters.iter().filter(|voter| **voter != raft.id);
    let knows = |voter: &&u64| {
        let progress = raft.prs().get(**voter);
        progress.is_some_and(|progress| progress.committed_index >= entry.get_index())
    };
    others.clone().filter(knows).count() <= others.count() / 2
}

/// Converts an entry for the store, which does not need the content of membership changes.
fn to_committed(entry: Entry) -> CommittedEntry {
    CommittedEntry {
        index: entry.get_index(),
        term: entry.get_term(),
        data: match entry.get_entry_type() {
            EntryType::EntryNormal => entry.data,
            EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => Bytes::new(),
        },
    }
}
