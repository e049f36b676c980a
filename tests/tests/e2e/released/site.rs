//! Machines with the daemons of the last release, a machine for their clients, and a project folder.

use std::{fs, path::PathBuf, process::Command, sync::Arc};

use nix::sys::signal::Signal;
use tempfile::TempDir;

use super::{Version, outputs_of};
use crate::{
    daemon::{Daemon, Place},
    docker_engine::Engine,
    network::Network,
    swarm,
    volumes::await_output,
};

/// The number of machines in the cluster. The first has the manager `h0`, and the others have workers.
pub(super) const HOSTS: usize = 3;

/// The number of the machine outside the cluster.
pub(super) const CLIENT: usize = HOSTS;

pub(super) struct Site {
    nodes: Vec<Daemon>,
    pub(super) engines: Vec<Engine>,
    pub(super) network: Arc<Network>,
    /// The version of `swarmctl`, which is upgraded together with the manager.
    client: Version,
    folder: TempDir,
}

impl Site {
    pub(super) fn start() -> Self {
        let network = Arc::new(Network::of(CLIENT + 1));
        let engines = Vec::from_iter((0..HOSTS).map(|host| Engine::on(&network, host)));
        let folder = TempDir::new().expect("a folder");

        let mut site =
            Self { nodes: Vec::new(), engines, network, client: Version::Released, folder };
        for host in 0..HOSTS {
            site.start_node(host);
        }
        site
    }

    fn start_node(&mut self, host: usize) {
        let mut node = Daemon::at(Place {
            address: format!("{}:4242", self.network.host(host)),
            network: Some(self.network.file(host)),
            engine: self.engines[host].host(),
            ..Place::here(&format!("h{host}"))
        });
        node.install(&Version::Released.program("swarmd"));

        match self.nodes.first() {
            Some(manager) => node.spawn_with_words(&swarm::invitation(manager, "worker")),
            None => node.launch(),
        }
        self.nodes.push(node);
        await_output(self.manager(), &format!("node inspect h{host}"), "State : READY");
    }

    /// Replaces the daemon of a host, and waits until the manager has heard from the new one.
    pub(super) fn upgrade(&mut self, host: usize) {
        let node = &mut self.nodes[host];
        assert!(node.end(Signal::SIGTERM).success());
        node.install(&Version::UnderTest.program("swarmd"));
        node.spawn();

        if host == 0 {
            self.client = Version::UnderTest;
        }

        let version = concat!("swarmd ", env!("CARGO_PKG_VERSION"));
        await_output(self.manager(), &format!("node inspect h{host}"), version);
    }

    pub(super) fn manager(&self) -> &Daemon {
        &self.nodes[0]
    }

    /// Returns the path of a file in the folder in which all commands run.
    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("it can be created");
        fs::write(path, text).expect("it can be written");
    }

    /// Runs `swarmctl` on the machine of the manager, and returns both its outputs. It must succeed.
    #[track_caller]
    pub(super) fn run(&self, line: &str) -> String {
        let outcome = self.try_run(line);
        outcome.unwrap_or_else(|error| panic!("{:?} swarmctl {line}: {error}", self.client))
    }

    pub(super) fn try_run(&self, line: &str) -> Result<String, String> {
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net={}", self.engines[0].network().display()))
            .arg(self.client.program("swarmctl"))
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
