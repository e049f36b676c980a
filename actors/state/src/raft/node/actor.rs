//! The raft actor: passes one input after the other to raft-rs and handles the result.

use std::{cell::Cell, rc::Rc};

use actix::{
    Actor, ActorFutureExt, AsyncContext, Context, Handler, MessageResult, Response, ResponseFuture,
    WrapFuture,
};
use actors_runtime::{
    supervised,
    supervision::{Address, Incarnation, Recipient, fail},
};
use raft::{Ready, SnapshotStatus, eraftpb::MessageType};
use tokio::sync::oneshot;

use crate::{
    log::{Append, InstallSnapshot},
    raft::{
        Config, DeliveryReport, DeliveryStatus, Error, GetStatus, LeadershipChanged, MemberRemoved,
        NotLeader, ProcessMessage, RaftDependencies, RaftStopped, ReadCommitted, ReadIndex, Status,
        logic,
        node::{
            raft_core::RaftCore,
            start::{InitialState, StartError, recover, request},
        },
        storage::pending_writes::{HeldMessages, WriteBatch},
    },
    store::{ProposalRejected, Propose, RaftEvent, RaftEvents},
};

/// One member of the raft group.
pub struct RaftNode {
    pub(in crate::raft) config: Config,
    pub(in crate::raft) dependencies: RaftDependencies,
    /// The number of this incarnation. The store ignores events of earlier ones.
    pub(super) epoch: u64,
    proposals: Recipient<Propose>,
    stage: NodeStage,
    /// Whether an incarnation has read the log. A new cluster is forced only before that, so that
    /// members that join afterwards are kept.
    has_started: Rc<Cell<bool>>,
}

/// The state of an incarnation.
enum NodeStage {
    /// The log is being read.
    Recovering,
    /// Raft is running.
    Active(Box<RaftCore>),
    /// Raft has stopped permanently, and the process is told to exit.
    Stopped,
}

impl RaftNode {
    /// Returns the function that creates each incarnation of the actor.
    pub fn factory(
        config: Config,
        links: RaftDependencies,
    ) -> impl FnMut(Incarnation, &Address<Self>) -> Self {
        let has_started = Rc::<Cell<bool>>::default();
        move |incarnation, own| Self {
            config: config.clone(),
            dependencies: links.clone(),
            epoch: incarnation.0,
            proposals: own.recipient(),
            stage: NodeStage::Recovering,
            has_started: has_started.clone(),
        }
    }

    pub(in crate::raft) fn core(&mut self) -> Option<&mut RaftCore> {
        match &mut self.stage {
            NodeStage::Active(running) => Some(running),
            NodeStage::Recovering | NodeStage::Stopped => None,
        }
    }

    fn start(&mut self, ctx: &mut Context<Self>, beginning: Result<InitialState, StartError>) {
        let InitialState { node, view } = match beginning {
            Ok(beginning) => beginning,
            Err(failure) => return self.handle_failure(ctx, failure),
        };
        self.has_started.set(true);
        self.dependencies.group.clear_leader();
        let recovered = RaftEvent::Recovered { view, proposals: self.proposals.clone() };
        let mut core = RaftCore::new(node, recovered);
        if self.config.force_new_cluster {
            // The others are lost: none needs the vote of a removed member, or tells it to stop.
            core.leader_commit = core.node.raft.raft_log.committed;
        }
        self.stage = NodeStage::Active(Box::new(core));
        self.schedule_tick(ctx);
        self.process_ready(ctx);
    }

    /// Schedules the next tick. Missed ticks are not repeated: a suspended process could not
    /// receive the messages of its leader.
    fn schedule_tick(&self, ctx: &mut Context<Self>) {
        ctx.run_later(self.config.tick, |peer, ctx| {
            peer.schedule_tick(ctx);
            if let NodeStage::Active(running) = &mut peer.stage {
                running.tick(&peer.dependencies.group, peer.config.tick);
            }
            peer.probe_members();
            peer.process_ready(ctx);
        });
    }

    /// Stops raft permanently. If only the log has restarted, this incarnation fails instead, and
    /// the next one recovers.
    pub(in crate::raft) fn handle_failure(&mut self, ctx: &mut Context<Self>, failure: StartError) {
        let error = match failure {
            StartError::LogRestarting => fail(&"the log died"),
            StartError::Ended(error) => error,
        };
        self.stop(ctx, error, Vec::new());
    }

    /// Stops raft permanently. The store still gets the remaining `events`.
    fn stop(&mut self, ctx: &mut Context<Self>, error: Error, mut events: Vec<RaftEvent>) {
        // Dropping the reads and informing the store answers all waiting callers.
        self.stage = NodeStage::Stopped;
        self.dependencies.group.clear_leader();
        events.push(RaftEvent::BecomeFollower);
        let (epoch, ended) = (self.epoch, self.dependencies.ended.clone());
        let informed = self.dependencies.store.send(RaftEvents { epoch, events });
        let leadership = self.dependencies.leadership.clone();
        let announced = async move {
            informed.await.ok();
            // Sent until it is handled, because no later tick repeats it.
            leadership.send_until_handled(LeadershipChanged { term: None }).await.ok();
            ended.send_until_handled(RaftStopped { error }).await.ok();
        };
        ctx.spawn(announced.into_actor(self));
    }

    /// Processes everything that raft-rs has ready after an input.
    pub(in crate::raft) fn process_ready(&mut self, ctx: &mut Context<Self>) {
        loop {
            self.elect_only_voter();
            let Some(running) = self.core() else { return };
            running.queue_committed(Vec::new());
            if running.is_removed {
                let events = running.store_events.take_waiting();
                return self.stop(ctx, MemberRemoved.into(), events);
            }
            if let Some(round) = running.reads.start_round() {
                running.node.read_index(round);
            }
            if !running.node.has_ready() {
                break;
            }
            let ready = running.node.ready();
            if let Err(error) = self.handle_ready(ready) {
                return self.handle_failure(ctx, StartError::Ended(error));
            }
            self.persist(ctx);
        }
        let Self { config, stage: NodeStage::Active(running), .. } = self else { return };
        let raft = &mut running.node.raft;
        let ticks = logic::election_ticks(config.seed, raft.id, raft.term, &config.election_ticks);
        raft.set_randomized_election_timeout(ticks);
        running.record_leader();
        running.track_leadership();
        running.publish(&self.dependencies.group);
        running.reads.release_applied(running.store_events.applied().index);
        self.send_to_store(ctx);
        self.publish_leadership(ctx);
        self.process_requests(ctx);
        self.start_sending(ctx);
    }

    /// Processes one `Ready` of raft-rs. Data for the disk is only added to the pending writes.
    fn handle_ready(&mut self, mut ready: Ready) -> Result<(), Error> {
        let Self { dependencies: links, stage: NodeStage::Active(running), .. } = self else {
            return Ok(());
        };
        for message in ready.take_messages() {
            links.transport.send(running.prepare_outgoing(message));
        }
        for state in ready.take_read_states() {
            running.reads.confirm(&state);
        }
        if !ready.snapshot().is_empty() {
            running.install(ready.snapshot())?;
        }
        let storage = running.node.mut_store();
        storage.append(ready.entries());
        running.pending_writes.add_entries(ready.entries().iter().map(logic::to_entry));
        let elects = ready.hs().is_some_and(|state| storage.changes_term_or_vote(state));
        if let Some(state) = ready.hs() {
            storage.set_hard_state(state.clone());
            running.pending_writes.set_hard_state(logic::to_hard_state(state));
        }
        let mut messages = ready.take_persisted_messages();
        if injected_bug!(SentBeforeSaved) {
            messages.drain(..).for_each(|message| links.transport.send(logic::to_wire(message)));
        }
        if !elects && !running.pending_writes.changes_term_or_vote() {
            // Heartbeat responses acknowledge nothing that must be durable, and the leader must not
            // wait for them.
            for message in messages.extract_if(.., |message| {
                message.get_msg_type() == MessageType::MsgHeartbeatResponse
            }) {
                links.transport.send(running.prepare_outgoing(message));
            }
        }
        running.queue_committed(ready.take_committed_entries());
        let number = ready.number();
        running.node.advance_append_async(ready);
        running.pending_writes.hold(HeldMessages { number, elects, messages });
        if running.must_persist_removal() {
            running.pending_writes.require_commit_write();
        }
        Ok(())
    }

    /// Writes pending data to the log, one write at a time.
    fn persist(&mut self, ctx: &mut Context<Self>) {
        loop {
            let Some(batch) = self.core().and_then(|running| running.pending_writes.begin()) else {
                return;
            };
            if !batch.is_empty() {
                return self.write(ctx, batch);
            }
            self.on_persisted();
        }
    }

    fn write(&mut self, ctx: &mut Context<Self>, batch: WriteBatch) {
        let log = self.dependencies.log.clone();
        let written = async move {
            let WriteBatch { snapshot, entries, hard_state } = batch;
            if let Some(snapshot) = snapshot {
                let _: () = request(&log, InstallSnapshot(snapshot)).await?;
            }
            request(&log, Append { entries, hard_state }).await
        };
        ctx.spawn(written.into_actor(self).map(|written: Result<(), StartError>, peer, ctx| {
            match written {
                Ok(()) => {
                    peer.on_persisted();
                    peer.persist(ctx);
                    peer.process_ready(ctx);
                }
                Err(failure) => peer.handle_failure(ctx, failure),
            }
        }));
    }

    /// Handles the completion of a write: informs raft-rs and sends the messages that waited for it.
    fn on_persisted(&mut self) {
        let Self { dependencies: links, stage: NodeStage::Active(running), .. } = self else {
            return;
        };
        let Some((number, messages)) = running.pending_writes.complete_write() else { return };
        running.disk_wait = Default::default();
        running.node.on_persist_ready(number);
        running.advance();
        for message in messages {
            links.transport.send(running.prepare_outgoing(message));
        }
    }
}

impl Actor for RaftNode {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let (mut config, links) = (self.config.clone(), self.dependencies.clone());
        config.force_new_cluster &= !self.has_started.get();
        let recovered = async move { recover(&config, &links).await };
        ctx.wait(recovered.into_actor(self).map(|beginning, peer, ctx| peer.start(ctx, beginning)));
    }
}

supervised!(RaftNode, mailbox = 1024);

impl Handler<Propose> for RaftNode {
    type Result = Result<(), ProposalRejected>;

    fn handle(&mut self, propose: Propose, ctx: &mut Context<Self>) -> Self::Result {
        let running = self.core().ok_or(ProposalRejected::NotLeading)?;
        running.propose(propose)?;
        self.process_ready(ctx);
        Ok(())
    }
}

impl Handler<ProcessMessage> for RaftNode {
    type Result = Response<Result<(), MemberRemoved>>;

    fn handle(&mut self, message: ProcessMessage, ctx: &mut Context<Self>) -> Self::Result {
        let ProcessMessage(message) = message;
        let Some(running) = self.core() else { return Response::reply(Ok(())) };
        if running.node.store().membership().is_removed(message.from()) {
            // Its vote may still be needed while a crash could make this member forget the removal.
            // A learner may be the only member that knows of the removal, and cannot campaign.
            let needed = running.must_persist_removal() || !running.node.raft.promotable();
            return Response::reply(if needed { Ok(()) } else { Err(MemberRemoved) });
        }
        if running.ignores_sender(message.from()) {
            return Response::reply(Ok(()));
        }
        if let Some(place) = running.needs_snapshot(&message) {
            return self.read_snapshot(ctx, message, place);
        }
        running.step(message);
        // raft-rs batches only the appends between two calls of `process_ready`.
        if !injected_bug!(BatchAppend) {
            self.process_ready(ctx);
        }
        Response::reply(Ok(()))
    }
}

impl Handler<DeliveryReport> for RaftNode {
    type Result = ();

    fn handle(&mut self, DeliveryReport { to, delivery }: DeliveryReport, ctx: &mut Context<Self>) {
        if let Some(running) = self.core() {
            match delivery {
                DeliveryStatus::Unreachable => running.node.report_unreachable(to),
                DeliveryStatus::SnapshotDelivered => {
                    running.node.report_snapshot(to, SnapshotStatus::Finish);
                }
                DeliveryStatus::SnapshotFailed => {
                    running.node.report_snapshot(to, SnapshotStatus::Failure);
                }
                DeliveryStatus::MemberRemoved => {
                    return self.stop(ctx, MemberRemoved.into(), Vec::new());
                }
                DeliveryStatus::ConnectionRefused => {
                    running.node.report_unreachable(to);
                    self.on_connection_refused(ctx, to);
                }
            }
        }
        self.process_ready(ctx);
    }
}

impl Handler<ReadIndex> for RaftNode {
    type Result = ResponseFuture<Result<u64, NotLeader>>;

    fn handle(&mut self, _: ReadIndex, ctx: &mut Context<Self>) -> Self::Result {
        let Some(running) = self.core().filter(|running| running.leadership.term().is_some())
        else {
            return Box::pin(async { Err(NotLeader) });
        };
        let (reply, answer) = oneshot::channel();
        running.reads.push(reply);
        self.process_ready(ctx);
        Box::pin(async { answer.await.unwrap_or(Err(NotLeader)) })
    }
}

impl Handler<GetStatus> for RaftNode {
    type Result = Option<Status>;

    fn handle(&mut self, _: GetStatus, _: &mut Context<Self>) -> Self::Result {
        let heard_within = self.config.election_ticks.start as u64;
        self.core().map(|running| running.status(heard_within))
    }
}

impl Handler<ReadCommitted> for RaftNode {
    type Result = MessageResult<ReadCommitted>;

    fn handle(&mut self, read: ReadCommitted, _: &mut Context<Self>) -> Self::Result {
        let page = self.core().map(|running| running.committed_since(read.from));
        MessageResult(page.unwrap_or_default())
    }
}
