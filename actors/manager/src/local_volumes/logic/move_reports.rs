//! What operators are told about a stored move.

use actors_placement::bindings::remedies::node_argument;
use actors_state::store::View;
use protocol::swarm::{LocalVolume, MoveProgress, VolumeMove, volume_move::Phase};

use super::moves::{history, is_open, last_of};

/// Says in one line what a move is doing, or how it has ended.
pub(crate) fn summary(view: &View, stored: &VolumeMove) -> String {
    let name = &stored.name;
    let source = view.node_name(&stored.from_node_id);
    let target = match stored.to_node_id.as_str() {
        "" => "another node",
        id => view.node_name(id),
    };

    match stored.phase() {
        Phase::Checking | Phase::Stopping | Phase::Copying => format!(
            "volume {name} is being moved from {source} to {target} ({}); \
             `swarmctl volume move {name} --cancel` ends that",
            stored.phase().as_str_name().to_lowercase()
        ),
        Phase::Moved => format!(
            "moved {0} to {target}; the old data stays on {source} until \
             `swarmctl volume rm {0} --node {1}`",
            stored.volumes.join(" "),
            node_argument(view, &stored.from_node_id)
        ),
        Phase::Failed => format!("volume {name} stays on {source}: {}", stored.failure),
        Phase::Cancelled => format!("volume {name} stays on {source}: the move was cancelled"),
    }
}

/// Returns what has happened in a move since the state `reported`: each new step, or else the progress of the last.
pub(crate) fn progress_since(reported: &VolumeMove, stored: &VolumeMove) -> Vec<MoveProgress> {
    let mut known_steps = reported.steps.len();
    if known_steps == stored.steps.len() && reported.sent_bytes != stored.sent_bytes {
        known_steps = known_steps.saturating_sub(1);
    }

    let steps = stored.steps.iter().skip(known_steps).cloned();
    let mut reports: Vec<_> =
        steps.map(|message| MoveProgress { message, ..Default::default() }).collect();
    if let Some(last) = reports.last_mut() {
        last.sent_bytes = stored.sent_bytes;
        last.disk_bytes = stored.disk_bytes;
    }
    reports
}

/// Describes the last move of each listed copy, if that move is open or has failed.
pub(crate) fn add_to_listing(view: &View, copies: &mut [LocalVolume]) {
    let history = history(view);
    for copy in copies {
        let Some(last) = last_of(&history, &copy.name) else { continue };
        if last.from_node_id != copy.node_id {
            continue;
        }

        if is_open(last) {
            copy.last_move = summary(view, last);
        } else if last.phase() == Phase::Failed {
            copy.last_move =
                format!("the last move of volume {} has failed: {}", last.name, last.failure);
        }
    }
}
