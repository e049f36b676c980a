//! A process that freezes containers, and continues them even if the daemon is killed or hangs.
//!
//! It begins and ends every pause, so no freeze can come after its thaw. It writes one line: an empty one once the containers are frozen, or
//! else the error. It thaws them when its standard input ends, or at the time limit.

use std::{
    env, fs,
    io::{self, Write},
    os::fd::AsFd,
    process::{Stdio, exit},
    thread::sleep,
    time::Duration,
};

use nix::{
    poll::{PollFd, PollFlags, PollTimeout, poll},
    sys::signal::SigSet,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
    time::{Instant, timeout},
};

use super::control_group::{ControlGroup, thaw_all};

/// The process name with which the program of the daemon runs as a thawer.
const NAME: &str = "swarm-thaw";

/// On a busy machine, the freezer of cgroup v1 sometimes gets stuck on a container with many threads, until that is thawed.
const FREEZE_ATTEMPTS_MAX: usize = 10;
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// How long the daemon waits for a thawer to end, before it kills it.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The arguments of a thawer.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PauseOrder {
    /// How long the containers may stay paused.
    pub(super) limit: Duration,
    pub(super) groups: Vec<ControlGroup>,
}

impl PauseOrder {
    fn arguments(&self) -> io::Result<Vec<String>> {
        let mut arguments = vec![self.limit.as_millis().to_string()];
        for group in &self.groups {
            arguments.push(serde_json::to_string(group)?);
        }
        Ok(arguments)
    }

    fn parse(arguments: &[String]) -> Option<Self> {
        let (milliseconds, groups) = arguments.split_first()?;
        let groups = groups.iter().map(|group| serde_json::from_str::<ControlGroup>(group).ok());

        Some(Self {
            limit: Duration::from_millis(milliseconds.parse().ok()?),
            groups: groups.collect::<Option<_>>()?,
        })
    }
}

/// Returns whether this process has been started as a thawer.
pub fn requested() -> bool {
    env::args_os().next().is_some_and(|name| name == NAME)
}

/// Runs a thawer to its end. It succeeds if it leaves nothing frozen. It may be called only if [`requested`] returned true.
pub fn main() -> ! {
    // Signals for the daemon's terminal or unit must not end it, and lists of processes would show `exe`.
    nix::unistd::setsid().ok();
    SigSet::all().thread_block().ok();
    fs::write("/proc/self/comm", NAME).ok();

    let arguments = Vec::from_iter(env::args().skip(1));
    let Some(PauseOrder { limit, groups }) = PauseOrder::parse(&arguments) else { exit(2) };

    // An operator has paused it since the daemon listed it, and that pause must not end.
    if groups.iter().any(ControlGroup::is_frozen) {
        report("one of them is frozen already");
        exit(0);
    }

    let deadline = Instant::now() + limit;
    match freeze_all(&groups, deadline) {
        Ok(()) => {
            report("");
            await_end_of_input(deadline);
        }
        Err(error) => report(&error.to_string()),
    }
    exit(i32::from(thaw_all(&groups).is_err()))
}

/// The daemon may have died, which is no reason to end before the thaw.
fn report(line: &str) {
    writeln!(io::stdout(), "{line}").ok();
}

fn freeze_all(groups: &[ControlGroup], deadline: Instant) -> io::Result<()> {
    for _ in 0..FREEZE_ATTEMPTS_MAX {
        if try_to_freeze(groups, deadline.min(Instant::now() + ATTEMPT_TIMEOUT))? {
            return Ok(());
        }

        thaw_all(groups)?;
        sleep(POLL_INTERVAL);
    }
    Err(io::Error::other("a process does not stop"))
}

/// Returns whether all processes have stopped in time.
fn try_to_freeze(groups: &[ControlGroup], deadline: Instant) -> io::Result<bool> {
    while Instant::now() < deadline {
        groups.iter().try_for_each(ControlGroup::freeze)?;
        if groups.iter().all(ControlGroup::has_stopped) {
            return Ok(true);
        }
        sleep(POLL_INTERVAL);
    }
    Ok(false)
}

/// An error only ends the pause early, which the daemon notices.
fn await_end_of_input(deadline: Instant) {
    let input = io::stdin();
    let remaining = deadline.saturating_duration_since(Instant::now());
    let patience = PollTimeout::try_from(remaining).unwrap_or(PollTimeout::MAX);

    poll(&mut [PollFd::new(input.as_fd(), PollFlags::POLLIN)], patience).ok();
}

/// The daemon's handle on a thawer. Dropping it continues the containers.
pub(super) struct Thawer(Child);

impl Thawer {
    pub(super) fn start(order: &PauseOrder) -> io::Result<Self> {
        let mut command = Command::new("/proc/self/exe");
        command.arg0(NAME).args(order.arguments()?).env_clear().current_dir("/");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());

        command.spawn().map(Self)
    }

    /// Waits until all processes of the containers have stopped.
    pub(super) async fn await_freeze(&mut self) -> io::Result<()> {
        let output = self.0.stdout.as_mut().expect("it is piped");

        match BufReader::new(output).lines().next_line().await? {
            Some(line) if line.is_empty() => Ok(()),
            Some(error) => Err(io::Error::other(error)),
            None => Err(io::Error::other(format!("{NAME} has ended"))),
        }
    }

    /// Tells the thawer to continue the containers, and waits for its end.
    pub(super) async fn finish(&mut self) {
        drop(self.0.stdin.take());

        if timeout(EXIT_TIMEOUT, self.0.wait()).await.is_err() {
            self.0.kill().await.ok();
        }
    }

    /// Returns whether it has continued the containers, or `None` while it runs.
    pub(super) fn has_thawed(&mut self) -> Option<bool> {
        self.0.try_wait().ok().flatten().map(|status| status.success())
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn thawer_reads_only_the_arguments_that_a_daemon_writes() {
        let parent = TempDir::new().unwrap();
        let groups = ["one", "two"].map(|id| ControlGroup::frozen_in(parent.path(), id));
        let order = PauseOrder { limit: Duration::from_millis(1_500), groups: groups.into() };
        let arguments = order.arguments().unwrap();

        assert_eq!(PauseOrder::parse(&arguments), Some(order));
        assert_eq!(PauseOrder::parse(&arguments[1..]), None);
        assert_eq!(PauseOrder::parse(&["30".to_owned(), "one".to_owned()]), None);
        assert_eq!(PauseOrder::parse(&[]), None);
    }
}
