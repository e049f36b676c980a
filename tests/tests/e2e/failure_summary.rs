//! Begins the output of a failed test with the newest log lines of its daemons. A report of CI may show only the
//! first ten lines of a failure, and the beginning of a log rarely explains one.

use std::{
    cell::RefCell,
    fs,
    panic::{self, PanicHookInfo},
    path::PathBuf,
    sync::Once,
    thread,
};

const LINES_PER_DAEMON: usize = 6;

/// A warning that fills the logs on a busy machine.
const SLOW_POLL: &str = "slow actor poll";

struct DaemonLog {
    hostname: String,
    path: PathBuf,
}

thread_local! {
    /// The logs of the daemons of one test: each test has its own thread.
    static LOGS: RefCell<Vec<DaemonLog>> = const { RefCell::new(Vec::new()) };
}

/// Includes a log in the summary that is printed if the calling test panics.
pub(crate) fn include_log(hostname: &str, path: PathBuf) {
    static INSTALL_HOOK: Once = Once::new();
    INSTALL_HOOK.call_once(|| {
        let print_whole_message = panic::take_hook();
        panic::set_hook(Box::new(move |failure| {
            print_summary(failure);
            print_whole_message(failure);
        }));
    });

    LOGS.with_borrow_mut(|logs| logs.push(DaemonLog { hostname: hostname.to_owned(), path }));
}

/// Prints the first line of a panic's message, and the newest log lines. The heading has the usual form, because
/// `.ci/run` searches for it.
fn print_summary(failure: &PanicHookInfo<'_>) {
    let log_lines = LOGS.with_borrow(|logs| newest_lines(logs));
    if log_lines.is_empty() {
        return;
    }

    let thread = thread::current();
    let test = thread.name().unwrap_or_default();
    let location = failure.location().map(ToString::to_string).unwrap_or_default();
    let message = failure.payload_as_str().unwrap_or_default();
    let first_line = message.lines().next().unwrap_or_default();

    eprintln!("thread '{test}' panicked at {location}: {first_line}\n{}", log_lines.join("\n"));
}

/// Returns the last line of each log, then the line before it of each log, and so on. A daemon that logs much thus
/// cannot hide one that has exited.
fn newest_lines(logs: &[DaemonLog]) -> Vec<String> {
    let mut lines = Vec::new();
    for DaemonLog { hostname, path } in logs {
        // A daemon has no log before its start, and after the test has dropped it.
        let log = fs::read_to_string(path).unwrap_or_default();
        let newest_first = log.lines().rev().filter(|line| !line.contains(SLOW_POLL));
        for (age, line) in newest_first.take(LINES_PER_DAEMON).enumerate() {
            lines.push((age, format!("{hostname}| {line}")));
        }
    }

    lines.sort_by_key(|(age, _)| *age);
    lines.into_iter().map(|(_, line)| line).collect()
}
