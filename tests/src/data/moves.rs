//! The steps and checks of the simulation that concern stored moves.

use protocol::swarm::{CancelMoveRequest, VolumeMove, volume_move::Phase};

use super::DataWorld;

impl DataWorld {
    /// Cancels the move of a volume, if it has one and a manager leads.
    pub(super) async fn cancel_move(&mut self, volume: &str) {
        let Some(calls) = self.calls() else { return };

        let request = CancelMoveRequest { name: volume.into(), ..Default::default() };
        calls.cancel_move(request).await.ok();
    }

    /// Checks that each move has ended, and that each failure has a recorded reason.
    pub(super) fn check_moves_have_ended(&self) {
        for stored in self.view().all_states::<VolumeMove>() {
            let has_ended = match stored.phase() {
                Phase::Checking | Phase::Stopping | Phase::Copying => false,
                Phase::Failed => !stored.failure.is_empty(),
                Phase::Moved | Phase::Cancelled => true,
            };
            assert!(has_ended, "convergence: a move has no outcome: {stored:?}");
        }
    }
}
