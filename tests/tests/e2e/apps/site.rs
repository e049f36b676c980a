//! Up to three servers with the image of all applications, and the folder of the project `app`.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::Duration,
};

use tempfile::TempDir;

use crate::{
    daemon::{Place, binary, eventually_after},
    docker_engine::Engine,
    network::within,
    routers::{CLIENT, Hosts},
    swarm::Swarm,
};

const IMAGE: &str = "apps:1";
pub(super) const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/apps/files");

/// How much longer than usual the containers get to be healthy after a boot.
const BOOT_TIME: Duration = Duration::from_secs(180);

pub(super) struct Site {
    hosts: Hosts,
    /// How many of the hosts are used.
    server_count: usize,
    folder: TempDir,
    /// The hosts without power.
    dark: Vec<usize>,
}

/// Returns the file system of the image. A script makes it, unless it is newer than that script.
pub(super) fn archive(script: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{script}.tar"));
    let script_path = Path::new(FILES).join(format!("{script}.sh"));

    let modified = |file: &Path| file.metadata().and_then(|found| found.modified()).ok();
    if modified(&path) < modified(&script_path) {
        let status = Command::new("sh").arg(&script_path).arg(&path).status().expect("sh starts");
        assert!(status.success());
    }
    path
}

impl Site {
    pub(super) fn new(image_script: &str) -> Self {
        Self::with_servers(image_script, CLIENT)
    }

    pub(super) fn with_servers(image_script: &str, server_count: usize) -> Self {
        let hosts = Hosts::without_nodes(Engine::on);
        for engine in &hosts.engines[..server_count] {
            engine.docker(&format!("import {} {IMAGE}", archive(image_script).display()));
        }

        let folder = tempfile::tempdir().expect("a folder");
        Self { hosts, server_count, folder, dark: Vec::new() }
    }

    /// Returns the folder of the project.
    pub(super) fn path(&self) -> &Path {
        self.folder.path()
    }

    pub(super) fn clear_folder(&mut self) {
        self.folder = tempfile::tempdir().expect("a folder");
    }

    pub(super) fn write_project(&self, files: &[(&str, &str)]) {
        for (name, text) in files {
            // The build of the manual's example would need a registry.
            let text = text.replace("patroni:1\n  build: .", IMAGE);
            fs::write(self.folder.path().join(name), text).expect("a file");
        }
    }

    /// Makes all servers managers.
    pub(super) fn start_cluster(&mut self) {
        let place = |host| Place {
            address: format!("{}:4242", self.hosts.network.host(host)),
            ..self.hosts.place(host)
        };
        self.hosts.nodes = Swarm::on((0..self.server_count).map(place).collect()).managers;
    }

    /// Changes a setting that all services share.
    pub(super) fn set_time_zone(&self, zone: &str) {
        let variables = format!("COMPOSE_PROJECT_NAME=app\nDB_PASSWORD=test\nTZ={zone}\n");
        fs::write(self.folder.path().join(".env"), variables).expect("a file");
    }

    pub(super) fn compose(&self, line: &str) {
        self.run(
            Path::new(&env::var_os("SWARM_TEST_COMPOSE").expect("SWARM_TEST_COMPOSE is set")),
            line,
        );
    }

    /// Returns the standard error.
    pub(super) fn swarmctl(&self, line: &str) -> String {
        self.run(binary("swarmctl"), line)
    }

    /// Waits until the leader has carried out the last deployment.
    pub(super) fn await_end_of_rollout(&self) {
        eventually_after(BOOT_TIME, "the end of the rollout", || {
            let stack = self.hosts.manager().try_swarmctl("stack inspect --format json app")?;
            let services = self.hosts.manager().try_swarmctl("service ls --format json")?;

            let is_over = !stack.contains("ROLLING_OUT") && !services.contains("UPDATING");
            if is_over { Ok(()) } else { Err(stack) }
        });
    }

    fn run(&self, program: &Path, line: &str) -> String {
        let mut command = Command::new("timeout");
        command.arg("8m").arg(program).args(line.split(' ')).current_dir(self.folder.path());
        command.env_remove("TZ").env_remove("SWARM_CONTEXT").env_remove("DOCKER_CONTEXT");
        match self.hosts.nodes.first() {
            // Without an engine, `swarmctl` does not upload the image, which all servers have.
            Some(manager) => command
                .env("SWARM_SOCKET", manager.socket())
                .env("DOCKER_HOST", "unix:///nonexistent"),
            None => command.env("DOCKER_HOST", self.hosts.engines[0].host()),
        };

        let output =
            within(&self.hosts.network.file(CLIENT), || command.output()).expect("it starts");
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{line}: {said}");
        said
    }

    /// Returns the engines of the servers that have power.
    pub(super) fn engines(&self) -> impl Iterator<Item = &Engine> {
        (0..self.server_count)
            .filter(|host| !self.dark.contains(host))
            .map(|host| &self.hosts.engines[host])
    }

    pub(super) fn host_of(&self, service: &str) -> usize {
        let runs_service =
            |engine: &Engine| engine.running(service).is_ok_and(|names| !names.is_empty());
        self.hosts.engines.iter().position(runs_service).expect("it runs")
    }

    /// Runs a script in any container of the project.
    pub(super) fn shell(&self, script: &str, arguments: &[&str]) -> Result<String, String> {
        for engine in self.engines() {
            if let Some(container) = engine.docker("ps --quiet").lines().next() {
                let command = ["exec", container, "timeout", "15", "sh", "-c", script, "client"];
                return engine.try_words(&[&command, arguments].concat());
            }
        }
        Err("no container runs".to_owned())
    }

    /// Runs a command in any container of a service.
    pub(super) fn execute_in(&self, service: &str, command: &[&str]) -> Result<String, String> {
        let listing = format!("ps --quiet --filter label=com.docker.compose.service={service}");

        for engine in self.engines() {
            if let Some(container) = engine.docker(&listing).lines().next() {
                return engine.try_words(&[&["exec", container], command].concat());
            }
        }
        Err(format!("no container of {service} runs"))
    }

    /// Returns the status of each running container. The engines are asked, because the managers may not have noticed a
    /// power cut yet.
    pub(super) fn container_states(&self) -> String {
        let states = self.engines().map(|engine| engine.docker("ps --format {{.Status}}"));

        Vec::from_iter(states).join("\n")
    }

    pub(super) fn cut_power(&mut self, hosts: &[usize]) {
        for &host in hosts {
            self.hosts.network.unplug(host);
            self.hosts.nodes[host].kill();
        }
        for &host in hosts {
            self.hosts.engines[host].cut_power();
        }
        self.dark.extend(hosts);
    }

    /// Boots the servers that are off.
    pub(super) fn boot(&mut self) {
        for host in self.dark.drain(..) {
            self.hosts.network.plug(host);
            self.hosts.engines[host].launch();
            self.hosts.nodes[host].spawn();
        }
    }

    /// Boots the servers that are off, and waits until all services are healthy.
    pub(super) fn restore_power(&mut self) {
        self.boot();

        eventually_after(BOOT_TIME, "a healthy container of each service", || {
            let services = self.hosts.manager().try_swarmctl("service ls --quiet")?.lines().count();
            let states = self.container_states();

            let is_well = states.matches("Up ").count() == services
                && !states.contains("starting")
                && !states.contains("unhealthy");
            if is_well { Ok(()) } else { Err(states) }
        });
    }
}

impl Drop for Site {
    /// Prints the evidence for a failure, which would disappear with the servers.
    fn drop(&mut self) {
        if !thread::panicking() {
            return;
        }

        if let Some(manager) = self.hosts.nodes.iter().find(|node| node.is_running()) {
            eprintln!("{}", manager.try_swarmctl("stack ps --no-trunc app").unwrap_or_default());
        }
        for engine in self.engines() {
            let names = engine.try_docker("ps --all --format {{.Names}}").unwrap_or_default();
            for name in names.lines() {
                eprintln!("-- {name}");
                Command::new("docker")
                    .args(["--host", &engine.host(), "logs", "--tail=60", name])
                    .status()
                    .ok();
            }
        }
    }
}
