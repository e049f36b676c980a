//! Small checks that tests of many topics share.

use crate::daemon::Daemon;

/// Turns a condition into the result of one attempt of `eventually`. `seen` describes the actual
/// state, and `eventually` prints it if the condition never holds.
pub(crate) fn require(condition: bool, seen: impl Into<String>) -> Result<(), String> {
    if condition { Ok(()) } else { Err(seen.into()) }
}

/// Runs `swarmctl`, which must succeed, with the words of `line` and then a script as one argument.
#[track_caller]
pub(crate) fn swarmctl_with_script(manager: &Daemon, line: &str, script: &str) {
    let words: Vec<&str> = line.split(' ').chain([script]).collect();
    let output = manager.run_words(&words);
    assert!(output.status.success(), "{line}: {output:?}");
}
