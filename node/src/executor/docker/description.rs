//! Describes the machine of a node in the words of its engine.

use std::collections::BTreeSet;

use bollard::models::{LocalNodeState, Plugin, SystemInfo};
use protocol::wire;

use super::engine::EngineError;
use crate::executor::description::ENGINE;

/// The plugin of nodes that run containers for this daemon.
const RUNTIME: &str = "docker";

/// Why an engine in swarm mode is left alone: it would offer the same machine twice.
const SWARM_MODE: &str = "in swarm mode: it is a node itself, and only --executor docker uses it";

/// Returns the description of a node. The agent adds the certificates.
pub(super) fn description(info: SystemInfo, plugins: Vec<Plugin>) -> wire::NodeDescription {
    let plugins = described_plugins(&info, plugins);
    let state = info.swarm.and_then(|swarm| swarm.local_node_state);
    let status = (state == Some(LocalNodeState::ACTIVE)).then_some((ENGINE, SWARM_MODE));
    // The last one of several labels with the same name counts.
    let labels = info.labels.iter().flatten().filter_map(|label| label.split_once('='));
    let labels = labels.chain(status).map(|(name, value)| (name.to_owned(), value.to_owned()));
    wire::NodeDescription {
        hostname: info.name.unwrap_or_default(),
        platform: Some(wire::Platform {
            architecture: info.architecture.unwrap_or_default(),
            os: info.os_type.unwrap_or_default(),
        }),
        resources: Some(wire::Resources {
            nano_cpus: info.ncpu.unwrap_or_default().saturating_mul(1_000_000_000),
            memory_bytes: info.mem_total.unwrap_or_default(),
            generic: Vec::new(),
        }),
        engine: Some(wire::EngineDescription {
            engine_version: info.server_version.unwrap_or_default(),
            labels: labels.collect(),
            plugins,
        }),
        ..wire::NodeDescription::default()
    }
}

/// Whether an answer of an engine says that it is in swarm mode. No other answer has the label.
pub(super) fn is_node(description: &wire::NodeDescription) -> bool {
    description.engine.as_ref().is_some_and(|engine| engine.labels.contains_key(ENGINE))
}

/// Returns the description of a node whose engine does not answer. It keeps the last labels of the
/// engine, because running tasks may have constraints on them.
pub(super) fn unreachable(
    mut last: wire::NodeDescription,
    error: &EngineError,
) -> wire::NodeDescription {
    let engine = last.engine.get_or_insert_default();
    engine.plugins.clear();
    engine.labels.insert(ENGINE.to_owned(), format!("unreachable: {error}"));
    last
}

/// Returns the built-in plugins and the enabled ones of those that are installed, each once.
fn described_plugins(info: &SystemInfo, installed: Vec<Plugin>) -> Vec<wire::PluginDescription> {
    let mut found = BTreeSet::new();
    let mut insert = |r#type: &str, name: &str| {
        found.insert((r#type.to_owned(), name.to_owned()));
    };
    insert("Runtime", RUNTIME);
    let built_in = info.plugins.clone().unwrap_or_default();
    built_in.volume.iter().flatten().for_each(|name| insert("Volume", name));
    built_in.network.iter().flatten().for_each(|name| insert("Network", name));
    built_in.authorization.iter().flatten().for_each(|name| insert("Authorization", name));
    built_in.log.iter().flatten().for_each(|name| insert("Log", name));
    for plugin in installed.into_iter().filter(|plugin| plugin.enabled) {
        // For example `docker.volumedriver/1.0`.
        let interfaces = plugin.config.interface.types.iter();
        for interface in interfaces.filter_map(|interface| interface.strip_prefix("docker.")) {
            match interface.split('/').next().unwrap_or_default() {
                "volumedriver" => insert("Volume", &plugin.name),
                "networkdriver" => insert("Network", &plugin.name),
                "logdriver" => insert("Log", &plugin.name),
                other => insert(other, &plugin.name),
            }
        }
    }
    found.into_iter().map(|(r#type, name)| wire::PluginDescription { r#type, name }).collect()
}

#[cfg(test)]
mod tests {
    use bollard::models::{PluginConfig, PluginConfigInterface};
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
        let found = description(serde_json::from_value(info).unwrap(), Vec::new());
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
            let found = description(serde_json::from_value(info).unwrap(), Vec::new());
            let labels = found.engine.unwrap().labels;
            assert_eq!(labels.get(ENGINE).map(String::as_str), expected, "{state}");
        }
    }

    #[test]
    fn installed_plugins_count_while_they_are_enabled() {
        let plugin = |name: &str, enabled: bool, types: &[&str]| Plugin {
            name: name.to_owned(),
            enabled,
            config: PluginConfig {
                interface: PluginConfigInterface {
                    types: types.iter().map(|text| (*text).to_owned()).collect(),
                    ..PluginConfigInterface::default()
                },
                ..PluginConfig::default()
            },
            ..Plugin::default()
        };
        let installed = vec![
            plugin("nfs", true, &["docker.volumedriver/1.0", "other.thing/1.0"]),
            plugin("weave", true, &["docker.networkdriver/1.0", "docker.ipamdriver/1.0"]),
            plugin("loki", true, &["docker.logdriver/1.0"]),
            plugin("off", false, &["docker.volumedriver/1.0"]),
        ];
        let found = described_plugins(&SystemInfo::default(), installed);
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
