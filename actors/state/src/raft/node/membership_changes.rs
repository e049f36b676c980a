//! Processes membership requests, one at a time. `logic` decides on a request when it reaches the
//! head of the queue, and the store assigns the index of its entry.

use actix::{ActorFutureExt, AsyncContext, Context, Handler, ResponseFuture, WrapFuture};
use protocol::raftpb::{self, MessageType};
use raft::StateRole;
use tokio::sync::oneshot;

use crate::{
    raft::{
        AddMember, MemberAdded, MemberRemoval, MembershipError, RaftNode, RemoveMember,
        TransferLeadership,
        logic::{self, GroupProgress, MembershipChange, RemovalStep},
        membership::{
            logged_member,
            queue::{ChangeReply, MembershipRequest},
        },
        node::raft_core::RaftCore,
    },
    store::{NotAllowed, NotWritten, ProposeMembershipChange, TransactError, View},
};

/// The next step for a request.
enum ChangeStep {
    /// The request is answered: no change is needed, or none is possible.
    Answered,
    /// Propose a change and reply when it is applied.
    Propose { change: MembershipChange, reply: ChangeReply<()> },
    /// Transfer leadership to another member.
    BeginTransfer { to: u64, reply: ChangeReply<u64> },
}

fn answered<T>(reply: ChangeReply<T>, result: Result<T, MembershipError>) -> ChangeStep {
    reply(result);
    ChangeStep::Answered
}

impl RaftNode {
    /// Starts the next membership change, unless one is in progress.
    pub(in crate::raft) fn process_requests(&mut self, ctx: &mut Context<Self>) {
        let (seed, range) = (self.config.seed, self.config.election_ticks.clone());
        let Some(running) = self.core() else { return };
        let raft = &running.node.raft;
        let leads = raft.state == StateRole::Leader;
        running.membership_queue.resolve_transfer(leads, raft.leader_id, raft.lead_transferee);
        let Some(term) = running.leadership.term() else {
            return running.membership_queue.fail_all();
        };
        // While a change is pending, raft-rs would accept another one and discard its content.
        // Only the last removal is tracked, so its commit must be durable before the next one.
        while !running.node.raft.has_pending_conf() && !running.must_persist_removal() {
            let group = running.progress(range.start as u64);
            let turn = match running.membership_queue.pop() {
                Some(request) => running.next_step(request, &group, seed),
                None => match running.promotion_entry(&group) {
                    Some(change) => ChangeStep::Propose { change, reply: Box::new(|_| ()) },
                    None => return,
                },
            };
            match turn {
                ChangeStep::Answered => {}
                ChangeStep::Propose { change, reply } => {
                    return self.propose_change(ctx, term, change, reply);
                }
                ChangeStep::BeginTransfer { to, reply } => {
                    running.node.transfer_leader(to);
                    running.membership_queue.begin_transfer(to, 2 * range.end as u64, reply);
                    return;
                }
            }
        }
    }

    /// Proposes a change through the store, which assigns its index. Replies when it is applied.
    fn propose_change(
        &mut self,
        ctx: &mut Context<Self>,
        term: u64,
        change: MembershipChange,
        reply: ChangeReply<()>,
    ) {
        let asked = self.dependencies.store.send(ProposeMembershipChange {
            term,
            change: change.encode(),
            is_allowed: Box::new(move |tx: &View| change.is_allowed(tx)),
        });
        let Some(running) = self.core() else { return };
        running.membership_queue.proposing = true;
        ctx.spawn(asked.into_actor(self).map(move |outcome, peer, ctx| {
            let running = peer.core();
            let applied = |index| {
                running.as_ref().is_some_and(|running| running.membership_queue.has_applied(index))
            };
            reply(match outcome {
                Ok(Ok(index)) if applied(index) => Ok(()),
                Ok(Ok(_)) => Err(MembershipError::Refused),
                Ok(Err(TransactError::NotWritten(NotWritten::NotLeader))) => {
                    Err(MembershipError::NotLeader)
                }
                Ok(Err(TransactError::NotWritten(
                    NotWritten::Busy | NotWritten::DependencyFailed,
                ))) => Err(MembershipError::Busy),
                Ok(Err(TransactError::OutcomeUnknown)) | Err(_) => {
                    Err(MembershipError::OutcomeUnknown)
                }
                Ok(Err(TransactError::Aborted(NotAllowed) | TransactError::TooLarge { .. })) => {
                    Err(MembershipError::Refused)
                }
            });
            if let Some(running) = peer.core() {
                running.membership_queue.proposing = false;
            }
            peer.process_ready(ctx);
        }));
    }

    /// Sends a message to every known member if this one cannot campaign and has had no leader for
    /// an election timeout. A voter that knows of its removal answers `MemberRemoved`.
    pub(in crate::raft) fn probe_members(&mut self) {
        let (transport, timeout) =
            (self.dependencies.transport.clone(), self.config.election_ticks.end);
        let Some(running) = self.core() else { return };
        let raft = &running.node.raft;
        if running.is_electable() || !running.membership_queue.leader_timed_out(timeout as u64) {
            return;
        }
        let (from, term) = (raft.id, raft.term);
        for to in running.node.store().membership().ids().filter(|to| *to != from) {
            // Of all message types, this one has the least effect on the receiver.
            transport.send(raftpb::Message {
                r#type: Some(MessageType::MsgHeartbeatResp.into()),
                to: Some(to),
                from: Some(from),
                term: Some(term),
                ..Default::default()
            });
        }
    }

    fn request<T: Send + 'static>(
        &mut self,
        ctx: &mut Context<Self>,
        request: impl FnOnce(ChangeReply<T>) -> MembershipRequest,
    ) -> ResponseFuture<Result<T, MembershipError>> {
        let (answer, answered) = oneshot::channel();
        let reply: ChangeReply<T> = Box::new(move |outcome| drop(answer.send(outcome)));
        match self.core().filter(|running| running.leadership.term().is_some()) {
            Some(running) => running.membership_queue.push(request(reply)),
            None => reply(Err(MembershipError::NotLeader)),
        }
        self.process_ready(ctx);
        // A failed incarnation drops waiting requests and the knowledge whether they were proposed.
        Box::pin(async { answered.await.unwrap_or(Err(MembershipError::OutcomeUnknown)) })
    }
}

impl RaftCore {
    /// Returns the state of the group as this leader knows it.
    pub(super) fn progress(&self, heard_within: u64) -> GroupProgress {
        let (raft, members) = (&self.node.raft, self.node.store().members());
        let matched = raft.prs().iter().map(|(member, progress)| (*member, progress.matched));
        GroupProgress {
            own: raft.id,
            voters: members.get_voters().iter().copied().collect(),
            learners: members.get_learners().iter().copied().collect(),
            reachable: self.membership_queue.reachable(heard_within).collect(),
            matched: matched.collect(),
            declined: self.membership_queue.failed_transfers().clone(),
            last: raft.raft_log.last_index(),
        }
    }

    fn next_step(
        &mut self,
        request: MembershipRequest,
        group: &GroupProgress,
        seed: u64,
    ) -> ChangeStep {
        match request {
            MembershipRequest::Join { join, reply } => self.join(join, reply, group.last, seed),
            MembershipRequest::Remove { raft_id, reply } => match group.remove(raft_id) {
                Ok(RemovalStep::Propose) => ChangeStep::Propose {
                    change: MembershipChange::Remove(raft_id),
                    reply: Box::new(|outcome| reply(outcome.map(|()| MemberRemoval::Removed))),
                },
                Ok(RemovalStep::TransferFirst(to)) => ChangeStep::BeginTransfer {
                    to,
                    reply: Box::new(|outcome| {
                        reply(outcome.map(|to| MemberRemoval::LeadershipTransferred { to }))
                    }),
                },
                Err(error) => answered(reply, Err(error)),
            },
            MembershipRequest::Transfer { to, reply } => match to.or(group.successor()) {
                Some(to) if to == group.own => answered(reply, Ok(to)),
                Some(to) if group.voters.contains(&to) => ChangeStep::BeginTransfer { to, reply },
                Some(_) => answered(reply, Err(MembershipError::UnknownMember)),
                None => answered(reply, Err(MembershipError::TransferFailed)),
            },
        }
    }

    fn join(
        &self,
        join: AddMember,
        reply: ChangeReply<MemberAdded>,
        last: u64,
        seed: u64,
    ) -> ChangeStep {
        let membership = self.node.store().membership();
        let AddMember { node_id, address, as_learner: learns } = join;
        let known = membership.by_node(&node_id);
        let taken = |id| membership.get(id).is_some() || membership.is_removed(id);
        let raft_id = match known {
            Some(member) => member.raft_id,
            None => logic::new_member_id(seed, last, taken),
        };
        if known.is_some_and(|member| member.addr == address) {
            return answered(reply, Ok(MemberAdded { raft_id, members: membership.members() }));
        }
        let member = logged_member(raft_id, node_id, address);
        let change = match known {
            Some(_) => MembershipChange::UpdateAddress(member),
            None if learns => MembershipChange::AddLearner(member),
            None => MembershipChange::AddVoter(member),
        };
        let mut then = membership.clone();
        // Only one change is in progress at a time, so its result is known in advance.
        then.apply(&change);
        let joined = MemberAdded { raft_id, members: then.members() };
        let reply = Box::new(|outcome: Result<_, _>| reply(outcome.map(|()| joined)));
        ChangeStep::Propose { change, reply }
    }

    /// Returns the change that promotes a learner that has caught up. Every leader checks this, so
    /// a promotion does not depend on the leader that started it.
    fn promotion_entry(&mut self, group: &GroupProgress) -> Option<MembershipChange> {
        let learner =
            self.membership_queue.should_check_learners().then(|| group.promotable())??;
        let member = self.node.store().membership().get(learner)?;
        Some(MembershipChange::AddVoter(member.clone()))
    }
}

impl Handler<AddMember> for RaftNode {
    type Result = ResponseFuture<Result<MemberAdded, MembershipError>>;

    fn handle(&mut self, join: AddMember, ctx: &mut Context<Self>) -> Self::Result {
        self.request(ctx, |reply| MembershipRequest::Join { join, reply })
    }
}

impl Handler<RemoveMember> for RaftNode {
    type Result = ResponseFuture<Result<MemberRemoval, MembershipError>>;

    fn handle(&mut self, remove: RemoveMember, ctx: &mut Context<Self>) -> Self::Result {
        self.request(ctx, |reply| MembershipRequest::Remove { raft_id: remove.raft_id, reply })
    }
}

impl Handler<TransferLeadership> for RaftNode {
    type Result = ResponseFuture<Result<u64, MembershipError>>;

    fn handle(&mut self, transfer: TransferLeadership, ctx: &mut Context<Self>) -> Self::Result {
        self.request(ctx, |reply| MembershipRequest::Transfer { to: transfer.to, reply })
    }
}
