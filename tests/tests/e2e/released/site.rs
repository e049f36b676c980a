//! Machines and a project folder, for tests that run the programs of the last release beside those under test.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
};

use tempfile::TempDir;

use super::outputs_of;
use crate::{
    daemon::{Daemon, Place, binary},
    docker_engine::Engine,
    network::Network,
    swarm,
    volumes::await_output,
};

/// The variable that names the folder with the programs of the last release. `.ci/released` builds them.
const FOLDER_VARIABLE: &str = "SWARM_TEST_RELEASED";

#[derive(Clone, Copy, Debug)]
pub(super) enum Version {
    Released,
    UnderTest,
}

impl Version {
    pub(super) fn program(self, name: &str) -> PathBuf {
        match self {
            Self::Released => {
                let folder = env::var_os(FOLDER_VARIABLE);
                Path::new(&folder.expect("SWARM_TEST_RELEASED names a folder")).join(name)
            }
            Self::UnderTest => binary(name).to_owned(),
        }
    }
}

/// The first machine has the manager `h0`, and all others have workers.
pub(super) struct Site {
    pub(super) nodes: Vec<Daemon>,
    pub(super) engines: Vec<Engine>,
    folder: TempDir,
}

impl Site {
    pub(super) fn start(daemons: Version, machines: usize) -> Self {
        let program = daemons.program("swarmd");
        let network = Arc::new(Network::of(machines));
        let engines = Vec::from_iter((0..machines).map(|machine| Engine::on(&network, machine)));
        let mut site =
            Self { nodes: Vec::new(), engines, folder: TempDir::new().expect("a folder") };

        for machine in 0..machines {
            let mut node = Daemon::at(Place {
                address: format!("{}:4242", network.host(machine)),
                network: Some(network.file(machine)),
                engine: site.engines[machine].host(),
                ..Place::here(&format!("h{machine}"))
            });
            node.install(&program);

            match site.nodes.first() {
                Some(manager) => node.spawn_with_words(&swarm::invitation(manager, "worker")),
                None => node.launch(),
            }
            site.nodes.push(node);
            await_output(site.manager(), &format!("node inspect h{machine}"), "State : READY");
        }
        site
    }

    pub(super) fn manager(&self) -> &Daemon {
        &self.nodes[0]
    }

    /// Returns the path of a file in the folder in which all commands run.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("it can be created");
        fs::write(path, text).expect("it can be written");
    }

    /// Runs `swarmctl` on the machine of the manager, and returns both its outputs. It must succeed.
    #[track_caller]
    pub(super) fn run(&self, client: Version, line: &str) -> String {
        let outcome = self.try_run(client, line);
        outcome.unwrap_or_else(|error| panic!("{client:?} swarmctl {line}: {error}"))
    }

    pub(super) fn try_run(&self, client: Version, line: &str) -> Result<String, String> {
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net={}", self.engines[0].network().display()))
            .arg(client.program("swarmctl"))
            .args(line.split(' '))
            .current_dir(self.folder.path())
            .env("SWARM_SOCKET", self.manager().socket())
            .env("DOCKER_HOST", self.engines[0].host())
            .env("DOCKER_CONFIG", self.manager().docker_config())
            .env("XDG_STATE_HOME", self.path("client-state"))
            .env_remove("CI");

        outputs_of(&mut command)
    }
}
