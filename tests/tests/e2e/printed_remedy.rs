//! Runs the commands that our texts print, unchanged and through a shell, as an operator does who copies them.

use std::{env, process::Command};

use crate::daemon::{Daemon, NO_ENGINE, binary};

/// Returns the first remedy that has some words, as a line for a shell. Commands that a text joins with "and" are one remedy.
pub(crate) fn find_printed(text: &str, words: &str) -> Option<String> {
    let joined = text.replace("` and `", " && ");
    let mut remedies = joined.split('`').skip(1).step_by(2);

    remedies.find(|remedy| remedy.contains(words)).map(str::to_owned)
}

#[track_caller]
pub(crate) fn printed(text: &str, words: &str) -> String {
    find_printed(text, words).unwrap_or_else(|| panic!("no remedy with `{words}` in: {text}"))
}

/// Returns a shell for a line, with `swarmctl` and `swarmd` of a node. It has no Docker engine.
pub(crate) fn shell_of(node: &Daemon, line: &str) -> Command {
    let program = binary("swarmctl");
    let programs = program.parent().expect("a program is in a folder");
    let path = format!("{}:{}", programs.display(), env::var("PATH").unwrap_or_default());

    let mut shell = Command::new("bash");
    shell.args(["-o", "pipefail", "-c", line]).env("PATH", path).env("SWARM_SOCKET", node.socket());
    shell.env("DOCKER_HOST", NO_ENGINE).env("DOCKER_CONFIG", node.docker_config());
    shell.env("XDG_STATE_HOME", node.state().with_file_name("client"));
    shell
}

/// Runs a shell, and returns all that it prints. It must succeed.
#[track_caller]
pub(crate) fn output_of(shell: &mut Command) -> String {
    let output = shell.output().expect("bash starts");
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();

    let line = shell.get_args().last().unwrap_or_default();
    assert!(output.status.success(), "{}: {said}", line.display());
    said
}

/// Runs a line with `swarmctl` and `swarmd` of a node, and returns all that it prints. It must succeed.
#[track_caller]
pub(crate) fn run_in_shell(node: &Daemon, line: &str) -> String {
    output_of(&mut shell_of(node, line))
}
