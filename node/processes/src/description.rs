//! Describes the machine of a node: hostname, platform, resources and engine.

use std::{io, thread::available_parallelism};

use nix::{
    sys::{sysinfo::sysinfo, utsname::uname},
    unistd::gethostname,
};
use protocol::wire;

use super::{Config, cgroup_hierarchies::CgroupHierarchies};

/// The plugin of nodes that can run tasks with the image `host`.
const RUNTIME: &str = "process";

/// The engine label that describes the available cgroup controllers.
const CONTROL_GROUPS: &str = "swarm.cgroups";

/// Returns the current description of the machine. The agent adds the certificates and the FIPS mode.
pub(super) fn describe(
    config: &Config,
    hierarchies: &CgroupHierarchies,
) -> io::Result<wire::NodeDescription> {
    let hostname = match &config.hostname {
        Some(hostname) => hostname.clone(),
        None => gethostname()?.to_string_lossy().into_owned(),
    };
    let memory_bytes = sysinfo()?.ram_total();
    let processors = available_parallelism()?.get();
    Ok(wire::NodeDescription {
        hostname,
        platform: Some(wire::Platform {
            architecture: uname()?.machine().to_string_lossy().into_owned(),
            os: "linux".into(),
        }),
        resources: Some(wire::Resources {
            nano_cpus: i64::try_from(processors).map_err(io::Error::other)? * 1_000_000_000,
            memory_bytes: i64::try_from(memory_bytes).map_err(io::Error::other)?,
            generic: config.generic_resources.clone(),
        }),
        engine: Some(wire::EngineDescription {
            engine_version: env!("CARGO_PKG_VERSION").into(),
            labels: [(CONTROL_GROUPS.to_owned(), hierarchies.describe())].into(),
            plugins: vec![wire::PluginDescription {
                r#type: "Runtime".into(),
                name: RUNTIME.into(),
            }],
        }),
        ..Default::default()
    })
}

#[cfg(test)]
mod tests {
    use procfs::{Current, Meminfo};

    use super::*;

    #[test]
    fn the_machine_is_described() {
        let mut config = Config::new("/nowhere".into());
        let hierarchies = CgroupHierarchies::default();
        let found = describe(&config, &hierarchies).unwrap();
        assert!(!found.hostname.is_empty());
        let platform = found.platform.unwrap();
        assert_eq!(
            (platform.os.as_str(), platform.architecture.as_str()),
            ("linux", std::env::consts::ARCH)
        );
        let resources = found.resources.unwrap();
        assert!(resources.nano_cpus >= 1_000_000_000 && resources.nano_cpus % 1_000_000_000 == 0);
        let memory = Meminfo::current().unwrap().mem_total;
        assert_eq!(resources.memory_bytes, i64::try_from(memory).unwrap());
        let engine = found.engine.unwrap();
        assert_eq!(engine.labels[CONTROL_GROUPS], "none: not looked for");
        let plugins = engine.plugins;
        assert_eq!(plugins.len(), 1);
        assert_eq!((plugins[0].r#type.as_str(), plugins[0].name.as_str()), ("Runtime", "process"));

        config.hostname = Some("node-1".into());
        assert_eq!(describe(&config, &hierarchies).unwrap().hostname, "node-1");
    }
}
