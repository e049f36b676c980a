//! The main loop of a shim: it claims and starts the task, keeps its output, stops it on request, records its
//! exit code, and kills all remaining processes.

use std::{
    env, fs,
    io::{self, pipe},
    iter,
    os::fd::AsFd,
    process::{Child, Command, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

use nix::{
    poll::{PollFd, PollFlags, PollTimeout, poll},
    sys::{
        signal::SigSet,
        signalfd::{SfdFlags, SignalFd},
    },
    unistd::{close, setsid},
};
use rustix::{
    io::Errno,
    process::{
        Pid, Signal, WaitOptions, WaitStatus, getpid, kill_process, kill_process_group,
        set_child_subreaper, wait,
    },
    thread::set_name,
};

use super::{
    STOP_REQUEST, attached,
    cgroup::Cgroup,
    checking::Checking,
    clock,
    directory::TaskDirectory,
    entry::{cannot_run, ended_silently},
    error::Error,
    frames::OutputCopy,
    limited_log::LimitedLog,
    process::{ProcessIdentity, processes},
    pump::Pump,
    record::{Claim, Exit, ExitOutcome, ProcessSpec, StartError, Started},
    report::EntryReport,
    rotation::{OutputFiles, RotationLimits},
};

/// The maximum grace period, because longer ones cannot be added to the current time.
const GRACE_PERIOD_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// How long killed processes may take to end, in milliseconds. A process that hangs in the kernel must not
/// keep the shim from ending; it ends when it leaves the kernel.
const END_MS: u16 = 10_000;

/// How long to wait for children that are in no list of processes, in milliseconds: if their parent ended
/// while the list was read, the shim adopts them.
const HANDOVER_MS: u16 = 100;

/// How long a shutdown of the machine can last after its SIGTERM; systemd waits 90 seconds. A task
/// that ends later has ended by itself.
const SHUTDOWN_MAX: Duration = Duration::from_secs(120);

/// The delay before a stop signal that could not be sent is tried again.
const REQUEST_RETRY_DELAY: Duration = Duration::from_secs(1);

/// How long the client of a stopped task may take to read more of the last output, in milliseconds.
const LAST_OUTPUT_MS: u16 = 1_000;

/// The maximum number of attempts to write the exit record, one per second.
const EXIT_ATTEMPTS: usize = 60;

/// Runs the task in `directory` until none of its processes remains. Does nothing if another shim has claimed
/// the task.
pub(super) fn run(directory: &TaskDirectory, is_attached: bool) -> Result<(), Error> {
    let system = |verb| move |source| Error::System { verb, source };
    close_inherited().map_err(system("close what it inherited"))?;
    // The shim must not keep the working directory of the daemon in use.
    env::set_current_dir("/").map_err(system("leave its folder"))?;
    let signals = block_signals().map_err(system("take its signals"))?;
    setsid().map_err(|errno| system("begin a session")(errno.into()))?;
    set_child_subreaper(Some(getpid())).map_err(|errno| system("become a reaper")(errno.into()))?;
    // Without this, the process is shown as `exe`, the name of the link with which it was started.
    set_name(c"task-shim").map_err(|errno| system("take its name")(errno.into()))?;
    let myself = ProcessIdentity::current().map_err(system("find itself"))?;
    if !directory.claim(&Claim { shim: Some(myself) })? {
        return Ok(());
    }
    let starting = directory.hold_starting()?;
    // If the instructions cannot be read, the entry reports the error.
    let instructions = directory.read::<ProcessSpec>().ok().flatten().unwrap_or_default();
    match start(directory, &instructions, &signals, is_attached) {
        Ok(mut task) => {
            task.checking.hold_starting(starting);
            task.supervise(directory)
        }
        Err(failure) => {
            let outcome = Some(ExitOutcome::NotStarted(failure));
            let recorded = record_exit(directory, &Exit { outcome, ..Exit::default() });
            clean_up(directory, &signals, &instructions.control_groups);
            recorded
        }
    }
}

/// Closes the file descriptors that the daemon has inherited from its own parent.
pub(super) fn close_inherited() -> io::Result<()> {
    let standard = 0..=2;
    let inherited: Vec<i32> = fs::read_dir("/proc/self/fd")?
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
        .filter(|number| !standard.contains(number))
        .collect();
    for number in inherited {
        // The list contains the descriptor with which it was read, which is already closed.
        close(number).ok();
    }
    Ok(())
}

/// Blocks all signals and reads them from a descriptor, so that only SIGKILL and SIGSTOP affect the shim.
pub(super) fn block_signals() -> io::Result<SignalFd> {
    SigSet::all().thread_set_mask()?;
    Ok(SignalFd::with_flags(&SigSet::all(), SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK)?)
}

/// Starts the task. On success, its program runs, and its start is recorded.
fn start<'signals>(
    directory: &TaskDirectory,
    instructions: &'signals ProcessSpec,
    signals: &'signals SignalFd,
    is_attached: bool,
) -> Result<Task<'signals>, StartError> {
    let failed = |error: Error| cannot_run(&error);
    let refused = |error: io::Error| cannot_run(&error);
    let limits = RotationLimits {
        file_bytes_max: instructions.output_file_bytes_max,
        files_max: instructions.output_files_max,
    };
    let files = OutputFiles::begin(directory.output(), limits).map_err(refused)?;
    directory.reserve_exit().map_err(failed)?;
    for group in &instructions.control_groups {
        group.create().map_err(failed)?;
    }

    let (child, pump) = if is_attached {
        attached::spawn_entry(super::entry(directory, &instructions.task_id), files)
            .map_err(refused)?
    } else {
        spawn_entry(directory, instructions, files)?
    };
    let task = Task {
        main: Pid::from_child(&child),
        instructions,
        grace_period: Duration::from_millis(instructions.grace_period_ms).min(GRACE_PERIOD_MAX),
        stop: StopState::NotAsked,
        checking: Checking::new(instructions.health_check.clone()),
        asking: None,
        ask_trouble: LimitedLog::new("the task could not be asked to stop"),
        signals,
        pump,
    };
    let recorded = ProcessIdentity::of(task.main.as_raw_pid())
        .map_err(refused)
        .and_then(|main| directory.write(&Started { main: Some(main) }).map_err(failed));
    if let Err(failure) = recorded {
        task.kill_main();
        return Err(failure);
    }
    Ok(task)
}

/// Starts the program of a task without input, and waits until it runs.
fn spawn_entry(
    directory: &TaskDirectory,
    instructions: &ProcessSpec,
    files: OutputFiles,
) -> Result<(Child, Pump), StartError> {
    let refused = |error: io::Error| cannot_run(&error);
    let (stdout, stdout_end) = pipe().map_err(refused)?;
    let (stderr, stderr_end) = pipe().map_err(refused)?;
    let (report, report_end) = pipe().map_err(refused)?;
    let mut child = super::entry(directory, &instructions.task_id)
        .stdin(Stdio::from(report_end))
        .stdout(Stdio::from(stdout_end))
        .stderr(Stdio::from(stderr_end))
        .spawn()
        .map_err(refused)?;
    match EntryReport::read(report).map_err(refused)? {
        EntryReport::Started => {}
        EntryReport::Failed(failure) => return Err(failure),
        EntryReport::NoReport => {
            let end = child.wait().map_err(refused)?;
            return Err(ended_silently(&end, &instructions.ulimits));
        }
    }
    Ok((child, Pump::new(files, stdout, Some(stderr))))
}

/// Writes the exit record. The attempts are repeated, because an error of the disk may be temporary.
fn record_exit(directory: &TaskDirectory, exit: &Exit) -> Result<(), Error> {
    for _ in 1..EXIT_ATTEMPTS {
        if directory.write(exit).is_ok() || !directory.exists() {
            return Ok(());
        }
        sleep(Duration::from_secs(1));
    }
    directory.write(exit)
}

/// Removes the processes and control groups of a task whose exit is recorded. If some remain, the daemon
/// tries again.
fn clean_up(directory: &TaskDirectory, signals: &SignalFd, groups: &[Cgroup]) {
    if kill_descendants(signals) {
        for group in groups {
            group.remove().ok();
        }
        directory.mark_cleaned();
    }
}

/// The progress of stopping a task.
enum StopState {
    NotAsked,
    /// The task receives its stop signal, and is killed at the end of its grace period.
    Grace {
        end: Instant,
        /// When to send the stop signal; none after it was sent.
        ask: Option<Instant>,
    },
    Killed,
}

/// A task whose program runs.
struct Task<'signals> {
    /// The main process, which leads its own session and process group. Its PID is not reused before the shim
    /// has reaped it.
    main: Pid,
    instructions: &'signals ProcessSpec,
    grace_period: Duration,
    stop: StopState,
    checking: Checking,
    /// A process that sends the stop signal.
    asking: Option<Pid>,
    ask_trouble: LimitedLog,
    signals: &'signals SignalFd,
    pump: Pump,
}

impl Task<'_> {
    /// Supervises the task to its end.
    fn supervise(mut self, directory: &TaskDirectory) -> Result<(), Error> {
        let mut shutdown_began = None;
        let code = loop {
            let check = self.checking.step(directory, self.instructions);
            let (ask, end) = match self.stop {
                StopState::Grace { end, ask } => (ask, Some(end)),
                StopState::NotAsked | StopState::Killed => (None, None),
            };
            let next = [check, ask, end].into_iter().flatten().min();
            let timeout = next.map(|at| at.saturating_duration_since(clock::monotonic()));
            let others = [self.signals.as_fd()].into_iter().chain(self.checking.output());
            self.pump.carry(others, timeout);
            self.checking.read_output();

            let received = take_signals(self.signals);
            let asked = received.contains(&STOP_REQUEST);
            // The daemon stops a task with `STOP_REQUEST`, so a SIGTERM means that the machine shuts down.
            if received.contains(&Signal::TERM) {
                shutdown_began = Some(clock::monotonic());
            }

            if let Some(code) = self.reap(directory)? {
                break code;
            }
            self.step_stop(asked || self.checking.unhealthy().is_some());
        };

        // The exit is recorded first: the next steps may take a while, and must not affect the exit code. A
        // task that ended before it was stopped as unhealthy has ended by itself.
        let stopped = matches!(self.stop, StopState::Grace { .. } | StopState::Killed);
        let unhealthy = self.checking.unhealthy().filter(|_| stopped);
        let outcome = unhealthy.map_or(ExitOutcome::Code(code), |_| ExitOutcome::Unhealthy(code));
        let groups = &self.instructions.control_groups;
        let exit = Exit {
            outcome: Some(outcome),
            out_of_memory: groups.iter().any(Cgroup::has_oom_kill),
            failed_check: unhealthy.unwrap_or_default().to_owned(),
        };
        if shutdown_began.is_some_and(|began| clock::monotonic() < began + SHUTDOWN_MAX) {
            directory.mark_interrupted();
        }
        let recorded = record_exit(directory, &exit);

        self.checking.release_starting();
        clean_up(directory, self.signals, groups);
        if let Some(copy) = self.pump.finish() {
            deliver_rest(copy, self.signals, stopped);
        }
        recorded
    }

    fn step_stop(&mut self, asked: bool) {
        let now = clock::monotonic();
        if asked && matches!(self.stop, StopState::NotAsked) {
            self.checking.end();
            self.stop = StopState::Grace { end: now + self.grace_period, ask: Some(now) };
        }
        let StopState::Grace { end, ask } = self.stop else { return };
        // The signal comes first, so that a task without a grace period receives it, too.
        if ask.is_some_and(|ask| ask <= now) {
            let asked = self.ask_to_stop();
            self.has_asked(asked);
        } else if end <= now {
            self.kill_main();
            self.stop = StopState::Killed;
        }
    }

    /// Sends the task its stop signal. Without unsafe code, only a shell can send a real-time signal, which
    /// happens asynchronously. The PID of the main process stays valid until the shim reaps it.
    fn ask_to_stop(&mut self) -> io::Result<()> {
        if let Some(signal) = Signal::from_named_raw(self.instructions.stop_signal) {
            kill_process_group(self.main, signal).ok();
            return Ok(());
        }
        let signal = self.instructions.stop_signal;
        let line = format!("kill -{signal} -{}", self.main.as_raw_pid());
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &line]).env_clear();
        shell.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        self.asking = Some(Pid::from_child(&shell.spawn()?));
        Ok(())
    }

    /// Handles the result of sending the stop signal. A failure is retried during the grace period.
    fn has_asked(&mut self, asked: io::Result<()>) {
        let again = asked.err().map(|error| {
            self.ask_trouble.log(&error);
            clock::monotonic() + REQUEST_RETRY_DELAY
        });
        if let StopState::Grace { ask, .. } = &mut self.stop {
            *ask = again;
        }
    }

    /// Reaps all processes that have ended. Returns the exit code if the main process is one of them.
    ///
    /// If the main process was reaped elsewhere, its exit code is unknown, and an error is returned.
    fn reap(&mut self, directory: &TaskDirectory) -> Result<Option<i32>, Error> {
        let mut code = None;
        loop {
            let (pid, status) = match wait(WaitOptions::NOHANG) {
                Ok(Some(ended)) => ended,
                Err(Errno::CHILD) if code.is_none() => {
                    let source = Errno::CHILD.into();
                    return Err(Error::System { verb: "wait for its task", source });
                }
                Ok(None) | Err(_) => return Ok(code),
            };
            if pid == self.main {
                code = Some(exit_code(status));
            } else if !self.checking.reaped(directory, pid, status, self.main)
                && self.asking.take_if(|asking| *asking == pid).is_some()
            {
                let reason =
                    || io::Error::other(format!("its shell ended with {}", exit_code(status)));
                self.has_asked(if exit_code(status) == 0 { Ok(()) } else { Err(reason()) });
            }
        }
    }

    /// Kills the main process and its process group. All other processes are killed after its end.
    fn kill_main(&self) {
        kill_process_group(self.main, Signal::KILL).ok();
    }
}

/// Waits until the client has taken the last output. Once the task is to stop, it no longer waits for a slow client.
fn deliver_rest(mut copy: OutputCopy, signals: &SignalFd, mut is_stopped: bool) {
    while let Some(writable) = copy.awaited() {
        let timeout = if is_stopped { LAST_OUTPUT_MS.into() } else { PollTimeout::NONE };
        if poll(&mut [writable, PollFd::new(signals.as_fd(), PollFlags::POLLIN)], timeout) == Ok(0)
        {
            return;
        }
        is_stopped |= take_signals(signals).contains(&STOP_REQUEST);
        copy.flush();
    }
}

/// Reads all pending signals.
fn take_signals(signals: &SignalFd) -> Vec<Signal> {
    let pending = iter::from_fn(|| signals.read_signal().ok()?);
    pending.filter_map(|signal| Signal::from_named_raw(signal.ssi_signo.cast_signed())).collect()
}

/// Kills and reaps all descendants of the shim. The shim adopts the children of every process that ends, one
/// generation after the other. Returns false if processes remain, for example those that the shim may not
/// kill.
pub(super) fn kill_descendants(signals: &SignalFd) -> bool {
    loop {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(_) => return true,
            }
        }
        let myself = getpid().as_raw_pid();
        let children = processes().unwrap_or_default();
        let children = children.iter().filter(|stat| stat.parent == myself);
        let killed = children
            .filter_map(|stat| Pid::from_raw(stat.pid))
            .filter(|pid| kill_process(*pid, Signal::KILL) != Err(Errno::PERM))
            .count();
        // The shim has adopted the children of a process before it receives the signal for the end of that
        // process.
        let mut waited = [PollFd::new(signals.as_fd(), PollFlags::POLLIN)];
        let timeout_ms = if killed == 0 { HANDOVER_MS } else { END_MS };
        if poll(&mut waited, PollTimeout::from(timeout_ms)) == Ok(0) {
            return false;
        }
        take_signals(signals);
    }
}

/// Returns the exit code of a shell: the code of the process, or 128 plus the signal.
pub(super) fn exit_code(status: WaitStatus) -> i32 {
    let signal = status.terminating_signal().map(|signal| 128 + signal);
    status.exit_status().or(signal).expect("only ends are waited for")
}
