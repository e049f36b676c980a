//! Cancels the commands whose start a pause has caught halfway.

use std::{fs, path::Path, time::Duration};

use nix::{
    errno::Errno,
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    task::spawn_blocking,
    time::{Instant, timeout},
};

/// The runtimes whose start of a command a pause can catch halfway.
const RUNTIMES: [&str; 2] = ["runc", "crun"];

/// How long a search of all processes may delay the next step.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);

/// Makes each health check and `exec` fail whose start a pause has caught halfway.
///
/// The runtime waits for the frozen half of such a command, and meanwhile Engine 20.10 copies no file from the container.
/// The runtime refuses new commands in a frozen container, so one search finds all.
pub(super) async fn cancel_starting_commands(container_id: &str) {
    let container_id = container_id.to_owned();
    let deadline = Instant::now() + SEARCH_TIMEOUT;
    let search = spawn_blocking(move || kill_command_starters(&container_id, deadline));

    timeout(SEARCH_TIMEOUT, search).await.ok();
}

/// Kills nothing after the `deadline`, because the container may run again by then.
fn kill_command_starters(container_id: &str, deadline: Instant) {
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Ok(pid) = process.file_name().to_string_lossy().parse() else { continue };
        let Some(command_line) = command_line_of_runtime(&process.path()) else { continue };
        if !starts_command_in(&command_line, container_id) || Instant::now() >= deadline {
            continue;
        }

        match kill(Pid::from_raw(pid), Signal::SIGKILL) {
            Ok(()) | Err(Errno::ESRCH) => {}
            Err(error) => tracing::warn!(container_id, pid, %error, "command not cancelled"),
        }
    }
}

/// Returns `None` for any other program, because reading its command line can hang with its disk. Reading its name cannot.
fn command_line_of_runtime(process: &Path) -> Option<String> {
    let name = fs::read_to_string(process.join("comm")).ok()?;
    if !RUNTIMES.contains(&name.trim_end()) {
        return None;
    }

    fs::read_to_string(process.join("cmdline")).ok()
}

/// Whether a command line is the one with which containerd has a runtime start a command in a container:
/// `runc … exec --process FILE … --pid-file FILE ID`. A zero byte ends each argument.
fn starts_command_in(command_line: &str, container_id: &str) -> bool {
    let arguments = Vec::from_iter(command_line.split_terminator('\0'));
    let is_exec_of_runtime =
        ["exec", "--process", "--pid-file"].iter().all(|word| arguments.contains(word));

    is_exec_of_runtime && arguments.last() == Some(&container_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_runtime_of_that_container_counts_as_starting_a_command() {
        for (command_line, is_starter) in [
            ("runc --root /run exec --process /tmp/p --detach --pid-file /run/pid abc", true),
            ("runc --root /run exec --process /tmp/p --detach --pid-file /run/pid abcd", false),
            ("runc --root /run create --bundle /run/b --pid-file /run/pid abc", false),
            ("docker exec web echo abc", false),
            ("", false),
        ] {
            let as_in_kernel = format!("{command_line} ").replace(' ', "\0");
            assert_eq!(starts_command_in(&as_in_kernel, "abc"), is_starter, "{command_line}");
        }
    }
}
