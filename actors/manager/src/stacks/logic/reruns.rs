//! Recognizes revisions that only run services again.
//!
//! `swarmctl up` runs an ended service again by raising its counter of forced updates, so a project with a migration
//! gets a revision from every deployment. Such a *rerun* is no new release: a rollback must pass over it, and it must
//! not push releases out of the history. The ID of its content is that of the release, a dot, and a new ID.

use protocol::{
    id::Id,
    swarm::{StackContent, StackRevision},
};

/// Separates the two parts of the content ID of a rerun.
const SEPARATOR: char = '.';

/// Whether two contents differ at most in their counters of forced updates.
pub(super) fn is_same_release(one: &StackContent, other: &StackContent) -> bool {
    without_counters(one) == without_counters(other)
}

fn without_counters(content: &StackContent) -> StackContent {
    let mut content = content.clone();
    let specs = content.services.iter_mut().filter_map(|service| service.spec.as_mut());
    for task in specs.filter_map(|spec| spec.task.as_mut()) {
        task.force_update = 0;
    }
    content
}

/// Returns the content ID for a rerun of `earlier`.
pub(super) fn content_id(earlier: &StackRevision, new_id: &Id) -> String {
    format!("{}{SEPARATOR}{new_id}", release_id(earlier))
}

/// Returns the ID that a revision shares with its reruns.
pub(super) fn release_id(revision: &StackRevision) -> &str {
    let id = &revision.content_id;
    id.split_once(SEPARATOR).map_or(id, |(release, _)| release)
}

pub(super) fn is_rerun(revision: &StackRevision) -> bool {
    revision.content_id.contains(SEPARATOR)
}
