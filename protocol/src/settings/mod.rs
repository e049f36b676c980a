//! The fields of specs that SwarmKit does not have. Flags, keys of compose files, labels and pages
//! follow from their declarations in `protocol/src/settings/table.rs`. See
//! `docs/internals/design/settings.md`. This module also completes the spec that a client sends
//! with the stored settings that the client cannot know.

mod labels;
mod table;
#[cfg(test)]
mod tests;
mod values;

pub use self::{
    table::{CLUSTER, SERVICE},
    values::strategy,
};
use crate::{release::ClientProgram, wire::ServiceSpec};

/// The value that removes any setting.
pub const DEFAULT: &str = "default";

/// What happens to a setting while Docker is a manager, which drops the setting when it leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BesideDocker {
    /// Its loss does no harm, so it is accepted with a warning.
    Tolerated,
    Refused,
}

/// Reads a setting as text; `None` if it is not set.
pub type Getter<S> = fn(&S) -> Option<String>;

/// Writes a setting from text. The error continues a sentence that begins with the setting.
pub type Setter<S> = fn(&mut S, &str) -> Result<(), &'static str>;

/// A setting in specs of the type `S`.
#[derive(Debug)]
pub struct Setting<S> {
    /// The name of the setting's flag.
    pub name: &'static str,
    /// Other names of the flag, the key and the label.
    pub aliases: &'static [&'static str],
    /// The group of the flag in the help.
    pub heading: &'static str,
    /// The help of the flag; empty if the flag is not generated.
    pub help: &'static str,
    pub beside_docker: BesideDocker,
    /// Whether the node of a task applies the setting.
    pub needs_node: bool,
    get: Getter<S>,
    set: Setter<S>,
}

impl<S> Setting<S> {
    /// A setting without a generated flag.
    pub const fn new(
        name: &'static str,
        beside_docker: BesideDocker,
        get: Getter<S>,
        set: Setter<S>,
    ) -> Self {
        Self {
            name,
            aliases: &[],
            heading: "",
            help: "",
            beside_docker,
            needs_node: false,
            get,
            set,
        }
    }

    /// Returns the value of the setting in a spec; `None` if it is not set.
    pub fn get(&self, spec: &S) -> Option<String> {
        (self.get)(spec)
    }

    /// Writes the setting to a spec. [`DEFAULT`] removes it.
    pub fn set(&self, spec: &mut S, text: &str) -> Result<(), &'static str> {
        // Skip the removal of a setting that is not set. The setter could add an empty message, such as
        // a placement, to the spec, and that change would replace the tasks.
        if text == DEFAULT && self.get(spec).is_none() {
            return Ok(());
        }
        (self.set)(spec, text)
    }

    /// Returns the name of the setting, then its aliases.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        [self.name].into_iter().chain(self.aliases.iter().copied())
    }
}

impl Setting<ServiceSpec> {
    /// Whether the setting is true or false, so that its flag needs no value. The table has no
    /// types, so this tries whether an empty spec accepts `true` and returns it unchanged.
    pub fn is_switch(&self) -> bool {
        let mut spec = ServiceSpec::default();
        self.set(&mut spec, "true").is_ok() && self.get(&spec).as_deref() == Some("true")
    }
}

/// Returns the settings of a table that are refused while Docker is a manager.
pub fn refused_beside_docker<S>(table: &[Setting<S>]) -> impl Iterator<Item = &Setting<S>> {
    table.iter().filter(|setting| setting.beside_docker == BesideDocker::Refused)
}

/// Copies the settings of `stored` that `sent` lacks, unless the client knows them. Other clients than `swarmctl` omit
/// them because they cannot know them, and not to remove them.
pub fn keep<S>(table: &[Setting<S>], stored: &S, sent: &mut S, client: ClientProgram) {
    if client == ClientProgram::Swarmctl {
        return;
    }

    for setting in table {
        if let Some(value) = setting.get(stored)
            && setting.get(sent).is_none()
        {
            // A stored value is refused only if the new spec cannot have the setting, which is then
            // dropped.
            setting.set(sent, &value).ok();
        }
    }
}

/// Completes the spec that a client has sent: keeps the stored settings that the client cannot know, applies the
/// labels `swarm.NAME`, and turns a replicated service with a schedule into a job.
pub fn resolve(
    stored: Option<&ServiceSpec>,
    sent: &mut ServiceSpec,
    client: ClientProgram,
) -> Result<(), String> {
    if let Some(stored) = stored {
        keep(SERVICE, stored, sent, client);
        let has_dropped_settings =
            client != ClientProgram::Swarmctl && sent.compose_settings().is_none();
        if has_dropped_settings && let Some(settings) = stored.compose_settings() {
            sent.compose.get_or_insert_default().copy_settings_from(&settings);
        }
    }
    for setting in SERVICE {
        setting.reconcile_with_label(stored, sent, client)?;
    }

    sent.apply_default_mode();
    Ok(())
}
