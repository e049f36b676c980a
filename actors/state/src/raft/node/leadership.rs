//! Whether this member leads. First the store is informed of a change, then the other actors.

use std::collections::VecDeque;

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use raft::StateRole;

use crate::{
    raft::{LeadershipChanged, RaftNode, node::raft_core::RaftCore},
    store::RaftEvent,
};

/// The leadership of this member.
#[derive(Default)]
pub(in crate::raft) struct LocalLeadership {
    term: Option<u64>,
    /// Changes that are not announced yet, in order.
    changes: VecDeque<LeadershipChanged>,
    /// Whether the first of them is being announced.
    is_announcing: bool,
}

impl LocalLeadership {
    /// Returns the term of the last `BecomeLeader` event; `None` if this member does not lead.
    pub(in crate::raft) fn term(&self) -> Option<u64> {
        self.term
    }

    /// Sets the term and queues the announcement.
    pub(super) fn set_term(&mut self, term: Option<u64>) {
        self.term = term;
        self.changes.push_back(LeadershipChanged { term });
    }
}

impl RaftCore {
    /// Queues the events for a change of leadership. This member leads once all entries of its log
    /// are queued for the store.
    pub(super) fn track_leadership(&mut self) {
        let raft = &self.node.raft;
        let leads = (raft.state == StateRole::Leader).then_some(raft.term);
        let last = raft.raft_log.last_index();
        if self.leadership.term.is_some() && self.leadership.term != leads {
            self.leadership.set_term(None);
            self.store_events.push(RaftEvent::BecomeFollower);
            self.reads.fail_all();
            self.membership_queue.fail_all();
        }
        if let (None, Some(term)) = (self.leadership.term, leads)
            && self.store_events.queued_index() == last
        {
            self.leadership.set_term(Some(term));
            self.store_events.push(RaftEvent::BecomeLeader { term, next_index: last + 1 });
        }
    }
}

impl RaftNode {
    /// Announces the next change of leadership, once the store has been informed.
    pub(super) fn publish_leadership(&mut self, ctx: &mut Context<Self>) {
        let recipient = self.dependencies.leadership.clone();
        let Some(running) = self.core() else { return };
        if running.leadership.is_announcing || !running.store_events.is_empty() {
            return;
        }
        let Some(change) = running.leadership.changes.front().copied() else { return };
        running.leadership.is_announcing = true;
        ctx.spawn(recipient.send(change).into_actor(self).map(|result, peer, ctx| {
            let Some(running) = peer.core() else { return };
            running.leadership.is_announcing = false;
            // If the recipient failed while it handled the change, the next tick sends it again.
            if result.is_ok() {
                running.leadership.changes.pop_front();
                peer.publish_leadership(ctx);
            }
        }));
    }
}
