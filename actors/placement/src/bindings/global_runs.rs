//! Lets a one-off run of a global service use the copy of a volume on one of the service's nodes.
//!
//! Each of these nodes has data of its own, so no admin has to choose among the copies. Like its service, the run gets no
//! binding, which would tie all later runs to one node.

use actors_state::store::View;
use protocol::{
    objects::{Service, Task},
    reason::{Sentence, StatusReason},
    swarm::{Sticky, UnfinishedRestore, VolumeRecord},
    wire::{TaskSpec, service_spec::Mode},
};

use super::{Claim, MAIN, VolumeHome, binding, key, record};

/// Keeps a one-off run of a global service on the nodes that have its copies. `claim` is what its other volumes ask for.
pub(super) fn limit_to_copies(view: &View, task: &Task, claim: Claim) -> Claim {
    let Some(run) = view.service(&task.service_id) else { return claim };
    let Some(ServiceCopies { volume, node_ids }) = ServiceCopies::of(view, run, &task.spec) else {
        return claim;
    };

    let home = |node_id| VolumeHome { volume: volume.to_owned(), node_id };
    let mut copies = Vec::from_iter(node_ids.into_iter().map(home));
    let has_copy = |other: &VolumeHome| copies.iter().any(|copy| copy.node_id == other.node_id);

    match claim {
        Claim::Prefer(preferred) if task.spec.sticky() == Sticky::Prefer => {
            Claim::Prefer([copies, preferred].concat())
        }
        Claim::Prefer(preferred) if !copies.is_empty() => {
            // The nodes that the other volumes prefer come first.
            copies.sort_by_key(|copy| preferred.iter().all(|other| other.node_id != copy.node_id));
            Claim::RequireAny(copies)
        }
        Claim::Require(required) if has_copy(&required) => Claim::Require(required),
        Claim::Prefer(_) | Claim::Require(_) => {
            let reason = format!(
                "no node has both volume {volume} and the other volumes of the run: start the \
                 global service on their node, or mount fewer volumes"
            );
            Claim::Wait(Sentence::new(StatusReason::Other, reason))
        }
        Claim::Search | Claim::Wait(_) | Claim::RequireAny(_) => claim,
    }
}

/// The nodes that have all those volumes of a global service which its run mounts.
struct ServiceCopies<'s> {
    /// The first of the volumes.
    volume: &'s str,
    node_ids: Vec<String>,
}

impl<'s> ServiceCopies<'s> {
    /// Returns `None` if the run mounts no such volume.
    fn of(view: &View, run: &Service, spec: &'s TaskSpec) -> Option<Self> {
        let mut common: Option<Self> = None;

        for mount in spec.binding_mounts() {
            let node_ids = nodes_with_copy(view, run, &mount.source);
            if node_ids.is_empty() {
                continue;
            }

            match &mut common {
                Some(copies) => copies.node_ids.retain(|id| node_ids.contains(id)),
                None => common = Some(Self { volume: &mount.source, node_ids }),
            }
        }
        common
    }
}

/// If `run` is a one-off run of a global service with this volume, returns the nodes on which the search has found a copy.
/// Returns none if the run is to treat the volume as any job does.
pub(super) fn nodes_with_copy(view: &View, run: &Service, volume: &str) -> Vec<String> {
    if !is_mounted_by_global_source(view, run, volume) {
        return Vec::new();
    }

    // Answers from before the task was created may be outdated.
    let answered_at = view.state_version::<VolumeRecord>(volume).unwrap_or_default();
    let is_outdated = view.tasks_of_service(&run.id).any(|task| answered_at <= task.created_index);

    let record = record(view, volume);
    let is_decided = record.is_released || binding(view, volume, MAIN).is_some();
    let is_restore_open = view.states::<UnfinishedRestore>(&key(volume, MAIN)).next().is_some();
    let is_busy = !record.hold_id.is_empty() || !record.outside_container.is_empty();

    if is_outdated || is_decided || is_restore_open || is_busy {
        return Vec::new();
    }
    record.found_node_ids
}

fn is_mounted_by_global_source(view: &View, run: &Service, volume: &str) -> bool {
    let source = run.runs().and_then(|runs| view.service(&runs.source_id.as_str().into()));
    let Some(source) = source else { return false };

    let is_global = matches!(source.spec.mode, Some(Mode::Global(_) | Mode::GlobalJob(_)));
    let mut mounts = source.task_spec().into_iter().flat_map(TaskSpec::binding_mounts);

    is_global && mounts.any(|mount| mount.source == volume)
}
