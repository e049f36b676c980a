//! Commands that a node runs in a container after each start, and before it stops the task.

use std::collections::BTreeMap;

use super::table::{HOOK, PRIVILEGED_HOOK};
use crate::wire::ContainerSpec;

/// How many hooks a phase can have. Their positions have two digits, so that they sort as text.
const HOOKS_MAX: usize = 100;

/// When a hook runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HookPhase {
    /// After each start of the container, before it counts as running.
    PostStart,
    /// After the connections of the task have ended, before its signal.
    PreStop,
}

impl HookPhase {
    /// All phases.
    pub const ALL: &[Self] = &[Self::PostStart, Self::PreStop];

    /// Returns the key in compose files. The error of a task whose hook has failed begins with it.
    pub fn key(self) -> &'static str {
        match self {
            Self::PostStart => "post_start",
            Self::PreStop => "pre_stop",
        }
    }
}

/// One command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hook {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// `None` for the user of the container.
    pub user: Option<String>,
    /// `None` for the working directory of the container.
    pub directory: Option<String>,
    /// Further variables, as `NAME=VALUE`.
    pub env: Vec<String>,
    /// Whether it has all capabilities. Only admins may ask for that.
    pub is_privileged: bool,
}

impl Hook {
    /// Returns the hook as the query of a URL, which never contains the separator of options.
    fn encode(&self) -> String {
        let mut pairs = Vec::from_iter(self.command.iter().map(|word| ("arg", word)));
        pairs.extend(self.user.iter().map(|user| ("user", user)));
        pairs.extend(self.directory.iter().map(|directory| ("dir", directory)));
        pairs.extend(self.env.iter().map(|variable| ("env", variable)));

        serde_urlencoded::to_string(pairs).expect("pairs of texts can be encoded")
    }

    /// A text that is no hook gives an empty command, which fails its task.
    fn decode(text: &str) -> Self {
        let pairs: Vec<(String, String)> = serde_urlencoded::from_str(text).unwrap_or_default();

        let mut hook = Self::default();
        for (key, value) in pairs {
            match key.as_str() {
                "arg" => hook.command.push(value),
                "user" => hook.user = Some(value),
                "dir" => hook.directory = Some(value),
                "env" => hook.env.push(value),
                _ => return Self::default(),
            }
        }
        hook
    }
}

impl ContainerSpec {
    /// Adds a hook after the others of its phase.
    pub fn add_hook(&mut self, phase: HookPhase, hook: &Hook) -> Result<(), String> {
        let position = self.hooks(phase).len();
        if position >= HOOKS_MAX {
            return Err(format!(
                "a service can have {HOOKS_MAX} such hooks: combine them in a script"
            ));
        }

        let option = if hook.is_privileged { PRIVILEGED_HOOK } else { HOOK };
        self.add_option(option, &format!("{}.{position:02}={}", phase.key(), hook.encode()))
    }

    /// Returns the hooks of a phase in their order.
    pub fn hooks(&self, phase: HookPhase) -> Vec<Hook> {
        let mut by_position = BTreeMap::new();
        for option in [HOOK, PRIVILEGED_HOOK] {
            for (key, text) in
                self.option_pairs(option).filter(|(key, _)| key.starts_with(phase.key()))
            {
                by_position.insert(
                    key,
                    Hook { is_privileged: option == PRIVILEGED_HOOK, ..Hook::decode(text) },
                );
            }
        }
        by_position.into_values().collect()
    }

    /// Whether the container has a hook in a phase.
    pub fn has_hooks(&self, phase: HookPhase) -> bool {
        self.option(HOOK)
            .chain(self.option(PRIVILEGED_HOOK))
            .any(|value| value.starts_with(phase.key()))
    }

    pub(crate) fn remove_hooks(&mut self) {
        self.remove_option(HOOK);
        self.remove_option(PRIVILEGED_HOOK);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container_option::without_confidential_values;

    fn container_with(hooks: &[Hook]) -> ContainerSpec {
        let mut container = ContainerSpec::default();
        for hook in hooks {
            container.add_hook(HookPhase::PreStop, hook).unwrap();
        }
        container
    }

    #[test]
    fn hooks_keep_their_words_and_their_order() {
        let hook = |number: u8| Hook {
            command: vec![format!("a={number}; b & c"), String::new()],
            is_privileged: number == 3,
            ..Hook::default()
        };
        let hooks = Vec::from_iter((0..12).map(hook));

        let container = container_with(&hooks);

        assert_eq!(container.hooks(HookPhase::PreStop), hooks);
        assert!(!container.has_hooks(HookPhase::PostStart));
    }

    #[test]
    fn only_a_privileged_hook_needs_an_admin() {
        for is_privileged in [false, true] {
            let container = container_with(&[Hook { is_privileged, ..Hook::default() }]);

            assert_eq!(container.admin_option().is_some(), is_privileged);
        }
    }

    #[test]
    fn viewer_sees_no_variables_of_a_hook() {
        let container =
            container_with(&[Hook { env: vec!["KEY=secret".into()], ..Hook::default() }]);

        assert_eq!(without_confidential_values(&container.options[0]), "hook=pre_stop.00=");
    }
}
