//! Describes a node with an engine: the machine as it is, and what its engine offers to tasks.

use node_containers::ENGINE;
use protocol::wire;

use super::ExecutorKind;

/// The type of plugins that name what a node runs tasks with. Managers take a node without any for
/// a Docker engine.
const RUNTIME: &str = "Runtime";

/// The runtime of a node that only runs containers, while its engine is unreachable.
const NO_RUNTIME: &str = "none";

/// The plugin for networks that span nodes. Only containers of the engine's own swarm mode can join
/// them.
const OVERLAY: (&str, &str) = ("Network", "overlay");

/// Returns the description of the machine with that by its engine.
pub(super) fn combined(
    mut machine: wire::NodeDescription,
    engine: wire::NodeDescription,
    kind: ExecutorKind,
) -> wire::NodeDescription {
    let own = machine.engine.get_or_insert_default();
    if kind == ExecutorKind::Docker {
        own.plugins.clear();
    }
    let engine = engine.engine.unwrap_or_default();
    // Without any answer so far, the version is unknown.
    if !engine.engine_version.is_empty() {
        own.engine_version = engine.engine_version;
    }
    if kind == ExecutorKind::Docker || !engine.labels.contains_key(ENGINE) {
        let is_usable =
            |plugin: &wire::PluginDescription| (&*plugin.r#type, &*plugin.name) != OVERLAY;
        own.plugins.extend(engine.plugins.into_iter().filter(is_usable));
    }
    own.labels.extend(engine.labels);
    if own.plugins.iter().all(|plugin| plugin.r#type != RUNTIME) {
        let (r#type, name) = (RUNTIME.to_owned(), NO_RUNTIME.to_owned());
        own.plugins.push(wire::PluginDescription { r#type, name });
    }
    own.plugins.sort_by(|a, b| (&a.r#type, &a.name).cmp(&(&b.r#type, &b.name)));
    machine
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plugins(names: &[(&str, &str)]) -> Vec<wire::PluginDescription> {
        let plugin = |(kind, name): &(&str, &str)| wire::PluginDescription {
            r#type: (*kind).to_owned(),
            name: (*name).to_owned(),
        };
        names.iter().map(plugin).collect()
    }

    fn described(
        hostname: &str,
        version: &str,
        (label, value): (&str, &str),
        names: &[(&str, &str)],
    ) -> wire::NodeDescription {
        let engine = wire::EngineDescription {
            engine_version: version.to_owned(),
            labels: [(label.to_owned(), value.to_owned())].into(),
            plugins: plugins(names),
        };
        wire::NodeDescription {
            hostname: hostname.to_owned(),
            engine: Some(engine),
            ..wire::NodeDescription::default()
        }
    }

    fn machine() -> wire::NodeDescription {
        described("node-1", "0.1.0", ("swarm.cgroups", "v2"), &[("Runtime", "process")])
    }

    #[test]
    fn node_offers_what_its_machine_and_its_engine_offer() {
        let found = [
            ("Network", "bridge"),
            ("Network", "overlay"),
            ("Runtime", "docker"),
            ("Volume", "local"),
        ];
        let engine = described("engine-1", "20.10.24", ("zone", "a"), &found);
        let check = |kind, expected: &[(&str, &str)]| {
            let found = combined(machine(), engine.clone(), kind);
            assert_eq!(found.hostname, "node-1");
            let engine = found.engine.unwrap();
            assert_eq!(engine.engine_version, "20.10.24");
            assert_eq!((&*engine.labels["swarm.cgroups"], &*engine.labels["zone"]), ("v2", "a"));
            assert_eq!(engine.plugins, plugins(expected));
        };
        let [bridge, _, docker, local] = found;
        check(ExecutorKind::Auto, &[bridge, docker, ("Runtime", "process"), local]);
        check(ExecutorKind::Docker, &[bridge, docker, local]);
    }

    #[test]
    fn node_without_its_engine_runs_no_containers() {
        for (kind, runtime) in [(ExecutorKind::Auto, "process"), (ExecutorKind::Docker, "none")] {
            let unreachable = described("", "", (ENGINE, "unreachable: no such socket"), &[]);
            let engine = combined(machine(), unreachable, kind).engine.unwrap();
            assert_eq!(engine.plugins, plugins(&[("Runtime", runtime)]));
            assert_eq!((engine.labels.len(), &*engine.engine_version), (2, "0.1.0"));
        }
    }

    #[test]
    fn only_a_node_for_containers_uses_an_engine_in_swarm_mode() {
        for (kind, runtime) in [(ExecutorKind::Auto, "process"), (ExecutorKind::Docker, "docker")] {
            let found = [("Runtime", "docker")];
            let engine = described("engine-1", "20.10.24", (ENGINE, "in swarm mode"), &found);
            let engine = combined(machine(), engine, kind).engine.unwrap();
            assert_eq!(engine.plugins, plugins(&[("Runtime", runtime)]));
            assert_eq!(engine.labels[ENGINE], "in swarm mode");
        }
    }
}
