//! The `swarmctl` of the last release still reads from the daemons under test. Each of its changes is refused with the
//! advice to upgrade it.

use std::{fs, process::Command};

use serde_json::Value;
use tempfile::TempDir;

use super::{Version, outputs_of};
use crate::{
    checks::require,
    daemon::{Daemon, NO_ENGINE, eventually},
    swarm::Swarm,
    volume_data::assert_has,
};

pub(super) const PROJECT: &str = "
name: shop
services:
  web:
    image: host
    command: sh -c 'echo web is ready; exec sleep 1000'
    configs: [settings]
    deploy: {update_config: {monitor: 1s}}
configs:
  settings: {content: color=blue}
";

/// The commands that only read, each with a part of its output.
const READS: [(&str, &str); 9] = [
    ("ls", "shop"),
    ("ps", "shop_web.1"),
    ("logs web", "web is ready"),
    ("stack history shop", "completed"),
    ("service ls", "1/1"),
    ("service inspect shop_web", "sleep 1000"),
    ("service logs shop_web", "web is ready"),
    ("node ls", "READY"),
    ("node inspect m1", "m1"),
];

const CHANGES: [&str; 13] = [
    "up --resolve-image never",
    "stack deploy --resolve-image never -c compose.yml other",
    "stop",
    "restart",
    "scale web=2",
    "down",
    "stack rm shop",
    "run --rm web true",
    "service create --name other --image host --command true",
    "service update shop_web --env COLOR=red",
    "service scale shop_web=2",
    "service rm shop_web",
    "secret create password -f compose.yml",
];

/// Between them, these listings show the effect of each of the [`CHANGES`].
const LISTINGS: [&str; 5] =
    ["config ls -q", "network ls -q", "secret ls -q", "service ls -q", "task ls --all -q"];

/// A machine with both versions of `swarmctl`, and the folder of the project.
pub(super) struct Laptop {
    folder: TempDir,
}

impl Laptop {
    pub(super) fn with_project(text: &str) -> Self {
        let laptop = Self { folder: TempDir::new().expect("a folder") };
        laptop.write_project(text);
        laptop
    }

    fn write_project(&self, text: &str) {
        fs::write(self.folder.path().join("compose.yml"), text).expect("it can be written");
    }

    /// Runs `swarmctl` in the folder, and returns both its outputs.
    pub(super) fn run(
        &self,
        client: Version,
        manager: &Daemon,
        line: &str,
    ) -> Result<String, String> {
        let mut command = Command::new(client.program("swarmctl"));
        command
            .args(line.split(' '))
            .current_dir(self.folder.path())
            .env("SWARM_SOCKET", manager.socket())
            .env("DOCKER_HOST", NO_ENGINE)
            .env("DOCKER_CONFIG", self.folder.path())
            .env("XDG_STATE_HOME", self.folder.path());

        outputs_of(&mut command)
    }
}

/// Of the two managers, one leads, and the other forwards the calls.
#[test]
#[ignore = "needs SWARM_TEST_RELEASED: --include-ignored"]
fn released_swarmctl_reads_and_is_refused_before_any_change() {
    let swarm = Swarm::of(2);
    let first = &swarm.managers[0];
    let laptop = Laptop::with_project(PROJECT);
    laptop.run(Version::UnderTest, first, "up --resolve-image never").expect("it is deployed");
    let before = observe(first);

    laptop.write_project(&PROJECT.replace("blue", "red"));
    for manager in &swarm.managers {
        check_reads(&laptop, manager);
        check_refusals(&laptop, manager);
    }

    assert_eq!(observe(first), before);
}

fn check_reads(laptop: &Laptop, manager: &Daemon) {
    for (line, expected) in READS {
        eventually(line, || {
            let output = laptop.run(Version::Released, manager, line)?;
            require(output.contains(expected), output)
        });
    }
}

fn check_refusals(laptop: &Laptop, manager: &Daemon) {
    for line in CHANGES {
        let refusal = laptop.run(Version::Released, manager, line).expect_err(line);
        assert_has(&format!("{line}: {refusal}"), "upgrade swarmctl");
    }
}

/// Returns the objects of the cluster, the spec of the service and the revisions of the project.
fn observe(manager: &Daemon) -> Vec<String> {
    let json = |line: &str| -> Value {
        serde_json::from_str(&manager.swarmctl(&format!("{line} --format json"))).expect("JSON")
    };

    let mut observed = Vec::from(LISTINGS.map(|line| manager.swarmctl(line)));
    observed.push(json("service inspect shop_web")["service"]["spec"].to_string());
    observed.push(json("stack history shop").to_string());
    observed
}
