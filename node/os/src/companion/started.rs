//! Reports the end of a companion that this daemon has started: the exit status, and the last
//! words, which are the end of the companion's standard error.

use std::{
    io,
    process::{Child, ExitStatus},
    thread,
    time::Duration,
};

use super::{describe_probe_error, last_words::StderrFile};

/// How often, and at which interval, the daemon checks whether a failing companion has exited.
const EXIT_POLLS_MAX: u32 = 100;
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A companion that is a child of this process.
pub(super) struct StartedCompanion {
    pub(super) child: Child,
    pub(super) stderr: StderrFile,
}

impl StartedCompanion {
    /// Starts a thread that waits for the companion, so that its end is logged at once and leaves
    /// no zombie.
    pub(super) fn log_end_in_background(self, process: &'static str) -> io::Result<()> {
        thread::Builder::new().name("companion".to_owned()).spawn(move || self.log_end(process))?;
        Ok(())
    }

    /// Waits for the end of the companion, and logs that end. A successful exit with last words is
    /// a warning too, because the words come from a panic that the companion has survived.
    fn log_end(mut self, process: &str) {
        let pid = self.child.id();
        let Ok(status) = self.child.wait() else { return };
        let last_words = self.stderr.last_words();

        if status.success() && last_words.is_empty() {
            tracing::info!(process, pid, "companion process ended");
        } else {
            tracing::warn!(process, pid, %status, %last_words, "companion process ended");
        }
    }

    /// Ends a companion whose first call has failed with `cause`, and returns an error that says
    /// why. It logs nothing, because callers retry, and log an error only when it changes.
    pub(super) fn abort_start(mut self, cause: &io::Error) -> io::Error {
        let reason = match self.wait_briefly() {
            Some(status) => format!("it has exited ({status})"),
            None => {
                self.child.kill().ok();
                self.child.wait().ok();
                describe_probe_error(cause)
            }
        };

        let last_words = self.stderr.last_words();
        if last_words.is_empty() {
            return io::Error::other(reason);
        }
        io::Error::other(format!("{reason}: {last_words}"))
    }

    /// Returns the exit status if the companion ends soon. The wait is needed because a failing
    /// companion may close its connection before it has written its last words.
    fn wait_briefly(&mut self) -> Option<ExitStatus> {
        for _ in 0..EXIT_POLLS_MAX {
            if let Ok(Some(status)) = self.child.try_wait() {
                return Some(status);
            }
            thread::sleep(EXIT_POLL_INTERVAL);
        }
        None
    }
}
