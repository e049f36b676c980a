//! Pauses and continues one container, and works around two faults of engines.

use std::{fs, path::Path, time::Duration};

use bollard::Docker;
use nix::{
    errno::Errno,
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};

use crate::{
    CALL_TIMEOUT, RETRY_DELAY,
    engine::{Engine, EngineError, answers},
};

/// On a busy machine, the freezer of cgroup v1 sometimes gives up on a container with many threads. The engine then answers with 500.
const PAUSE_ATTEMPTS_MAX: usize = 5;

/// The runtimes whose start of a command a pause can catch halfway.
const RUNTIMES: [&str; 2] = ["runc", "crun"];

/// How long a search of all processes may delay the next step.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);

/// Pauses a container, so that the engine can also inspect it and continue it.
pub(super) async fn pause(engine: &Engine, id: &str) -> Result<(), EngineError> {
    request_pause(engine, id).await?;

    cancel_starting_commands(id).await;
    Ok(())
}

async fn request_pause(engine: &Engine, id: &str) -> Result<(), EngineError> {
    let pause = |docker: Docker| async move { docker.pause_container(id).await };

    let mut attempts = 0;
    loop {
        let outcome = engine.call(CALL_TIMEOUT, pause).await;
        attempts += 1;

        let has_freezer_given_up = matches!(outcome, Err(EngineError::Refused { status: 500, .. }));
        if !has_freezer_given_up || attempts == PAUSE_ATTEMPTS_MAX {
            return outcome;
        }
    }
}

/// Returns whether a container is not paused afterwards. The engine also refuses the call for one that is not paused.
pub(super) async fn try_to_continue(engine: &Engine, id: &str) -> bool {
    let unpause = |docker: Docker| async move { docker.unpause_container(id).await };

    let answer = tokio::select! {
        biased;
        answer = engine.call(CALL_TIMEOUT, unpause) => answer,
        () = keep_cancelling_commands(id) => unreachable!("it does not end"),
    };
    if answer.is_ok() {
        return true;
    }

    let target = format!("/containers/{id}/json");
    match engine.call(CALL_TIMEOUT, |docker| answers::get(docker, &target)).await {
        Ok(container) => container["State"]["Paused"] != true,
        Err(error) => error.is_not_found(),
    }
}

/// Frees an engine that is slow to continue a container. That is needed if the daemon has died right after it asked for the pause.
async fn keep_cancelling_commands(container_id: &str) {
    loop {
        sleep(RETRY_DELAY).await;
        cancel_starting_commands(container_id).await;
    }
}

/// Makes each health check and `exec` fail whose start a pause has caught halfway.
///
/// The runtime waits for the frozen half of such a command, and meanwhile containerd 1.6 executes no call for the container, not
/// even the one that would continue it. The runtime refuses new commands in a paused container, so one search finds all.
async fn cancel_starting_commands(container_id: &str) {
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
    use crate::tests::fake_engine::{FakeEngine, run};

    /// Lets an engine refuse the first requests with these statuses. Returns the number of requests, and whether the last has succeeded.
    async fn try_pause(fake: &FakeEngine, refusals: &[u16]) -> (usize, bool) {
        fake.add_container("db", serde_json::json!({}));
        for status in refusals {
            fake.fail_next("/pause", *status, "unable to freeze");
        }

        let is_paused = request_pause(&Engine::new(fake.address()), "db").await.is_ok();
        let count = fake.calls().iter().filter(|call| call.ends_with("/pause")).count();
        (count, is_paused)
    }

    #[test]
    fn pause_is_requested_again_after_the_freezer_has_given_up() {
        run(async |fake| assert_eq!(try_pause(&fake, &[500, 500]).await, (3, true)));
    }

    #[test]
    fn pause_fails_after_its_last_attempt() {
        run(async |fake| assert_eq!(try_pause(&fake, &[500; 9]).await, (5, false)));
    }

    #[test]
    fn pause_of_a_container_that_has_stopped_is_not_requested_again() {
        run(async |fake| assert_eq!(try_pause(&fake, &[409]).await, (1, false)));
    }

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
