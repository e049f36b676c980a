//! Describes the machine of a node in the words of its engine.

pub(crate) mod engine_report;
pub(crate) mod node_devices;

use std::collections::BTreeSet;

use protocol::wire;
use serde_json::Value;

use crate::engine::answers::{text, texts};
use crate::kind::ENGINE;

/// The plugin of nodes that run containers for this daemon.
const RUNTIME: &str = "docker";

/// Why an engine in swarm mode is left alone: it would offer the same machine twice.
const SWARM_MODE: &str = "in swarm mode: it is a node itself, and only --executor docker uses it";

/// Returns the description of a node. The agent adds the certificates.
pub(crate) fn description(info: &Value, plugins: &[Value]) -> wire::NodeDescription {
    let status = (info["Swarm"]["LocalNodeState"] == "active").then_some((ENGINE, SWARM_MODE));
    let number = |name: &str| info[name].as_i64().unwrap_or_default();
    // The last one of several labels with the same name counts.
    let labels = texts(&info["Labels"]).filter_map(|label| label.split_once('='));
    let labels = labels.chain(status).map(|(name, value)| (name.to_owned(), value.to_owned()));
    wire::NodeDescription {
        hostname: text(&info["Name"]).to_owned(),
        platform: Some(wire::Platform {
            architecture: text(&info["Architecture"]).to_owned(),
            os: text(&info["OSType"]).to_owned(),
        }),
        resources: Some(wire::Resources {
            nano_cpus: number("NCPU").saturating_mul(1_000_000_000),
            memory_bytes: number("MemTotal"),
            generic: Vec::new(),
        }),
        engine: Some(wire::EngineDescription {
            engine_version: text(&info["ServerVersion"]).to_owned(),
            labels: labels.collect(),
            plugins: described_plugins(info, plugins),
        }),
        ..wire::NodeDescription::default()
    }
}

/// Whether an answer of an engine says that it is in swarm mode. No other answer has the label.
pub(crate) fn is_node(description: &wire::NodeDescription) -> bool {
    description.engine.as_ref().is_some_and(|engine| engine.labels.contains_key(ENGINE))
}

/// Returns the description of a node whose engine does not answer. It keeps the last labels of the
/// engine, because running tasks may have constraints on them.
pub(crate) fn unreachable(mut last: wire::NodeDescription, reason: &str) -> wire::NodeDescription {
    let engine = last.engine.get_or_insert_default();
    engine.plugins.clear();
    engine.labels.insert(ENGINE.to_owned(), format!("unreachable: {reason}"));
    last
}

/// Returns the built-in plugins and the enabled ones of those that are installed, each once.
fn described_plugins(info: &Value, installed: &[Value]) -> Vec<wire::PluginDescription> {
    let mut found = BTreeSet::new();
    let mut insert = |r#type: &str, name: &str| {
        found.insert((r#type.to_owned(), name.to_owned()));
    };
    insert("Runtime", RUNTIME);
    for kind in ["Volume", "Network", "Authorization", "Log"] {
        texts(&info["Plugins"][kind]).for_each(|name| insert(kind, name));
    }
    for plugin in installed.iter().filter(|plugin| plugin["Enabled"] == true) {
        let Some(name) = plugin["Name"].as_str() else { continue };
        // For example `docker.volumedriver/1.0`.
        let interfaces = texts(&plugin["Config"]["Interface"]["Types"]);
        for interface in interfaces.filter_map(|interface| interface.strip_prefix("docker.")) {
            match interface.split('/').next().unwrap_or_default() {
                "volumedriver" => insert("Volume", name),
                "networkdriver" => insert("Network", name),
                "logdriver" => insert("Log", name),
                other => insert(other, name),
            }
        }
    }
    found.into_iter().map(|(r#type, name)| wire::PluginDescription { r#type, name }).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn engine_describes_its_machine() {
        let info = json!({
            "Name": "host-1",
            "OSType": "linux",
            "Architecture": "x86_64",
            "NCPU": 4,
            "MemTotal": 1024,
            "ServerVersion": "20.10.24",
            "Labels": ["zone=a", "zone=b=c", "none"],
            "Plugins": {
                "Volume": ["local"],
                "Network": ["bridge", "host"],
                "Authorization": null,
                "Log": ["json-file"],
            },
        });
        let found = description(&info, &[]);
        assert_eq!(found.hostname, "host-1");
        let platform = found.platform.unwrap();
        assert_eq!((&*platform.os, &*platform.architecture), ("linux", "x86_64"));
        let resources = found.resources.unwrap();
        assert_eq!((resources.nano_cpus, resources.memory_bytes), (4_000_000_000, 1024));
        let engine = found.engine.unwrap();
        assert_eq!(engine.engine_version, "20.10.24");
        assert_eq!(engine.labels, [("zone".to_owned(), "b=c".to_owned())].into());
        let plugins = engine.plugins.iter().map(|plugin| (&*plugin.r#type, &*plugin.name));
        let expected = [
            ("Log", "json-file"),
            ("Network", "bridge"),
            ("Network", "host"),
            ("Runtime", "docker"),
            ("Volume", "local"),
        ];
        assert_eq!(plugins.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn engine_in_swarm_mode_says_so() {
        for (state, expected) in [("active", Some(SWARM_MODE)), ("inactive", None)] {
            let info = json!({ "Swarm": { "LocalNodeState": state } });
            let found = description(&info, &[]);
            let labels = found.engine.unwrap().labels;
            assert_eq!(labels.get(ENGINE).map(String::as_str), expected, "{state}");
        }
    }

    #[test]
    fn installed_plugins_count_while_they_are_enabled() {
        let plugin = |name: &str, enabled: bool, types: &[&str]| json!({ "Name": name, "Enabled": enabled, "Config": { "Interface": { "Types": types } } });
        let installed = [
            plugin("nfs", true, &["docker.volumedriver/1.0", "other.thing/1.0"]),
            plugin("weave", true, &["docker.networkdriver/1.0", "docker.ipamdriver/1.0"]),
            plugin("loki", true, &["docker.logdriver/1.0"]),
            plugin("off", false, &["docker.volumedriver/1.0"]),
        ];
        let found = described_plugins(&Value::Null, &installed);
        let found = found.iter().map(|plugin| (&*plugin.r#type, &*plugin.name));
        let expected = [
            ("Log", "loki"),
            ("Network", "weave"),
            ("Runtime", "docker"),
            ("Volume", "nfs"),
            ("ipamdriver", "weave"),
        ];
        assert_eq!(found.collect::<Vec<_>>(), expected);
    }
}
