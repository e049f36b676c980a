//! Recognizes revisions that only run services again.
//!
//! `swarmctl up` runs an ended service again by raising its counter of forced updates, so a project with a migration
//! gets a revision from every deployment. Such a *rerun* is no new release: a rollback must pass over it, and it must
//! not push releases out of the history. The ID of its content is that of the release, a dot, and a new ID.

use std::collections::BTreeMap;

use protocol::{
    id::Id,
    swarm::{RevisionKind, StackContent, StackRevision},
    wire::ServiceSpec,
};

use super::content;

/// Separates the two parts of the content ID of a rerun.
const SEPARATOR: char = '.';

/// Whether two contents describe the same deployment. The facts of their specs need not be recorded in the same way,
/// because an earlier release may have stored one of them.
pub(super) fn is_same_content(one: &StackContent, other: &StackContent) -> bool {
    let comparable = |content: &StackContent| {
        let mut content = content.clone();
        let specs = content.services.iter_mut().filter_map(|service| service.spec.as_mut());
        specs.for_each(ServiceSpec::forget_facts);
        content
    };
    comparable(one) == comparable(other)
}

/// Whether `stored` has the facts of pins and mounts that the leader has planned for the same specs in `planned`. These can
/// change alone, as when a source gets another key. Rollouts and rollbacks write them as the content has them.
pub(super) fn has_planned_places(stored: &StackContent, planned: &StackContent) -> bool {
    content::specs(stored).zip(content::specs(planned)).all(|(stored, planned)| {
        let stored_places = stored.places().cloned().unwrap_or_default();
        planned.places().is_none_or(|places| *places == stored_places)
    })
}

/// Whether the specs of two contents differ at most in their counters of forced updates. Their order and dependencies
/// do not count, because a deployment of some services changes these for the others.
pub(super) fn is_same_release(one: &StackContent, other: &StackContent) -> bool {
    one.payload_ids == other.payload_ids && without_counters(one) == without_counters(other)
}

/// Returns the specs of a content by name, each with the counter 0. The placeholder of a run is no part of a release.
fn without_counters(content: &StackContent) -> BTreeMap<&str, ServiceSpec> {
    let mut specs = BTreeMap::new();
    for spec in content::specs(content).filter(|spec| !spec.is_placeholder()) {
        let mut comparable = spec.clone();
        comparable.forget_facts();
        comparable.task.get_or_insert_default().force_update = 0;
        specs.insert(spec.name(), comparable);
    }
    specs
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
    if revision.kind() == RevisionKind::Unrecorded {
        return revision.content_id.contains(SEPARATOR);
    }
    revision.kind() == RevisionKind::Rerun
}

#[cfg(test)]
mod tests {
    use protocol::swarm::{ServicePlaces, StackService};

    use super::*;

    #[test]
    fn recorded_facts_and_places_make_no_new_release() {
        let mut recorded = ServiceSpec::default();
        recorded.edit_facts(|facts| {
            facts.project = "shop".into();
            facts.places = Some(ServicePlaces::default());
        });
        let labelled = ServiceSpec { compose: None, ..recorded.clone() };

        let [old, new] = [labelled, recorded].map(|spec| StackContent {
            services: vec![StackService { spec: Some(spec), ..Default::default() }],
            ..Default::default()
        });

        assert!(is_same_content(&old, &new) && is_same_release(&old, &new));
    }
}
