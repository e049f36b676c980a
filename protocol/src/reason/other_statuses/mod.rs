//! Reads and writes the reasons of updates, nodes and routes, each together with its sentence.

#[cfg(test)]
mod tests;

use prost_types::Timestamp;

use super::{decoder, render::node_sentence};
use crate::{
    scrambling::scrambled,
    swarm::{HttpRouteStatus, NodeReason, RouteReason, UpdateReason, route_reason, update_reason},
    wire::{NodeStatus, UpdateStatus, update_status::UpdateState},
};

impl From<update_reason::Kind> for UpdateReason {
    fn from(kind: update_reason::Kind) -> Self {
        Self { kind: kind.into(), ..Self::default() }
    }
}

impl UpdateReason {
    /// Returns a reason that has only words, so that nothing decides by it.
    pub fn other(sentence: &str) -> Self {
        Self { detail: sentence.to_owned(), ..Self::default() }
    }
}

impl UpdateStatus {
    /// Returns the status of an update that has not completed.
    pub fn new(state: UpdateState, reason: UpdateReason, started_at: Option<Timestamp>) -> Self {
        Self {
            state: state.into(),
            started_at,
            completed_at: None,
            message: scrambled(&reason.to_string()).into_owned(),
            recorded_reason: Some(Box::new(reason)),
        }
    }

    /// Returns why the update is in its state.
    pub fn reason(&self) -> UpdateReason {
        match &self.recorded_reason {
            Some(recorded) => UpdateReason::clone(recorded),
            None => decoder::update_reason(&self.message),
        }
    }

    /// Whether a user has paused the update, and not a failure.
    pub fn is_paused_by_user(&self) -> bool {
        self.reason().kind() == update_reason::Kind::PausedByUser
    }
}

impl NodeStatus {
    /// Returns why the node is not ready.
    pub fn reason(&self) -> NodeReason {
        if self.recorded_reason() == NodeReason::Unspecified {
            decoder::node_reason(&self.message)
        } else {
            self.recorded_reason()
        }
    }

    /// Sets the reason together with its sentence.
    pub fn set_reason(&mut self, reason: NodeReason) {
        self.set_recorded_reason(reason);
        self.message = scrambled(node_sentence(reason)).into_owned();
    }

    /// Whether the node has not registered since the restore of a backup. What the store says about its tasks is then as
    /// old as the backup.
    pub fn is_awaited_after_restore(&self) -> bool {
        self.reason() == NodeReason::Restored
    }
}

impl RouteReason {
    /// Returns the reason of a route that no task serves.
    pub fn no_task() -> Self {
        Self { kind: route_reason::Kind::NoTask.into(), detail: String::new() }
    }

    /// Returns the reason of a route whose certificate has lost its intermediates.
    pub fn lost_chain(remedy: String) -> Self {
        Self { kind: route_reason::Kind::LostChain.into(), detail: remedy }
    }

    /// Returns a reason that has only words, so that nothing decides by it.
    pub fn other(sentence: String) -> Self {
        Self { kind: route_reason::Kind::Other.into(), detail: sentence }
    }
}

impl HttpRouteStatus {
    /// Adds a reason together with its sentence.
    pub fn add_problem(&mut self, reason: RouteReason) {
        self.problems.push(scrambled(&reason.to_string()).into_owned());
        self.recorded_reasons.push(reason);
    }

    /// Returns the reason of each problem.
    pub fn reasons(&self) -> Vec<RouteReason> {
        if self.recorded_reasons.is_empty() {
            self.problems.iter().map(String::as_str).map(decoder::route_reason).collect()
        } else {
            self.recorded_reasons.clone()
        }
    }
}
