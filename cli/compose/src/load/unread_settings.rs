//! Warns of settings that are meant for `x-swarm`, but that no code reads.
//!
//! Compose accepts any key that begins with `x-`, with any value and in any place. So a slip in such a key is no error, and
//! would go unnoticed. If it looks like a protection, the context remembers it, and `down --volumes` refuses.

use std::fmt::Display;

use crate::{
    context::Context,
    diagnostic::suggestion,
    extension::{
        EXTENSION_KEY, PROJECT_KEYS, PROTECT_KEY, advice_for_key, begins_like_extension,
        names_protection, protection_advice, resembles_extension, resembles_protect, service_keys,
        words,
    },
    tree::{Node, Value},
};

/// The keys whose mappings have names of the user's choice as their keys.
const MAPPINGS_OF_NAMES: [&str; 9] = [
    "annotations",
    "args",
    "depends_on",
    "driver_opts",
    "environment",
    "labels",
    "networks",
    "options",
    "sysctls",
];

/// Checks one file, while it still has its extensions.
pub(super) fn check_file(root: &Node, context: &mut Context<'_>) {
    let mut search = Search { context };

    for (key, node) in entries(root) {
        if key == EXTENSION_KEY {
            search.project_settings(node);
        } else if key.starts_with("x-") {
            search.extension(key, node);
        } else if key == "include" {
            search.nested(node);
        } else {
            for (_name, object) in entries(node) {
                search.object(key, object);
            }
        }
    }
}

/// Warns if only a file that `extends` names has a protection. `root` is the merged project.
pub(super) fn check_extended_files(root: &Node, context: &mut Context<'_>) {
    let Some(place) = context.protection_of_extended_file.take() else { return };

    if context.is_compose && protect_setting(root).is_none() {
        let text = "ignored: `extends` takes only services: write `x-swarm: {protect: true}` or \
                    `false` in the project's own file";
        context.warn_of_unread_protection(&place, text);
    }
}

/// Returns the value of `protect` under the top-level `x-swarm`.
pub(super) fn protect_setting(root: &Node) -> Option<&Node> {
    root.get(EXTENSION_KEY)?.get(PROTECT_KEY)
}

struct Search<'s, 'r> {
    context: &'s mut Context<'r>,
}

impl Search<'_, '_> {
    /// Checks the top-level `x-swarm`.
    fn project_settings(&mut self, settings: &Node) {
        if settings.is_null() || self.context.is_aliased(&settings.place) {
            return;
        }

        let Some(keys) = settings.as_map() else {
            self.not_a_mapping(settings);
            return;
        };
        for (key, node) in keys {
            if !PROJECT_KEYS.contains(&key.as_str()) {
                self.unknown_project_key(key, node);
            }
        }
    }

    fn not_a_mapping(&mut self, settings: &Node) {
        if self.has_protection(settings) {
            let advice = protection_advice(settings.as_text().unwrap_or_default());
            self.warn_of_protection(settings, format!("this is not a mapping: {advice}"));
        } else {
            let keys = PROJECT_KEYS.join(" or ");
            self.warn_unless_aliased(settings, format!("write a mapping with the key {keys}"));
        }
    }

    fn unknown_project_key(&mut self, key: &str, node: &Node) {
        if self.is_protection(key, node) {
            let advice = suggestion(key, [PROTECT_KEY], &protection_advice(key));
            self.warn_of_protection(node, format!("unknown key: {advice}"));
        } else if service_keys().contains(&key.replace('-', "_")) {
            self.warn_unless_aliased(node, "move this key to the `x-swarm` of a service");
        } else {
            let otherwise = format!("use one of {}", PROJECT_KEYS.join(", "));
            let advice = suggestion(key, PROJECT_KEYS, &otherwise);
            self.warn_unless_aliased(node, format!("unknown key: {advice}"));
        }
    }

    /// Checks a service, network, volume, secret or config.
    ///
    /// The conversion refuses unknown keys, but it skips some objects, such as the services of inactive profiles. So a
    /// protection among those keys is reported here too.
    fn object(&mut self, section: &str, object: &Node) {
        for (key, node) in entries(object) {
            if section == "services" && key == EXTENSION_KEY {
                self.service_settings(node);
            } else if key.starts_with("x-") || resembles_extension(key) {
                self.extension(key, node);
            } else if names_protection(key) {
                self.warn_of_protection(node, protection_advice(key));
            } else if !MAPPINGS_OF_NAMES.contains(&key.as_str()) {
                self.nested(node);
            }
        }
    }

    /// Looks for a protection in the `x-swarm` of a service. Values do not count: a route can have the path `/protected`.
    fn service_settings(&mut self, settings: &Node) {
        if settings.as_map().is_none() && self.has_protection(settings) {
            self.not_a_mapping(settings);
        }

        for (key, node) in entries(settings) {
            if names_protection(key) {
                self.warn_of_protection(node, protection_advice(key));
            }
        }
    }

    /// Checks the extensions at any depth below a value.
    fn nested(&mut self, value: &Node) {
        for item in items(value) {
            self.nested(item);
        }

        for (key, node) in entries(value) {
            if key.starts_with("x-") {
                self.extension(key, node);
            } else if !MAPPINGS_OF_NAMES.contains(&key.as_str()) {
                self.nested(node);
            }
        }
    }

    /// Checks an extension that no code reads. Those of other programs get no warning.
    fn extension(&mut self, key: &str, node: &Node) {
        let is_ours = resembles_extension(key) || begins_like_extension(key);
        let is_bare_protection =
            node.as_text().is_some() && key.strip_prefix("x-").is_some_and(resembles_protect);

        if (is_ours || is_bare_protection) && self.is_protection(key, node) {
            self.warn_of_protection(node, protection_advice(key));
        } else if key == EXTENSION_KEY {
            self.warn_unless_aliased(node, "move this key to the top level, or beside `image`");
        } else if resembles_extension(key)
            && let Some(advice) = advice_for_key(key)
        {
            self.warn_unless_aliased(node, advice);
        }
    }

    /// Whether a key or anything below it looks like a protection. A value with an alias is judged where it is used.
    fn is_protection(&self, key: &str, node: &Node) -> bool {
        if self.context.is_aliased(&node.place) {
            return false;
        }

        // As a switch, the common word `project` can only be a slip.
        let is_project_switch = key.eq_ignore_ascii_case("project") && node.flag() == Ok(true);
        is_project_switch || names_protection(key) || self.has_protection(node)
    }

    /// Whether a value looks like a protection, or contains one.
    fn has_protection(&self, value: &Node) -> bool {
        match &value.value {
            Value::Scalar { text, .. } => words(text).next().is_some_and(resembles_protect),
            Value::List(items) => items.iter().any(|item| self.has_protection(item)),
            Value::Map(entries) => entries.iter().any(|(key, node)| self.is_protection(key, node)),
            Value::Null | Value::Fault(_) => false,
        }
    }

    fn warn_of_protection(&mut self, node: &Node, advice: impl Display) {
        self.context.warn_of_unread_protection(&node.place, format!("ignored: {advice}"));
    }

    /// Warns of a value, unless it has an effect through an alias.
    fn warn_unless_aliased(&mut self, node: &Node, advice: impl Display) {
        if !self.has_aliased_part(node) {
            self.context.warn(&node.place, format!("ignored: {advice}"));
        }
    }

    fn has_aliased_part(&self, node: &Node) -> bool {
        let values = entries(node).map(|(_key, value)| value);
        let mut parts = items(node).iter().chain(values);

        self.context.is_aliased(&node.place) || parts.any(|part| self.has_aliased_part(part))
    }
}

/// Returns the entries of a mapping. Other values have none.
fn entries(node: &Node) -> impl Iterator<Item = (&String, &Node)> {
    node.as_map().into_iter().flatten()
}

/// Returns the items of a list. Other values have none.
fn items(node: &Node) -> &[Node] {
    if let Value::List(items) = &node.value { items } else { &[] }
}
