//! Encodes the snapshot for other members and decodes that of the leader, a slice in each turn of the actor.

use std::mem;

use actix::{ActorFutureExt, AsyncContext, Context, Response, WrapFuture};
use protocol::raftpb;

use super::start::StartError;
use crate::raft::{MemberRemoved, RaftNode, log_id::LogId, snapshot::receiver::DecodeProgress};

impl RaftNode {
    /// Starts to encode a snapshot if a member waits for one.
    pub(in crate::raft) fn start_sending(&mut self, ctx: &mut Context<Self>) {
        let view = self.dependencies.published.view();
        let Some(running) = self.core() else { return };
        let processed = running.store_events.queued_index();
        let storage = running.node.mut_store();
        if storage.start_snapshot(&view, processed)
            && !mem::replace(&mut storage.snapshot_sender.is_scheduled, true)
        {
            self.schedule_encode(ctx);
        }
    }

    fn schedule_encode(&self, ctx: &mut Context<Self>) {
        let turn = tokio::task::yield_now().into_actor(self);
        ctx.spawn(turn.map(|(), peer, ctx| {
            let Some(running) = peer.core() else { return };
            let sender = &mut running.node.mut_store().snapshot_sender;
            sender.is_scheduled = sender.advance();
            if sender.is_scheduled {
                peer.schedule_encode(ctx);
            }
        }));
    }

    /// Decodes a snapshot of the leader. The sender is answered when raft-rs has the snapshot,
    /// because the leader then continues with the entries after it.
    pub(in crate::raft) fn read_snapshot(
        &mut self,
        ctx: &mut Context<Self>,
        message: raftpb::Message,
        place: LogId,
    ) -> Response<Result<(), MemberRemoved>> {
        let Some(running) = self.core() else { return Response::reply(Ok(())) };
        let is_scheduled = running.snapshot_receiver.is_decoding();
        match running.snapshot_receiver.add(message, place) {
            Ok(arrived) => {
                if !is_scheduled {
                    self.schedule_read(ctx);
                }
                Response::fut(async {
                    arrived.await.ok();
                    Ok(())
                })
            }
            Err(error) => {
                self.handle_failure(ctx, StartError::Ended(error));
                Response::reply(Ok(()))
            }
        }
    }

    fn schedule_read(&self, ctx: &mut Context<Self>) {
        let turn = tokio::task::yield_now().into_actor(self);
        ctx.spawn(turn.map(|(), peer, ctx| peer.read_slice(ctx)));
    }

    fn read_slice(&mut self, ctx: &mut Context<Self>) {
        let Some(running) = self.core() else { return };
        match running.snapshot_receiver.advance() {
            Ok(DecodeProgress::Nothing) => {}
            Ok(DecodeProgress::More) => self.schedule_read(ctx),
            Ok(DecodeProgress::Whole(message, waiting)) => {
                running.step(*message);
                self.process_ready(ctx);
                if let Some(running) = self.core() {
                    // raft-rs has processed the message.
                    running.snapshot_receiver.drop_decoded();
                }
                for waiting in waiting {
                    waiting.send(()).ok();
                }
            }
            Err(error) => self.handle_failure(ctx, StartError::Ended(error)),
        }
    }
}
