//! The facts of a service, such as its project, its group or its stop (`docs/internals/design/project-facts.md`).
//!
//! They are the fields of [`ComposeService`]. A spec has them, and each task has the copy from its creation. All
//! decisions read them through `facts()`, and all changes go through `edit_facts()`, which also writes their labels.
//! The pin and the volumes of paths are here too. Stored specs have their forms, so these never change.

mod admission;
mod fresh_start;
pub mod labels;
mod of_spec;
mod of_task;
mod path_volumes;
mod pins;
mod places;
mod stopped;
#[cfg(test)]
mod tests;

use std::{borrow::Cow, sync::LazyLock};

pub use self::admission::admit_labels;
use crate::{swarm::ComposeService, wire::Annotations};

static NO_FACTS: LazyLock<ComposeService> = LazyLock::new(ComposeService::default);

impl ComposeService {
    /// Whether the service is from `swarmctl up`.
    pub fn is_of_project(&self) -> bool {
        !self.project.is_empty()
    }

    /// Takes over the *settings* of `other`. These are the facts that have no label, and that any client may write.
    pub fn copy_settings_from(&mut self, other: &Self) {
        self.is_unless_stopped = other.is_unless_stopped;
        self.stops_for_backup = other.stops_for_backup;
        self.dump_command.clone_from(&other.dump_command);
        self.hook_volumes.clone_from(&other.hook_volumes);
        self.has_default_restart = other.has_default_restart;
        self.inherited_volumes.clone_from(&other.inherited_volumes);
    }
}

/// Returns the recorded facts. Where release 0.6 or Docker has left only labels, these supply the rest.
fn read<'f>(
    recorded: Option<&'f ComposeService>,
    annotations: Option<&Annotations>,
) -> Cow<'f, ComposeService> {
    let recorded = recorded.unwrap_or(&*NO_FACTS);

    match annotations {
        Some(annotations) if !recorded.is_typed && labels::has_any(annotations) => {
            let mut facts = labels::lift(annotations);
            facts.copy_settings_from(recorded);
            facts.places.clone_from(&recorded.places);
            Cow::Owned(facts)
        }
        Some(_) | None => Cow::Borrowed(recorded),
    }
}

/// Returns a fact that its label repeats unchanged; `None` if it is empty. Unlike lifted facts, the text lives as long as
/// its spec or task.
fn read_text<'f>(
    recorded: Option<&'f ComposeService>,
    annotations: Option<&'f Annotations>,
    field: fn(&ComposeService) -> &String,
    label: &str,
) -> Option<&'f str> {
    let text = match recorded {
        Some(facts) if facts.is_typed => field(facts),
        Some(_) | None => annotations?.labels.get(label)?,
    };
    (!text.is_empty()).then_some(text.as_str())
}

/// Returns the owner of a hook as [`read_text`] does.
fn read_hook_owner<'f>(
    recorded: Option<&'f ComposeService>,
    annotations: Option<&'f Annotations>,
) -> Option<&'f str> {
    read_text(recorded, annotations, |facts| &facts.hook_owner, labels::PRE_START_LABEL)
}

/// Returns facts in the form in which they are stored. A service without any stores nothing, as most do.
fn to_record(mut facts: ComposeService) -> Option<ComposeService> {
    facts.is_typed = !labels::generate(&facts).is_empty();
    (facts != *NO_FACTS).then_some(facts)
}
