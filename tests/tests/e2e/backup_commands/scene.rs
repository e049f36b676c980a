//! A cluster, a folder as its destination, and projects whose service `db` is a process with the volume `data`.

use std::{
    fs,
    path::PathBuf,
    process::{Command, Output},
};

use serde_json::Value;
use tempfile::TempDir;

use crate::{
    daemon::{Daemon, eventually},
    printed_remedy::{output_of, shell_of},
};

/// The operator's folder, and the manager that it talks to.
pub(super) struct Scene<'s> {
    pub(super) manager: &'s Daemon,
    pub(super) folder: &'s TempDir,
}

impl Scene<'_> {
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(super) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("a file");
    }

    /// Returns a shell in the operator's folder, whose user lives in Berlin.
    pub(super) fn shell(&self, line: &str) -> Command {
        let mut shell = shell_of(self.manager, line);
        shell.current_dir(self.folder).env("TZ", "Europe/Berlin");
        shell
    }

    /// Runs a line that must succeed, and returns all that it prints.
    #[track_caller]
    pub(super) fn run(&self, line: &str) -> String {
        output_of(&mut self.shell(line))
    }

    /// Runs a line that must fail as `swarmctl` does, and returns all that it prints.
    #[track_caller]
    pub(super) fn fail(&self, line: &str) -> String {
        failure_text(&self.shell(line).output().expect("bash starts"))
    }

    /// Returns the output of `backup ls` with some arguments.
    #[track_caller]
    pub(super) fn listing(&self, arguments: &str) -> Value {
        let line = format!("swarmctl backup ls --format json {arguments} 2>/dev/null");
        serde_json::from_str(&self.run(&line)).expect("JSON")
    }

    #[track_caller]
    pub(super) fn init(&self) -> String {
        self.run(r#"swarmctl backup init "$PWD/destination""#)
    }

    /// Deploys a project from a folder of its name. `keys` are further keys of `db`, each with a comma behind it.
    ///
    /// While the file `hold` exists, the task does not end, and creates the file `stopping` instead.
    #[track_caller]
    pub(super) fn deploy(&self, project: &str, keys: &str) -> String {
        let top = self.folder.path().display();
        let script = format!(
            "trap 'while [ -e {top}/hold ]; do touch {top}/stopping; sleep 0.1; done; exit' TERM; \
             sleep 7301 & wait"
        );
        let file = format!(
            "volumes: {{data: }}\nservices:\n  db: {{ {keys} image: host, command: [sh, -c, \"{script}\"], \
             stop_grace_period: 3m, working_dir: {top}/mount, volumes: [\"data:{top}/mount\"] }}\n"
        );

        fs::create_dir_all(self.path(project)).expect("a folder");
        self.write(&format!("{project}/compose.yaml"), &file);
        self.run(&format!("cd {project} && swarmctl up -d --wait"))
    }

    #[track_caller]
    pub(super) fn set_row(&self, project: &str, row: &str) {
        self.in_task(project, &format!("sh -c 'printf {row} >row'"));
    }

    /// Returns the file `row` as the task of a project sees it.
    #[track_caller]
    pub(super) fn row(&self, project: &str) -> String {
        self.in_task(project, "cat row")
    }

    /// Runs a command once the task of a project is running, which a backup or a restore may have replaced.
    #[track_caller]
    fn in_task(&self, project: &str, command: &str) -> String {
        let line = format!("swarmctl -p {project} exec -T db {command}");

        eventually(&line, || {
            let output = self.shell(&line).output().expect("bash starts");
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            if output.status.success() { Ok(text) } else { Err(format!("{output:?}")) }
        })
    }
}

/// Returns all that a command has printed, which must have failed as `swarmctl` does.
#[track_caller]
pub(super) fn failure_text(output: &Output) -> String {
    let said = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();

    assert_eq!(output.status.code(), Some(255), "{said}");
    said
}
