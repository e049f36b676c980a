//! What operators are told about a stored move.

use std::path::Path;

use actors_placement::bindings::remedies::node_argument;
use actors_state::store::View;
use protocol::{
    remedy,
    swarm::{LocalVolume, MoveProgress, VolumeMove, volume_move::Phase},
};

use super::{
    moves::{history, last_of},
    originals,
};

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
            "volume {name} is being moved from {source} to {target} ({}); {command} ends that",
            stored.phase().as_str_name().to_lowercase(),
            command = remedy::cancel_move(name)
        ),
        Phase::Moved => format!(
            "moved {} to {target}; {}",
            stored.volumes.join(" "),
            describe_originals(view, stored)
        ),
        Phase::Failed => format!("volume {name} stays on {source}: {}", stored.failure),
        Phase::Cancelled => format!("volume {name} stays on {source}: the move was cancelled"),
    }
}

/// Says what a completed move has left on its source.
fn describe_originals(view: &View, stored: &VolumeMove) -> String {
    let source = view.node_name(&stored.from_node_id);
    let mut volumes = stored.volumes.clone();
    volumes.retain(|name| !stored.project_paths.contains_key(name));

    let mut clauses = Vec::new();
    if !volumes.is_empty() {
        clauses.push(format!(
            "the old data stays on {source} until {}",
            remedy::remove_volumes_on(&volumes, node_argument(view, &stored.from_node_id))
        ));
    }
    for (volume, path) in &stored.returning_paths {
        clauses.push(if originals::has_due_step(view, volume, &stored.to_node_id) {
            format!("its tasks wait until the target has given {volume} the path {path} again")
        } else {
            format!("{volume} is {path} again")
        });
    }
    for (volume, path) in &stored.project_paths {
        clauses.push(match originals::stored(view, volume, &stored.from_node_id) {
            Some(original) => originals::describe(&original, source),
            None => format!("{source} keeps {path}, which the services no longer mount"),
        });
    }
    if !stored.project_paths.is_empty() {
        clauses
            .push("make a new backup, because an older one would return to those files".to_owned());
        clauses.push(
            "deployers may now change the services that only these mounts have reserved for admins"
                .to_owned(),
        );
        clauses.extend(
            remaining_readers(view, stored)
                .map(|name| format!("service {name} still mounts the old files")),
        );
    }
    clauses.join("; ")
}

/// Returns the services that can still see the moved paths on the source. Monitoring tools mount the root folder.
fn remaining_readers<'v>(view: &'v View, stored: &VolumeMove) -> impl Iterator<Item = &'v str> {
    let overlaps = |source: &str| {
        let mut paths = stored.project_paths.values().map(Path::new);
        source != "/"
            && paths.any(|path| path.starts_with(source) || Path::new(source).starts_with(path))
    };

    view.services()
        .filter(|service| {
            service.spec.required_node().is_none_or(|node| node == stored.from_node_id)
        })
        .filter(move |service| service.spec.node_paths().any(overlaps))
        .map(|service| service.name())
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

        if last.is_open() {
            copy.last_move = summary(view, last);
        } else if last.phase() == Phase::Failed {
            copy.last_move =
                format!("the last move of volume {} has failed: {}", last.name, last.failure);
        }
    }
}
