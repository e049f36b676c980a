//! The fields of specs that SwarmKit does not have. Flags, keys of compose files, labels and pages
//! follow from their declarations in `protocol/src/settings/table.rs`. See
//! `docs/internals/design/settings.md`. This module also completes the spec that a client sends
//! with the stored settings that the client cannot know.
//!
//! Each release that adds settings gives them the next level. The level of a client is the highest it
//! knows.

mod labels;
mod table;
#[cfg(test)]
mod tests;
mod values;

pub use self::{
    table::{CLUSTER, SERVICE, SERVICE_PARTS},
    values::strategy,
};
use crate::wire::ServiceSpec;

/// The value that removes any setting.
pub const DEFAULT: &str = "default";

/// The level of a client that knows no settings, such as Docker's.
const SWARMKIT_LEVEL: u32 = 0;

/// The level of the settings of the releases before 0.3, whose nodes report no features.
pub const RELEASED_LEVEL: u32 = 1;

/// The level of the settings that release 0.3 has added.
const LEVEL_OF_0_3: u32 = 2;

/// The level of the settings that release 0.4 has added.
const LEVEL_OF_0_4: u32 = 3;

/// The level of the settings that release 0.5 has added.
const LEVEL_OF_0_5: u32 = 4;

/// The level of the settings that release 0.6 has added.
const LEVEL_OF_0_6: u32 = 5;

/// The text in a user agent that precedes the highest level which the client knows.
const LEVEL_PREFIX: &str = "swarm-settings/";

/// Reads a setting as text; `None` if it is not set.
pub type Getter<S> = fn(&S) -> Option<String>;

/// Writes a setting from text. The error continues a sentence that begins with the setting.
pub type Setter<S> = fn(&mut S, &str) -> Result<(), &'static str>;

/// A setting in specs of the type `S`.
#[derive(Debug)]
#[non_exhaustive]
pub struct Setting<S> {
    /// The name of the setting's flag, and of the feature that nodes report for the setting.
    pub name: &'static str,
    /// Other names of the flag, the key and the label.
    pub aliases: &'static [&'static str],
    /// The group of the flag in the help.
    pub heading: &'static str,
    /// The help of the flag; empty if the flag is not generated.
    pub help: &'static str,
    /// Each release that adds settings gives them the next level.
    pub level: u32,
    /// Whether the node of a task applies the setting.
    pub needs_node: bool,
    get: Getter<S>,
    set: Setter<S>,
}

impl<S> Setting<S> {
    /// A setting without a generated flag.
    pub const fn new(name: &'static str, level: u32, get: Getter<S>, set: Setter<S>) -> Self {
        Self { name, aliases: &[], heading: "", help: "", level, needs_node: false, get, set }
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
    /// Copies the value of a stored spec, even if the sent one has a part of it.
    fn restore(&self, stored: &ServiceSpec, sent: &mut ServiceSpec) {
        if let Some(value) = self.get(stored) {
            self.set(sent, &value).ok();
        }
    }

    /// Whether the setting is true or false, so that its flag needs no value. The table has no
    /// types, so this tries whether an empty spec accepts `true` and returns it unchanged.
    pub fn is_switch(&self) -> bool {
        let mut spec = ServiceSpec::default();
        self.set(&mut spec, "true").is_ok() && self.get(&spec).as_deref() == Some("true")
    }
}

/// The level of the newest settings that this release knows.
pub fn own_level() -> u32 {
    let of_services = SERVICE.iter().chain(SERVICE_PARTS).map(|setting| setting.level);
    let of_cluster = CLUSTER.iter().map(|setting| setting.level);
    of_services.chain(of_cluster).max().unwrap_or(SWARMKIT_LEVEL)
}

/// The user agent by which a client says that it knows all settings of this release. The leader then treats
/// a setting that the client omits as removed, instead of keeping it.
pub fn user_agent() -> String {
    format!("{LEVEL_PREFIX}{}", own_level())
}

/// Returns the level of the settings that a client knows, from a user agent such as `swarm-settings/2`.
/// A Docker manager that forwards a call drops the settings, and also replaces the user agent, so the
/// call rightly counts as knowing no settings. Our managers keep the settings, and only append to the
/// user agent.
pub fn level_of(user_agent: &str) -> u32 {
    let mut words = user_agent.split(' ');
    match words.find_map(|word| word.strip_prefix(LEVEL_PREFIX)?.parse().ok()) {
        Some(level) => level,
        // Our clients from before 0.3 name no level, and send the user agent of tonic.
        None if user_agent.starts_with("tonic/") => RELEASED_LEVEL,
        None => SWARMKIT_LEVEL,
    }
}

/// Copies the settings above the client's `level` from `stored` into `sent`. The client has omitted
/// these settings because it cannot know them, and not to remove them.
pub fn keep<S>(table: &[Setting<S>], stored: &S, sent: &mut S, level: u32) {
    for setting in table.iter().filter(|setting| setting.level > level) {
        if let Some(value) = setting.get(stored)
            && setting.get(sent).is_none()
        {
            // A stored value is refused only if the new spec cannot have the setting, which is then
            // dropped.
            setting.set(sent, &value).ok();
        }
    }
}

/// Completes the spec that a client of this level has sent: keeps the stored settings that the client
/// cannot know, applies the labels `swarm.NAME`, and turns a replicated service with a schedule into a
/// job.
pub fn resolve(
    stored: Option<&ServiceSpec>,
    sent: &mut ServiceSpec,
    level: u32,
) -> Result<(), String> {
    if let Some(stored) = stored {
        keep(SERVICE, stored, sent, level);
        if level < LEVEL_OF_0_6 && sent.compose.is_none() {
            sent.compose.clone_from(&stored.compose);
        }

        // Clients from release 0.3 on send routes, but without the newer parts. Older ones send no routes.
        if level >= LEVEL_OF_0_3 {
            for part in SERVICE_PARTS.iter().filter(|part| part.level > level) {
                part.restore(stored, sent);
            }
        }
    }
    for setting in SERVICE {
        setting.reconcile_with_label(stored, sent, level)?;
    }

    // Such a client can still drop a restriction by rewriting the label of the routes.
    if level == LEVEL_OF_0_3 && stored.is_some_and(|stored| lifts_restriction(stored, sent)) {
        return Err("this swarmctl would remove allow or auth from a route: upgrade it".to_owned());
    }

    sent.apply_default_mode();
    Ok(())
}

fn lifts_restriction(stored: &ServiceSpec, sent: &ServiceSpec) -> bool {
    let mut restricted = stored.http.iter().filter(|route| route.is_restricted());
    restricted.any(|before| {
        sent.http.iter().any(|route| route.name() == before.name() && !route.is_restricted())
    })
}
