//! One way to run the cases: a tool, the user's machine and a server.

use std::{
    ffi::OsString,
    path::PathBuf,
    process::{Command, Output},
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

use super::RUN_CASE;
use crate::routers::Hosts;

const CASES_AT_A_TIME: usize = 4;

#[derive(Clone, Copy)]
pub(super) enum Tool {
    Compose,
    Swarmctl,
}

pub(super) struct Side {
    name: &'static str,
    /// The network namespace of the user's machine.
    namespace: PathBuf,
    /// The variables that describe the side to `run-case.sh`.
    variables: Vec<(&'static str, OsString)>,
}

impl Side {
    /// The user types on the machine `workplace`, and the containers run on `server`.
    pub(super) fn new(
        name: &'static str,
        tool: Tool,
        hosts: &Hosts,
        workplace: usize,
        server: usize,
    ) -> Self {
        let tool_name = match tool {
            Tool::Compose => "compose",
            Tool::Swarmctl => "swarmctl",
        };

        Self { name, namespace: hosts.network.file(workplace), variables: Vec::new() }
            .with("CASE_TOOL", tool_name)
            .with("DOCKER_HOST", hosts.engines[workplace].host())
            .with("CASE_SERVER_ENGINE", hosts.engines[server].host())
            .with("CASE_SERVER_ADDRESS", hosts.network.host(server))
    }

    pub(super) fn with(mut self, variable: &'static str, value: impl Into<OsString>) -> Self {
        self.variables.push((variable, value.into()));
        self
    }

    /// Creates the image of the cases, and runs them several at a time. Returns the reports of those that fail.
    pub(super) fn run_all(&self, cases: &[String]) -> Vec<String> {
        let prepared = self.run_script("--prepare");
        assert!(prepared.status.success(), "{}", String::from_utf8_lossy(&prepared.stderr));

        let next = AtomicUsize::new(0);
        let take_cases = || {
            let mut failures = Vec::new();
            while let Some(case) = cases.get(next.fetch_add(1, Ordering::Relaxed)) {
                if let Err(report) = self.run(case) {
                    failures.push(report);
                }
            }
            failures
        };

        thread::scope(|scope| {
            let runners = Vec::from_iter((0..CASES_AT_A_TIME).map(|_| scope.spawn(take_cases)));
            runners.into_iter().flat_map(|runner| runner.join().expect("the cases run")).collect()
        })
    }

    fn run(&self, case: &str) -> Result<(), String> {
        let output = self.run_script(case);
        if output.status.success() {
            eprintln!("{}: {case}: as expected", self.name);
            return Ok(());
        }
        eprintln!("{}: {case}: FAILED", self.name);

        let report = [output.stdout, output.stderr].concat();
        Err(format!("=== {}: {case}\n{}", self.name, String::from_utf8_lossy(&report)))
    }

    fn run_script(&self, argument: &str) -> Output {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.namespace.display())).args([RUN_CASE, argument]);
        command.env_remove("DOCKER_CONTEXT").env_remove("SWARM_CONTEXT").env_remove("SWARM_SOCKET");
        command.envs(self.variables.iter().cloned());
        command.output().expect("nsenter starts")
    }
}
