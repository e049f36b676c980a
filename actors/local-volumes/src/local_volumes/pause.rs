//! Has a node copy volumes while their containers are only paused, for a backup or an export.

use std::time::Duration;

use actors_sessions::{
    exec::HoldLease,
    node_calls::{PausedPart, Responses, SendPaused},
};
use futures_util::TryStreamExt;
use protocol::swarm::{ArchivePart, LocalVolume};

use super::{
    calls::VolumeCalls,
    logic::{group::VolumeGroup, pause::obstacle_to_pause, refused},
};
use crate::control::Error;

pub(super) enum PauseOutcome {
    Copied(PausedCopies),
    /// The tasks must stop instead. The notice tells the user why.
    Impossible {
        notice: String,
    },
}

impl PauseOutcome {
    fn prevented_by(obstacle: &str) -> Self {
        Self::Impossible {
            notice: format!("stopping its tasks instead of pausing them: {obstacle}"),
        }
    }
}

/// The archives that a node has made in one pause, in the order of the request.
pub(super) struct PausedCopies {
    pub(super) pause: Duration,
    answers: Responses<PausedPart>,
}

impl PausedCopies {
    /// Returns the next part of the archive of a volume. The last part of each archive has a checksum.
    pub(super) async fn next_part(&mut self, volume: &str) -> Result<ArchivePart, Error> {
        match self.answers.try_next().await.map_err(refused)? {
            Some(PausedPart::Archive(part)) => Ok(part),
            Some(PausedPart::Report(_)) | None => {
                Err(refused(format!("the archive of {volume} is incomplete")))
            }
        }
    }
}

impl VolumeCalls {
    /// Has the node of a group copy some of its volumes in a pause. The containers run again when this returns.
    pub(super) async fn copy_in_pause(
        &self,
        group: &VolumeGroup,
        copies: &[LocalVolume],
        lease: &HoldLease,
    ) -> Result<PauseOutcome, Error> {
        let view = self.store.view();
        group.check_free(&view)?;
        if let Some(obstacle) = obstacle_to_pause(&view, group, copies) {
            return Ok(PauseOutcome::prevented_by(&obstacle));
        }

        let node = group.node.as_str().into();
        let opened = self.nodes().stream(&view, &node, SendPaused(copies.to_vec())).await;
        let mut answers = opened.map_err(refused)?;

        let Some(PausedPart::Report(report)) = answers.try_next().await.map_err(refused)? else {
            return Err(refused("its node has not reported on the pause"));
        };
        lease.renew();
        if !report.obstacle.is_empty() {
            return Ok(PauseOutcome::prevented_by(&report.obstacle));
        }

        let pause = Duration::from_millis(report.paused_milliseconds);
        Ok(PauseOutcome::Copied(PausedCopies { pause, answers }))
    }
}
