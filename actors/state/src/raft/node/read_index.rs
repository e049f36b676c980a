//! Linearizable reads. A quorum confirms all waiting reads in one round.

use std::{collections::VecDeque, mem};

use raft::ReadState;
use tokio::sync::oneshot;

use crate::raft::NotLeader;

/// Receives the index of a read.
type ReadReply = oneshot::Sender<Result<u64, NotLeader>>;

#[derive(Default)]
pub(super) struct ReadIndexQueue {
    waiting: Vec<ReadReply>,
    round: Option<(u64, Vec<ReadReply>)>,
    rounds: u64,
    /// Confirmed reads whose index is not applied yet.
    confirmed: VecDeque<(u64, Vec<ReadReply>)>,
}

impl ReadIndexQueue {
    pub(super) fn push(&mut self, reply: ReadReply) {
        self.waiting.push(reply);
    }

    /// Starts the next round, unless one is in progress or no read waits. Returns its context.
    pub(super) fn start_round(&mut self) -> Option<Vec<u8>> {
        if self.round.is_some() || self.waiting.is_empty() {
            return None;
        }
        self.rounds += 1;
        self.round = Some((self.rounds, mem::take(&mut self.waiting)));
        Some(self.rounds.to_be_bytes().to_vec())
    }

    /// Handles the confirmation of a round by a quorum.
    pub(super) fn confirm(&mut self, state: &ReadState) {
        if let Some((_, replies)) =
            self.round.take_if(|(round, _)| state.request_ctx == round.to_be_bytes())
        {
            self.confirmed.push_back((state.index, replies));
        }
    }

    /// Answers the confirmed reads up to an applied index.
    pub(super) fn release_applied(&mut self, applied: u64) {
        while let Some((index, replies)) =
            self.confirmed.pop_front_if(|(index, _)| *index <= applied)
        {
            answer(replies, Ok(index));
        }
    }

    /// Rejects all reads, because leadership is lost.
    pub(super) fn fail_all(&mut self) {
        answer(mem::take(&mut self.waiting), Err(NotLeader));
        let rounds = self.round.take().into_iter().chain(mem::take(&mut self.confirmed));
        rounds.for_each(|(_, replies)| answer(replies, Err(NotLeader)));
    }
}

fn answer(replies: Vec<ReadReply>, with: Result<u64, NotLeader>) {
    for reply in replies {
        reply.send(with).ok();
    }
}
