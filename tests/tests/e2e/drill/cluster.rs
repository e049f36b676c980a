//! The operator's access to the test hosts: commands, membership, and what runs where.

use std::{
    path::Path,
    process::{Command, Output, Stdio},
    thread,
    time::Duration,
};

use serde_json::Value;
use tempfile::TempDir;

use super::{
    finding::Finding,
    postgres,
    project::{DATABASE_SERVICES, WEB_SERVICE},
};
use crate::{
    daemon::{binary, eventually},
    docker_engine::Engine,
    routers::{CLIENT, Hosts},
    swarm,
};

pub(super) const MANAGER: usize = 0;

pub(super) const WORKERS: [usize; 2] = [1, 2];

/// How often a command is tried. On a busy machine, a node can lose its session at any time.
pub(super) const ATTEMPTS_MAX: usize = 3;

pub(super) const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The time after which a command counts as hung, as an argument of `timeout`.
const COMMAND_TIMEOUT: &str = "8m";

/// The exit code of `timeout` for a hung command.
pub(super) const TIMED_OUT: i32 = 124;

/// A running container of the database.
#[derive(Clone, Debug, Default)]
pub(super) struct Server {
    pub(super) host: usize,
    pub(super) service: String,
    pub(super) container: String,
}

pub(super) struct Cluster {
    pub(super) hosts: Hosts,
    /// The operator's folder, with the project and the backups. It outlasts the hosts.
    folder: TempDir,
}

impl Cluster {
    pub(super) fn start() -> Self {
        let hosts = Hosts::without_nodes(Engine::on_small_disk).with_nodes();
        postgres::import_image(&hosts.engines);
        Self { hosts, folder: tempfile::tempdir().expect("a temporary folder") }
    }

    pub(super) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Prepares `swarmctl` on the client's machine, which reaches only the test hosts.
    pub(super) fn command(&self, line: &str) -> Command {
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net={}", self.hosts.network.file(CLIENT).display()))
            .args(["timeout", "--foreground", COMMAND_TIMEOUT])
            .arg(binary("swarmctl"))
            .args(line.split_whitespace())
            .current_dir(self.folder())
            .env("DOCKER_HOST", self.hosts.engines[MANAGER].host())
            .env("SWARM_SOCKET", self.hosts.manager().socket())
            .env_remove("DOCKER_CONTEXT")
            .env_remove("SWARM_CONTEXT")
            .stdin(Stdio::null());
        command
    }

    /// Runs a command that changes nothing, and returns its standard output.
    pub(super) fn query(&self, line: &str) -> String {
        let output = self.command(line).output().expect("swarmctl starts");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Runs a command once, and prints it. Returns its standard output, or all that it has said.
    pub(super) fn attempt(&self, line: &str) -> Result<Vec<u8>, String> {
        eprintln!("$ swarmctl {line}");
        let Output { status, stdout, stderr } = self.command(line).output().expect("it starts");

        let printable = str::from_utf8(&stdout).ok().filter(|text| !text.contains('\0'));
        let said = format!("{}{}", printable.unwrap_or_default(), String::from_utf8_lossy(&stderr));
        eprint!("{said}");
        assert_ne!(status.code(), Some(TIMED_OUT), "swarmctl {line} hangs");
        if status.success() { Ok(stdout) } else { Err(said) }
    }

    /// Runs a command that must succeed in one of a few attempts.
    pub(super) fn run(&self, line: &str) -> Result<Vec<u8>, Finding> {
        for _ in 1..ATTEMPTS_MAX {
            if let Ok(output) = self.attempt(line) {
                return Ok(output);
            }
            thread::sleep(RETRY_DELAY);
        }
        self.attempt(line).map_err(|output| Finding::FailedCommand { line: line.into(), output })
    }

    /// Starts the daemon of a host. A worker joins if the cluster does not know it.
    pub(super) fn start_daemon(&mut self, host: usize) {
        if host == MANAGER {
            self.hosts.nodes[host].launch();
        } else {
            let invitation = swarm::invitation(self.hosts.manager(), "worker");
            self.hosts.nodes[host].spawn_with_words(&invitation);
        }
    }

    /// Returns the IDs of the hosts' present nodes, if all of them are ready.
    pub(super) fn ready_nodes(&self) -> Result<Vec<String>, String> {
        let listed = swarm::nodes(self.hosts.manager())?;
        let is_ready = |id: &String| {
            listed.iter().any(|node| node["id"] == *id && node["status"]["state"] == "READY")
        };

        let ids = self.hosts.nodes.iter().map(|daemon| {
            let id = swarm::try_node_id(daemon).filter(is_ready);
            id.ok_or_else(|| format!("{} is not ready", daemon.hostname()))
        });
        ids.collect()
    }

    /// Removes the nodes that only a restored backup still has, so that host names are unique.
    pub(super) fn remove_former_nodes(&self) -> Result<(), Finding> {
        let present = eventually("three ready nodes", || self.ready_nodes());
        for id in self.hosts.manager().swarmctl("node ls --quiet").lines() {
            if !present.iter().any(|present| present == id) {
                self.run(&format!("node rm --force {id}"))?;
            }
        }
        Ok(())
    }

    /// Asks the engines for the running containers of the database.
    pub(super) fn servers(&self) -> Vec<Server> {
        let mut servers = Vec::new();
        for (host, engine) in self.hosts.engines.iter().enumerate() {
            for service in DATABASE_SERVICES {
                for container in engine.running(service).expect("the engine answers") {
                    servers.push(Server { host, service: service.into(), container });
                }
            }
        }
        servers
    }

    /// Returns the host on which the web service runs.
    pub(super) fn web_host(&self) -> usize {
        let runs_web =
            |engine: &Engine| engine.running(WEB_SERVICE).is_ok_and(|names| !names.is_empty());
        eventually("a container of the web service", || {
            self.hosts.engines.iter().position(runs_web).ok_or_else(|| "none runs".to_owned())
        })
    }

    /// Returns the tasks of the web service, also those that have ended. It calls no engine.
    pub(super) fn web_tasks(&self) -> Vec<Value> {
        let listing = self.query("task ls --all --format json");
        let mut tasks: Vec<Value> = serde_json::from_str(&listing).unwrap_or_default();
        tasks.retain(|task| task["service_annotations"]["name"] == WEB_SERVICE);
        tasks
    }

    /// Returns the server of the database, if there is only one and the manager means to keep it.
    pub(super) fn settled_server(&self) -> Result<Server, String> {
        self.ready_nodes()?;
        let servers = self.servers();
        let [server] = &servers[..] else {
            return Err(format!("the database has {} servers: {servers:?}", servers.len()));
        };

        let listing = self.query("task ls --format json");
        let tasks: Vec<Value> = serde_json::from_str(&listing).unwrap_or_default();
        let has_container = |task: &&Value| {
            let id = task["status"]["container"]["container_id"].as_str().unwrap_or_default();
            id.starts_with(&server.container)
        };
        let newest = tasks
            .iter()
            .filter(has_container)
            .max_by_key(|task| task["meta"]["created_at"].as_str());
        let task = newest.unwrap_or(&Value::Null);
        if task["desired_state"] == "RUNNING" && task["status"]["state"] == "RUNNING" {
            Ok(server.clone())
        } else {
            Err(format!("{} runs, but its task is {task}", server.container))
        }
    }

    /// Returns what `service explain` says about the database, under either name.
    pub(super) fn explain_database(&self) -> String {
        DATABASE_SERVICES.map(|service| self.query(&format!("service explain {service}"))).concat()
    }

    /// Prints the evidence for a finding, which would disappear with the hosts.
    pub(super) fn print_state(&self) {
        for line in ["node ls", "volume ls", "stack ps --no-trunc drill"] {
            self.attempt(line).ok();
        }
        eprintln!("{}", self.explain_database());

        for daemon in &self.hosts.nodes {
            for line in daemon.log().lines() {
                eprintln!("{}| {line}", daemon.hostname());
            }
        }
    }
}
