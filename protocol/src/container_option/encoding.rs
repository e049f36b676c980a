//! The options as text: the list of `NAME=VALUE` in a spec, and `NAME=VALUE;...` in the setting.
//! The module also adds and removes the options of a spec, and finds those that only admins may
//! set.

use super::{
    check::{SEPARATOR, read},
    table::{CONFIDENTIAL, ContainerOption, GPUS, OptionKind},
};
use crate::wire::{ContainerSpec, TaskSpec};

/// The list of options in a spec. Reading does not check them: the leader has done that.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EncodedOptions<'a>(pub(super) &'a [String]);

impl<'a> EncodedOptions<'a> {
    /// Returns the values of the option with this name.
    pub(super) fn values(self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter_map(move |item| item.strip_prefix(name)?.strip_prefix('='))
    }

    /// Returns both halves of each value, for an option whose values are `KEY=VALUE`.
    pub(super) fn pairs(self, name: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.values(name).filter_map(|value| value.split_once('='))
    }

    /// Whether the option with this name has any value.
    pub(super) fn contains(self, name: &'a str) -> bool {
        self.values(name).next().is_some()
    }
}

/// Turns the text of the setting into the list for a spec; `None` if an option is invalid.
pub(crate) fn parse_list(text: &str) -> Option<Vec<String>> {
    let mut container = ContainerSpec::default();
    for item in text.split(SEPARATOR) {
        let (name, value) = item.split_once('=')?;
        container.add_option(name, value).ok()?;
    }
    Some(container.options)
}

/// Returns the first valid option in the text of the setting that only admins may set.
pub fn admin_option_in(text: &str) -> Option<&'static ContainerOption> {
    let valid = text.split(SEPARATOR).filter_map(|item| read(item).ok());
    valid.map(|(option, _value)| option).find(|option| option.needs_admin)
}

/// Returns one option, or the text of the setting, as a viewer may read it: `annotation=key=value` becomes
/// `annotation=key=`.
pub fn without_confidential_values(text: &str) -> String {
    let items: Vec<_> = text.split(SEPARATOR).map(without_confidential_value).collect();
    items.join(SEPARATOR)
}

fn without_confidential_value(item: &str) -> String {
    if let Some((name, pair)) = item.split_once('=')
        && CONFIDENTIAL.contains(&name)
        && let Some((key, _value)) = pair.split_once('=')
    {
        return format!("{name}={key}=");
    }
    item.to_owned()
}

impl ContainerSpec {
    /// Returns the values of an option as text. [`Self::engine_flags`] and [`Self::instructions`]
    /// return them decoded.
    pub fn option<'c>(&'c self, name: &'c str) -> impl Iterator<Item = &'c str> {
        EncodedOptions(&self.options).values(name)
    }

    /// Returns both halves of each value, for an option whose values are `KEY=VALUE`.
    pub fn option_pairs<'c>(&'c self, name: &'c str) -> impl Iterator<Item = (&'c str, &'c str)> {
        EncodedOptions(&self.options).pairs(name)
    }

    /// Returns the declaration of each option of the container, or why the option is invalid.
    pub fn checked_options(
        &self,
    ) -> impl Iterator<Item = Result<&'static ContainerOption, String>> {
        self.options.iter().map(|item| read(item).map(|(option, _value)| option))
    }

    /// Returns the first valid option of the container that only admins may set.
    pub fn admin_option(&self) -> Option<&'static ContainerOption> {
        self.checked_options().filter_map(Result::ok).find(|option| option.needs_admin)
    }

    /// Checks and adds a value as a user has written it. The value replaces the present one, unless
    /// the option can have several.
    pub fn add_option(&mut self, name: &str, value: &str) -> Result<(), String> {
        let item = format!("{name}={value}");
        let (option, _value) = read(&item)?;

        let can_repeat =
            matches!(option.kind, OptionKind::List | OptionKind::Pairs | OptionKind::Device);
        if !can_repeat {
            self.remove_option(name);
        }

        // The list is sorted and has no duplicates, so specs with the same options are equal.
        if let Err(position) = self.options.binary_search(&item) {
            self.options.insert(position, item);
        }
        Ok(())
    }

    /// Removes all values of an option.
    pub fn remove_option(&mut self, name: &str) {
        self.options.retain(|item| item.split('=').next() != Some(name));
    }

    /// Returns all options as the text of the setting.
    pub(crate) fn options_text(&self) -> String {
        self.options.join(SEPARATOR)
    }
}

impl TaskSpec {
    /// Whether the container of the task has an option.
    pub fn has_option(&self, name: &str) -> bool {
        self.container().is_some_and(|container| EncodedOptions(&container.options).contains(name))
    }

    /// Replaces all options of the container. The reservation of GPUs is rewritten only if the option
    /// `gpus` changes, so that GPUs which the user has reserved directly, as a generic resource, stay
    /// reserved.
    pub(crate) fn replace_options(&mut self, options: Vec<String>) -> Result<(), &'static str> {
        let container = self.container_mut().ok_or("needs a container")?;
        let has_other_gpus = container.option(GPUS).ne(EncodedOptions(&options).values(GPUS));
        container.options = options;

        if has_other_gpus {
            self.reserve_gpus();
        }
        Ok(())
    }
}
