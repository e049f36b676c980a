//! The machines that all sequences share: a manager, a worker, a host for Compose, and the user's own machine.

use std::{env, ffi::OsString, fs, path::PathBuf};

use nix::sys::signal::Signal;
use tempfile::TempDir;

use super::project::{IMAGE_VERSIONS, store_image};
use crate::{
    daemon::{binary, eventually},
    docker_engine::{Engine, IMAGE},
    operators::Context,
    routers::{CLIENT, Hosts},
    swarm::Swarm,
};

const MANAGER: usize = 0;
const WORKER: usize = 1;
const COMPOSE_HOST: usize = 2;

/// Where a user works, and where the containers then run. Engines are given by their sockets.
#[derive(Clone)]
pub(super) struct Site {
    /// The program and the arguments that precede every command.
    pub(super) program: Vec<OsString>,
    /// The network namespace of the user's machine.
    pub(super) namespace: PathBuf,
    /// The engine on which the user builds.
    pub(super) own_engine: PathBuf,
    /// The engines that run containers.
    pub(super) engines: Vec<PathBuf>,
    /// The engine that stores external volumes.
    pub(super) external_engine: PathBuf,
    /// The address at which ports are published.
    pub(super) host: String,
}

pub(super) struct Sites {
    pub(super) compose: Site,
    pub(super) manager: Site,
    pub(super) context: Site,
}

pub(super) struct Machines {
    hosts: Hosts,
    /// Holds the context, and the files from which the images are built.
    folder: TempDir,
}

impl Machines {
    pub(super) fn start() -> Self {
        let mut hosts = Hosts::without_nodes(Engine::on);
        hosts.engines.push(Engine::on(&hosts.network, CLIENT));
        let swarm = Swarm::on(vec![hosts.place(MANAGER)]);
        let worker = swarm.worker(hosts.place(WORKER));
        hosts.nodes = swarm.managers.into_iter().chain([worker]).collect();

        let folder = TempDir::new().expect("a temporary folder");
        Context::create(hosts.manager(), folder.path(), "admin", "");

        let machines = Self { hosts, folder };
        (0..IMAGE_VERSIONS).for_each(|version| machines.build_store_image(version));
        machines
    }

    /// Builds one version of the image of `db` on each machine where a user works.
    fn build_store_image(&self, version: usize) {
        let context = self.folder.path().join("image");
        let recipe = format!("FROM {IMAGE}\nCOPY version /modules/version\nVOLUME /store\n");
        fs::create_dir_all(&context).expect("a folder");
        fs::write(context.join("Dockerfile"), recipe).expect("a file");
        fs::write(context.join("version"), format!("image {version}\n")).expect("a file");

        let build = format!("build --quiet --tag {} {}", store_image(version), context.display());
        for machine in [MANAGER, COMPOSE_HOST, CLIENT] {
            self.hosts.engines[machine].docker(&build);
        }
    }

    pub(super) fn sites(&self) -> Sites {
        let compose = env::var_os("SWARM_TEST_COMPOSE").expect("SWARM_TEST_COMPOSE names Compose");
        let swarmctl = |flag: &str, path: PathBuf| -> Vec<OsString> {
            vec![binary("swarmctl").into(), flag.into(), path.into()]
        };
        let through_socket = swarmctl("--socket", self.hosts.manager().socket());
        let through_context = swarmctl("--context", self.folder.path().join("admin"));

        Sites {
            compose: self.site(vec![compose], COMPOSE_HOST, &[COMPOSE_HOST]),
            manager: self.site(through_socket, MANAGER, &[MANAGER, WORKER]),
            context: Site {
                external_engine: self.hosts.engines[WORKER].socket(),
                ..self.site(through_context, CLIENT, &[MANAGER, WORKER])
            },
        }
    }

    fn site(&self, program: Vec<OsString>, workplace: usize, servers: &[usize]) -> Site {
        let socket = |machine: usize| self.hosts.engines[machine].socket();
        Site {
            program,
            namespace: self.hosts.network.file(workplace),
            own_engine: socket(workplace),
            engines: servers.iter().copied().map(socket).collect(),
            external_engine: socket(servers[0]),
            host: self.hosts.network.host(servers[0]),
        }
    }

    pub(super) fn restart_engines(&mut self) {
        for engine in &mut self.hosts.engines[..=COMPOSE_HOST] {
            engine.end(Signal::SIGTERM);
            engine.launch();
        }
        eventually("nodes with engines", || {
            let nodes = self.hosts.manager().swarmctl("node ls");
            if nodes.contains("engine") { Err(nodes) } else { Ok(()) }
        });
    }
}
