//! The health check of a container as its engine runs it, after merging the spec with the image.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use serde_json::Value;

use super::check_schedule::CheckSchedule;
use crate::engine::answers::{items, keys, text, texts};

const DEFAULT_SHELL: [&str; 2] = ["/bin/sh", "-c"];
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// Where programs keep files that need no initialisation.
const SCRATCH_FOLDERS: [&str; 6] =
    ["/tmp", "/run", "/dev/shm", "/var/tmp", "/var/run", "/var/cache"];

#[derive(Clone, Debug)]
pub(crate) struct ObservedCheck {
    pub(crate) command: Vec<String>,
    pub(crate) timeout: Duration,
    pub(crate) schedule: CheckSchedule,
    /// The path on the host for each writable mount, by its target.
    pub(crate) data_sources: BTreeMap<String, PathBuf>,
    /// Whether a tmpfs may hold data, which each start then initialises again.
    pub(crate) has_data_in_memory: bool,
    /// Whether it has labels for Traefik, which sends no requests until the engine itself calls it healthy.
    pub(crate) is_behind_traefik: bool,
}

impl ObservedCheck {
    /// Reads the inspection of a container. Returns `None` if it has no check.
    pub(crate) fn read(container: &Value) -> Option<Self> {
        let config = &container["Config"];
        let command = command(config)?;
        let nanoseconds = config["Healthcheck"]["Timeout"].as_u64().filter(|time| *time > 0);

        let mut in_memory =
            Vec::from_iter(keys(&container["HostConfig"]["Tmpfs"]).map(String::as_str));
        let mut data_sources = BTreeMap::new();
        for mount in items(&container["Mounts"]).filter(|mount| mount["RW"] == true) {
            let target = text(&mount["Destination"]);
            if mount["Type"] == "tmpfs" {
                in_memory.push(target);
            } else {
                let mut source = PathBuf::from(text(&mount["Source"]));
                source.extend(Path::new(subpath(container, target)));
                data_sources.insert(target.to_owned(), source);
            }
        }

        Some(Self {
            command,
            timeout: nanoseconds.map_or(DEFAULT_TIMEOUT, Duration::from_nanos),
            schedule: CheckSchedule::read(container),
            data_sources,
            has_data_in_memory: !in_memory.into_iter().all(is_scratch),
            is_behind_traefik: keys(&config["Labels"]).any(|key| key.starts_with("traefik.")),
        })
    }
}

fn command(config: &Value) -> Option<Vec<String>> {
    let mut test = texts(&config["Healthcheck"]["Test"]);
    let own_shell = Vec::from_iter(texts(&config["Shell"]));

    let interpreter = match test.next()? {
        "CMD" => Vec::new(),
        "CMD-SHELL" if own_shell.is_empty() => DEFAULT_SHELL.into(),
        "CMD-SHELL" => own_shell,
        _ => return None,
    };
    Some(interpreter.into_iter().chain(test).map(str::to_owned).collect())
}

fn subpath<'c>(container: &'c Value, target: &str) -> &'c str {
    let requested =
        items(&container["HostConfig"]["Mounts"]).find(|mount| mount["Target"] == target);
    requested.map_or("", |mount| text(&mount["VolumeOptions"]["Subpath"]))
}

fn is_scratch(target: &str) -> bool {
    SCRATCH_FOLDERS.iter().any(|folder| Path::new(target).starts_with(folder))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn script_runs_in_the_shell_of_the_image() {
        let config =
            json!({ "Shell": ["bash", "-c"], "Healthcheck": { "Test": ["CMD-SHELL", "a b"] } });

        assert_eq!(command(&config).unwrap(), ["bash", "-c", "a b"]);
    }

    #[test]
    fn tmpfs_counts_as_data_outside_of_scratch_folders() {
        for (target, expected) in [("/run/app", false), ("/var/lib/mysql", true)] {
            let container = json!({
                "Config": { "Healthcheck": { "Test": ["CMD", "true"] } },
                "HostConfig": { "Tmpfs": { target: "" } },
            });

            assert_eq!(ObservedCheck::read(&container).unwrap().has_data_in_memory, expected);
        }
    }
}
