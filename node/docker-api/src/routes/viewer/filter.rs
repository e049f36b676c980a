//! Reduces the engine's JSON to allowed keys, so that a key of a newer engine stays hidden until it is listed.

use protocol::{
    command_line::{program, without_arguments},
    reason::without_cause,
};
use serde_json::Value;

/// The allowed keys of an object.
pub(super) struct AllowedKeys {
    /// Those whose whole values stay, separated by spaces.
    pub(super) shown: &'static str,
    pub(super) restricted: &'static [(&'static str, Rule)],
}

/// Which part of a value stays. The rule of a list applies to each item.
pub(super) enum Rule {
    /// The allowed keys of an object.
    Filtered(&'static AllowedKeys),
    /// The same for the settings of a container. Behind an `Entrypoint`, all words of `Cmd` are arguments.
    Config(&'static AllowedKeys),
    /// A command without its arguments, as a list of words or as a line.
    Program,
    /// The allowed keys of each object in a map.
    EachValue(&'static AllowedKeys),
    /// The keys of a map, with empty values.
    Keys,
    /// `NAME=value` up to the sign.
    Names,
    /// An error up to its cause, which can quote the options of a mount.
    Summary,
    /// The action of an event, without the command in `exec_start: sh -c …`.
    WithoutCommand,
    /// No item of a list.
    Emptied,
}

impl AllowedKeys {
    /// Filters an object, or each object of a list. Any other value becomes `null`.
    pub(super) fn apply(&self, value: &mut Value) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(|item| self.apply(item)),
            Value::Object(object) => object.retain(|key, value| self.admit(key, value)),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
                *value = Value::Null;
            }
        }
    }

    /// Returns whether a key stays, and restricts its value.
    fn admit(&self, key: &str, value: &mut Value) -> bool {
        if let Some((_, rule)) = self.restricted.iter().find(|(name, _)| *name == key) {
            rule.apply(value);
            return true;
        }
        self.shown.split(' ').any(|name| name == key)
    }
}

impl Rule {
    fn apply(&self, value: &mut Value) {
        match (self, value) {
            (Self::Filtered(keys), value) => keys.apply(value),
            (Self::Config(keys), value) => {
                if value["Entrypoint"].get(0).is_some() {
                    value["Cmd"] = Value::Array(Vec::new());
                }
                keys.apply(value);
            }
            (Self::Program, Value::Array(words)) => {
                let texts = words.iter().map(|word| word.as_str().unwrap_or_default());
                *words = without_arguments(texts).into_iter().map(Value::from).collect();
            }
            (Self::Program, Value::String(line)) => {
                *line = program(line).unwrap_or_default().to_owned();
            }
            (Self::Emptied, value) => *value = Value::Array(Vec::new()),
            (_, Value::Array(items)) => items.iter_mut().for_each(|item| self.apply(item)),
            (Self::EachValue(keys), Value::Object(map)) => {
                map.values_mut().for_each(|value| keys.apply(value));
            }
            (Self::Keys, Value::Object(map)) => {
                map.values_mut().for_each(|value| *value = "".into());
            }
            (Self::Names, Value::String(setting)) => {
                setting.truncate(setting.find('=').map_or(setting.len(), |sign| sign + 1));
            }
            (Self::Summary, Value::String(error)) => error.truncate(without_cause(error).len()),
            (Self::WithoutCommand, Value::String(action)) => {
                if action.starts_with("exec_") {
                    action.truncate(action.find(':').unwrap_or(action.len()));
                }
            }
            // The rule was not made for a value of this type.
            (_, value) => *value = Value::Null,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::allowed::{CONTAINER, EVENT, LISTED_CONTAINER};

    #[test]
    fn annotations_of_listed_containers_have_no_values() {
        let mut list = json!([{ "HostConfig": { "Annotations": { "key": "hunter2" } } }]);

        LISTED_CONTAINER.apply(&mut list);

        assert_eq!(list, json!([{ "HostConfig": { "Annotations": { "key": "" } } }]));
    }

    #[test]
    fn commands_of_a_container_have_no_arguments() {
        let mut container = json!({
            "Path": "login",
            "Args": ["ann", "hunter2"],
            "Config": {
                "Entrypoint": ["login", "ann"],
                "Cmd": ["hunter2"],
                "Healthcheck": { "Test": ["CMD-SHELL", "check hunter2"], "Retries": 3 },
            },
        });
        let mut listed = json!({ "Command": "login ann hunter2" });

        CONTAINER.apply(&mut container);
        LISTED_CONTAINER.apply(&mut listed);

        let config = json!({
            "Entrypoint": ["login"],
            "Cmd": [],
            "Healthcheck": { "Test": ["CMD-SHELL", "check"], "Retries": 3 },
        });
        assert_eq!(container, json!({ "Path": "login", "Args": [], "Config": config }));
        assert_eq!(listed, json!({ "Command": "login" }));
    }

    #[test]
    fn keys_of_a_newer_engine_are_dropped_at_any_depth() {
        let mut container = json!({ "Id": "a", "Token": "hunter2", "Config": { "Image": "b", "Token": "hunter2" } });

        CONTAINER.apply(&mut container);

        assert_eq!(container, json!({ "Id": "a", "Config": { "Image": "b" } }));
    }

    #[test]
    fn container_has_no_cause_of_its_error_no_output_of_checks_and_no_driver_options() {
        let mut container = json!({
            "State": {
                "Error": "error while mounting volume: password=hunter2",
                "Health": { "Status": "unhealthy", "Log": [{ "Output": "hunter2" }] },
            },
            "NetworkSettings": { "Networks": { "shop": { "DriverOpts": { "key": "hunter2" } } } },
        });

        CONTAINER.apply(&mut container);

        let visible = json!({
            "State": {
                "Error": "error while mounting volume",
                "Health": { "Status": "unhealthy", "Log": [] },
            },
            "NetworkSettings": { "Networks": { "shop": { "DriverOpts": { "key": "" } } } },
        });
        assert_eq!(container, visible);
    }

    #[test]
    fn event_keeps_a_health_status_but_no_command() {
        let mut events = json!([{ "Action": "exec_start: login hunter2" }, { "Action": "health_status: healthy" }]);

        EVENT.apply(&mut events);

        let visible = json!([{ "Action": "exec_start" }, { "Action": "health_status: healthy" }]);
        assert_eq!(events, visible);
    }
}
