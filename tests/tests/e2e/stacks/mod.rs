//! `swarmctl stack`: deployments from compose files, on one manager.

mod commands;
mod docker;
mod drains;
mod groups;
mod objects;
mod observation;
mod one_writer;
mod protection;
mod restrictions;
mod revisions;
mod waits;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::Value;
use tempfile::TempDir;

use crate::daemon::{Daemon, eventually, swarmctl};

/// A folder with compose files, and the manager that gets them.
struct Project<'p> {
    manager: &'p Daemon,
    folder: TempDir,
}

impl<'p> Project<'p> {
    fn new(manager: &'p Daemon) -> Self {
        Self { manager, folder: TempDir::new().expect("a temporary folder") }
    }

    /// Writes a file. `HERE` in its text stands for the folder.
    fn write(&self, name: &str, text: &str) {
        let text = text.replace("HERE/", &format!("{}/", self.folder.path().display()));
        fs::write(self.path(name), text).expect("the folder is writable");
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn command(&self, line: &str) -> Command {
        let mut command =
            swarmctl(&self.manager.socket(), &line.split_whitespace().collect::<Vec<_>>());
        command.current_dir(self.folder.path()).env("DOCKER_CONFIG", self.folder.path());
        command
    }

    /// Runs `swarmctl` in the folder, and returns its two outputs.
    #[track_caller]
    fn run_with(&self, line: &str, code: i32) -> (String, String) {
        let output = self.command(line).output().expect("swarmctl starts");
        let [out, said] = [output.stdout, output.stderr]
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        assert_eq!(output.status.code(), Some(code), "{line}: {out}{said}");
        (out, said)
    }

    #[track_caller]
    fn run(&self, line: &str) -> String {
        self.run_with(line, 0).0
    }

    /// Runs `swarmctl`, which must fail, and returns its standard error.
    #[track_caller]
    fn error_of(&self, line: &str) -> String {
        let failure_exit_code = 255;
        let (_, said) = self.run_with(line, failure_exit_code);
        said
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} --format json"))).expect("JSON")
    }

    /// The versions of the specs of a stack's services, which every write changes.
    fn versions(&self, stack: &str) -> Vec<Value> {
        let services = self.json(&format!("stack services {stack}"));
        services.as_array().expect("a list").iter().map(|one| one["spec_version"].clone()).collect()
    }

    #[track_caller]
    fn await_logs(&self, stack: &str, text: &str) {
        eventually(text, || {
            let logs = self.manager.try_swarmctl(&format!("stack logs {stack}"))?;
            if logs.contains(text) { Ok(()) } else { Err(logs) }
        });
    }
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}

/// The path of a file in `docs/examples/`.
pub(crate) fn example(name: &str) -> String {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/examples").join(name).display().to_string()
}

#[test]
fn stacks_are_deployed_changed_and_removed() {
    let manager = Daemon::start();
    // A write waits for a leader.
    manager.swarmctl("network create --name shared");
    objects::check_lifecycle(&Project::new(&manager));
    objects::check_refusals(&Project::new(&manager));
    objects::check_networks_and_credentials(&Project::new(&manager));
    waits::check_order(&Project::new(&manager));
    waits::check_failures(&Project::new(&manager));
    waits::check_closed_port(&Project::new(&manager));
    waits::check_terminal(&Project::new(&manager));
}
