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

/// The line of a report after which the output of the last command follows.
const OUTPUT_HEADING: &str = "--- output\n";

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Tool {
    Compose,
    Swarmctl,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Verdict {
    Passed,
    /// The tool reported an error where the case expects none.
    Refused,
    /// An effect differed without an error.
    Differed,
    /// The case timed out, or could not start.
    Unfinished,
}

pub(super) struct Outcome {
    pub(super) case: String,
    pub(super) verdict: Verdict,
    /// The failed line, and the last command with its output.
    pub(super) report: String,
}

impl Outcome {
    pub(super) fn has_said(&self, text: &str) -> bool {
        let (_, output) = self.report.split_once(OUTPUT_HEADING).unwrap_or_default();
        output.contains(text)
    }
}

pub(super) struct Side {
    pub(super) name: &'static str,
    pub(super) tool: Tool,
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

        Self { name, tool, namespace: hosts.network.file(workplace), variables: Vec::new() }
            .with("CASE_TOOL", tool_name)
            .with("DOCKER_HOST", hosts.engines[workplace].host())
            .with("CASE_SERVER_ENGINE", hosts.engines[server].host())
            .with("CASE_SERVER_ADDRESS", hosts.network.host(server))
    }

    pub(super) fn with(mut self, variable: &'static str, value: impl Into<OsString>) -> Self {
        self.variables.push((variable, value.into()));
        self
    }

    /// Creates the image of the cases, and runs them several at a time.
    pub(super) fn run_all(&self, cases: &[&str]) -> Vec<Outcome> {
        let prepared = self.run_script("--prepare");
        assert!(prepared.status.success(), "{}", String::from_utf8_lossy(&prepared.stderr));

        let next = AtomicUsize::new(0);
        let take_cases = || {
            let mut outcomes = Vec::new();
            while let Some(case) = cases.get(next.fetch_add(1, Ordering::Relaxed)) {
                outcomes.push(self.run(case));
            }
            outcomes
        };

        thread::scope(|scope| {
            let runners = Vec::from_iter((0..CASES_AT_A_TIME).map(|_| scope.spawn(take_cases)));
            runners.into_iter().flat_map(|runner| runner.join().expect("the cases run")).collect()
        })
    }

    fn run(&self, case: &str) -> Outcome {
        let output = self.run_script(case);
        let verdict = match output.status.code() {
            Some(0) => Verdict::Passed,
            Some(1) => Verdict::Differed,
            Some(2) => Verdict::Refused,
            Some(_) | None => Verdict::Unfinished,
        };
        eprintln!("{}: {case}: {verdict:?}", self.name);

        let report = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
        Outcome { case: case.to_owned(), verdict, report }
    }

    fn run_script(&self, argument: &str) -> Output {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.namespace.display())).args([RUN_CASE, argument]);
        command.env_remove("DOCKER_CONTEXT").env_remove("SWARM_CONTEXT").env_remove("SWARM_SOCKET");
        command.envs(self.variables.iter().cloned());
        command.output().expect("nsenter starts")
    }
}
