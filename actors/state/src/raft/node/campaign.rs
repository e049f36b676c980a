//! When a member can campaign. A sole voter does not wait for an election timeout, and neither does a member whose
//! leader's machine refuses connections. Elections without a winner lengthen the timeout.

use std::mem;

use actix::{AsyncContext, Context};
use raft::StateRole;

use crate::raft::{RaftNode, logic, node::raft_core::RaftCore};

/// The number of members whose campaigns can start within a tick. They start one after the other,
/// to avoid split votes.
const CAMPAIGNS_PER_TICK: u32 = 4;

/// The longest election timeout, as a multiple of the configured one.
const TIMEOUT_FACTOR_MAX: u32 = 8;

/// What a member remembers for its campaigns.
#[derive(Default)]
pub(super) struct CampaignState {
    /// Whether this member has campaigned as the only voter, which it does once.
    has_campaigned_alone: bool,
    /// The term and raft ID of the last known leader.
    last_leader: Option<(u64, u64)>,
    /// Whether a campaign to replace that leader is scheduled.
    is_scheduled: bool,
    /// The latest term that this member has seen.
    term: Option<u64>,
    /// How many terms have begun since this member last knew a leader.
    elections: u32,
}

impl CampaignState {
    /// Returns the factor for the election timeout, which grows with each election without a
    /// winner: voters sync their disks before they answer, so slow disks need a longer timeout. A
    /// partition does not raise the factor, because an election counts only after a majority has
    /// granted a pre-vote.
    pub(super) fn timeout_factor(&self) -> u32 {
        self.elections.clamp(1, TIMEOUT_FACTOR_MAX)
    }
}

impl RaftNode {
    /// Starts a campaign if this member is the only voter and has applied all entries that it knows
    /// to be committed.
    pub(super) fn elect_only_voter(&mut self) {
        let Some(running) = self.core() else { return };
        let raft = &running.node.raft;
        let is_follower = raft.state == StateRole::Follower;
        let has_applied_all = running.store_events.applied().index == raft.raft_log.committed;
        if running.is_only_voter()
            && is_follower
            && has_applied_all
            && running.may_campaign()
            && !mem::replace(&mut running.campaign.has_campaigned_alone, true)
        {
            running.start_campaign();
        }
    }

    /// Handles a refused connection to a member. If it is the leader that this member follows, a
    /// campaign is scheduled.
    pub(super) fn on_connection_refused(&mut self, ctx: &mut Context<Self>, member: u64) {
        let turn = self.config.tick / CAMPAIGNS_PER_TICK;
        let Some(running) = self.core().filter(|running| running.can_succeed(member)) else {
            return;
        };
        // This ends the leader's lease: other members can now get this member's vote. raft-rs
        // follows the leader again when it sends a message.
        running.node.raft.leader_id = raft::INVALID_ID;
        let (own, term) = (running.node.raft.id, running.node.raft.term);
        let place = logic::campaign_order(own, member, running.voters());
        let Some(place) = place.filter(|_| !mem::replace(&mut running.campaign.is_scheduled, true))
        else {
            return;
        };
        if place == 0 {
            return self.replace_leader(member, term);
        }
        ctx.run_later(turn * place, move |peer, ctx| {
            peer.replace_leader(member, term);
            peer.process_ready(ctx);
        });
    }

    /// Starts a campaign, unless the leader has sent a message or the term has changed since.
    fn replace_leader(&mut self, leader: u64, term: u64) {
        let Some(running) = self.core() else { return };
        running.campaign.is_scheduled = false;
        let is_same_term = running.node.raft.term == term;
        if is_same_term && running.can_succeed(leader) && running.leader().is_none() {
            running.start_campaign();
        }
    }
}

impl RaftCore {
    fn start_campaign(&mut self) {
        if let Err(error) = self.node.campaign() {
            tracing::warn!(%error, "raft campaign failed");
        }
    }

    /// Whether a campaign is safe. raft-rs panics when a member campaigns before it has installed a
    /// snapshot, and when the only voter, which wins at once, does so before its log is durable.
    pub(super) fn may_campaign(&self) -> bool {
        let (raft, storage) = (&self.node.raft, self.node.store());
        let log = &raft.raft_log;
        let is_durable = self.pending_writes.is_empty() && log.persisted == log.last_index();
        let wins_at_once = raft.state != StateRole::Leader && self.is_only_voter();
        log.applied >= storage.compacted_index() && (is_durable || !wins_at_once)
    }

    /// Whether this member is the only voter.
    pub(super) fn is_only_voter(&self) -> bool {
        self.voters() == [self.node.raft.id]
    }

    /// Whether this member could replace a leader that it has followed in this term.
    fn can_succeed(&self, leader: u64) -> bool {
        let raft = &self.node.raft;
        let can_campaign = raft.promotable() && self.may_campaign();
        let waits = match raft.state {
            // No vote was requested yet; a pre-vote does not start a new term.
            StateRole::Follower | StateRole::PreCandidate => true,
            // A candidate in a new term is not interrupted: disks may be slow.
            StateRole::Candidate | StateRole::Leader => false,
        };
        can_campaign && waits && self.campaign.last_leader == Some((raft.term, leader))
    }

    /// Remembers the current leader, which is still needed after raft-rs has forgotten it. Also
    /// counts the terms that have begun since a leader was last known; they lengthen the election
    /// timeout.
    pub(super) fn record_leader(&mut self) {
        let term = self.node.raft.term;
        let previous_term = self.campaign.term.replace(term);
        if previous_term.is_some_and(|previous| previous != term) {
            self.campaign.elections += 1;
        }

        if let Some(leader) = self.leader() {
            self.campaign.elections = 0;
            self.campaign.last_leader = Some((term, leader));
        }
    }
}
