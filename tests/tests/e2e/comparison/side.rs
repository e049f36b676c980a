//! One of the two ways to run the project, and what a user sees of it.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    path::PathBuf,
    process::{Command, Stdio},
};

use super::folder::ProjectFolder;
use crate::{docker_engine::Engine, network::within, routers::clients::get};

/// The time after which a command counts as hung, as an argument of `timeout`.
const COMMAND_TIMEOUT: &str = "3m";

/// The services that keep running, each with a script that prints its version and its data. `migrate` shows in the data
/// of `db`.
const PROBES: [(&str, &str); 4] = [
    ("db", "busybox grep -r . /data | busybox sort"),
    (
        "web",
        "busybox grep -r . /built /word /app /conf /cache | busybox sort; busybox ls -A /app/uploads",
    ),
    ("tool", "cat /built"),
    ("extra", "echo runs"),
];

/// Which program runs the project.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Tool {
    Compose,
    Swarmctl,
}

pub(super) struct Side {
    pub(super) tool: Tool,
    /// The program and the arguments that precede every command.
    pub(super) program: Vec<OsString>,
    pub(super) folder: ProjectFolder,
    /// The machine on which the user works and builds.
    pub(super) workplace: usize,
    /// The machines that run containers.
    pub(super) hosts: Vec<usize>,
    /// The network namespace of the workplace.
    pub(super) namespace: PathBuf,
    /// The address of the published port of `web`.
    pub(super) address: String,
}

/// How a command has ended.
pub(super) struct CommandResult {
    pub(super) code: Option<i32>,
    pub(super) output: String,
}

/// What runs, and what it serves.
#[derive(Debug, PartialEq)]
pub(super) struct Observation {
    /// The output of the probe in each running container, by service.
    containers: BTreeMap<&'static str, Vec<String>>,
    /// The version that a visitor of the published port gets.
    served: Option<String>,
}

impl Side {
    /// Runs a command of Compose. `swarmctl up` always detaches, builds and waits, so Compose gets the flags for that.
    pub(super) fn run(&self, engines: &[Engine], words: &[&str]) -> CommandResult {
        let mut words = words.to_vec();
        match (self.tool, words[0]) {
            (Tool::Compose, "up") if words.contains(&"--no-build") => words.insert(1, "--wait"),
            (Tool::Compose, "up") => drop(words.splice(1..1, ["--wait", "--build"])),
            (Tool::Swarmctl, "down") if words.contains(&"-v") => words.push("--yes"),
            _ => {}
        }

        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.namespace.display()));
        command.args(["timeout", "--foreground", COMMAND_TIMEOUT]).args(&self.program).args(words);
        command.current_dir(self.folder.path()).stdin(Stdio::null());
        command.env("DOCKER_HOST", engines[self.workplace].host());
        command.env_remove("DOCKER_CONTEXT").env_remove("SWARM_CONTEXT");
        for variable in ["DOCKER_CONFIG", "XDG_STATE_HOME"] {
            command.env(variable, self.folder.path());
        }

        let output = command.output().expect("nsenter starts");
        let said = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
        CommandResult { code: output.status.code(), output: said }
    }

    /// Builds the image of `tool` as `docker build -t tool:1 tool` does.
    pub(super) fn build_tool(&self, engine: &Engine) {
        engine.docker(&format!("build --quiet --tag tool:1 {}/tool", self.folder.path().display()));
    }

    /// Returns the running containers of a service, each with its engine.
    pub(super) fn containers<'e>(
        &self,
        engines: &'e [Engine],
        service: &str,
    ) -> Vec<(&'e Engine, String)> {
        let label = match self.tool {
            Tool::Compose => format!("com.docker.compose.service={service}"),
            Tool::Swarmctl => format!("com.docker.swarm.service.name=shop_{service}"),
        };

        let mut found = Vec::new();
        for engine in self.hosts.iter().map(|host| &engines[*host]) {
            let ids = engine.docker(&format!("ps --quiet --filter label={label}"));
            found.extend(ids.lines().map(|id| (engine, id.to_owned())));
        }
        found
    }

    pub(super) fn observe(&self, engines: &[Engine]) -> Observation {
        let mut containers = BTreeMap::new();
        for (service, script) in PROBES {
            let probe = |(engine, id): (&Engine, String)| {
                engine.try_shell(&id, script).unwrap_or_else(|error| error)
            };
            containers.insert(
                service,
                self.containers(engines, service).into_iter().map(probe).collect(),
            );
        }

        let served = within(&self.namespace, || get(&self.address, "/app/version")).ok();
        Observation { containers, served }
    }
}
