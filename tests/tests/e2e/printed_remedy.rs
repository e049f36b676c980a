//! Runs the commands that our texts print, unchanged and through a shell, as an operator does who copies them.

use std::{env, process::Command};

use crate::daemon::{Daemon, binary};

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

/// Runs a line with `swarmctl` and `swarmd` of a node, and returns all that it prints. It must succeed.
#[track_caller]
pub(crate) fn run_in_shell(node: &Daemon, line: &str) -> String {
    let program = binary("swarmctl");
    let programs = program.parent().expect("a program is in a folder");
    let path = format!("{}:{}", programs.display(), env::var("PATH").unwrap_or_default());

    let mut shell = Command::new("bash");
    shell.args(["-o", "pipefail", "-c", line]).env("PATH", path).env("SWARM_SOCKET", node.socket());
    let output = shell.output().expect("bash starts");

    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{line}: {said}");
    said
}
