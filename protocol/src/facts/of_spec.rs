//! Reads and changes the facts in the spec of a service.

use std::borrow::Cow;

use super::{NO_FACTS, labels, read, read_hook_owner, read_text, to_record};
use crate::{swarm::ComposeService, wire::ServiceSpec};

impl ServiceSpec {
    /// Returns the facts of the service.
    pub fn facts(&self) -> Cow<'_, ComposeService> {
        read(self.compose.as_deref(), self.annotations.as_ref())
    }

    /// Changes the facts, and their labels with them.
    pub fn edit_facts(&mut self, edit: impl FnOnce(&mut ComposeService)) {
        let mut facts = self.facts().into_owned();
        edit(&mut facts);

        labels::write(&facts, self.annotations.get_or_insert_default());
        self.compose = to_record(facts).map(Box::new);
    }

    /// Stores the facts that only labels have stated so far. Returns whether that has changed the spec.
    pub fn record_facts(&mut self) -> bool {
        let Cow::Owned(lifted) = self.facts() else { return false };
        let recorded = to_record(lifted).map(Box::new);

        let has_changed = recorded != self.compose;
        self.compose = recorded;
        has_changed
    }

    /// Gives the spec the form that release 0.6 stores: settings and labels, and no other facts.
    pub fn forget_facts(&mut self) {
        if let Some(facts) = self.compose.as_deref().filter(|facts| facts.is_typed) {
            labels::write(facts, self.annotations.get_or_insert_default());
        }
        self.compose = self.compose_settings();
    }

    /// Whether two specs differ at most in their places, and in whether their facts are recorded.
    pub fn is_equivalent_to(&self, other: &Self) -> bool {
        let comparable = |spec: &Self| {
            let mut spec = spec.clone();
            spec.forget_facts();
            spec
        };
        comparable(self) == comparable(other)
    }

    /// Returns only the [settings](ComposeService::copy_settings_from) among the facts; `None` if all have their defaults.
    pub fn compose_settings(&self) -> Option<Box<ComposeService>> {
        let mut settings = ComposeService::default();
        settings.copy_settings_from(self.compose.as_deref()?);

        (settings != *NO_FACTS).then(|| Box::new(settings))
    }

    /// Whether the service is from `swarmctl up`.
    pub fn is_of_project(&self) -> bool {
        self.facts().is_of_project()
    }

    /// Returns the name of the group whose members form one clustered program with the service.
    pub fn group(&self) -> Option<&str> {
        let recorded = self.compose.as_deref();
        read_text(recorded, self.annotations.as_ref(), |facts| &facts.group, labels::GROUP_LABEL)
    }

    /// Returns the full name of the service whose `pre_start` hook this job is.
    pub fn hook_owner(&self) -> Option<&str> {
        read_hook_owner(self.compose.as_deref(), self.annotations.as_ref())
    }
}
