//! What becomes of the facts when a user writes the spec of a service by hand.

use crate::{swarm::ComposeService, wire::ServiceSpec};

/// Gives a submitted spec its facts, and their labels. It has no places afterwards.
///
/// A service that stays in a project keeps its stored facts. For any other, the submitted labels state them, so a
/// service leaves its project together with the label of projects.
pub fn admit_labels(stored: Option<&ServiceSpec>, submitted: &mut ServiceSpec) {
    // Docker's clients send the recorded facts back unread, and any other client could have made them up.
    submitted.compose = submitted.compose_settings();

    let kept = stored.filter(|stored| stored.is_of_project() && submitted.is_of_project());
    let has_replicas = submitted.task_count().is_some_and(|count| count > 0);

    submitted.edit_facts(|facts| {
        if let Some(stored) = kept {
            *facts = with_editable_facts(stored.facts().into_owned(), facts);
        }
        if has_replicas {
            facts.stop = None;
        }
    });
}

/// Returns the stored facts with those that a user may change: the settings, the group, and the name of the stack.
fn with_editable_facts(mut stored: ComposeService, submitted: &ComposeService) -> ComposeService {
    stored.copy_settings_from(submitted);
    stored.group.clone_from(&submitted.group);
    stored.project.clone_from(&submitted.project);
    stored.places = None;
    stored
}
