//! The shim of an exec: a child of the daemon that runs one command in the same way as a task.
//!
//! The command inherits its standard streams, and gets its signals. The shim kills the command and all its
//! descendants when the command, the task or the daemon ends, or on request. Its exit code is the command's.

use std::{
    env,
    ffi::{CString, OsString},
    io::{self, Write},
    iter,
    os::{
        fd::{AsFd, AsRawFd, OwnedFd},
        unix::{ffi::OsStrExt, process::parent_id},
    },
    path::Path,
    process::exit,
};

use nix::{
    poll::{PollFd, PollFlags, PollTimeout, poll},
    spawn::{PosixSpawnFileActions, posix_spawn},
    sys::signalfd::SignalFd,
    unistd::setsid,
};
use rustix::{
    process::{
        Pid, Signal, WaitOptions, getpid, kill_process, kill_process_group, set_child_subreaper,
        set_parent_process_death_signal, wait,
    },
    thread::set_name,
};

use super::{
    EXEC, EXEC_SHIM, STOP_REQUEST, default_signals,
    directory::TaskDirectory,
    entry::{CANNOT_RUN, TERM},
    record::{ProcessSpec, Started},
    supervise::{block_signals, close_inherited, exit_code, kill_descendants},
};

/// The signals that the shim passes on to the process group of the command.
const FORWARDED: [Signal; 3] = [Signal::HUP, Signal::INT, Signal::TERM];

/// The exit code of a command that the shim kills.
const KILLED: i32 = 137;

/// Starts `program` as the shim of a command in the task of `directory`, and returns its PID. `term` is the
/// type of the terminal, if `streams` are one. The shim ends with the calling thread.
pub fn spawn_exec(
    program: &Path,
    directory: &TaskDirectory,
    command: &[String],
    term: Option<&str>,
    streams: &[OwnedFd; 3],
) -> io::Result<i32> {
    let mut files = PosixSpawnFileActions::init()?;
    for (standard, stream) in iter::zip(0.., streams) {
        files.add_dup2(stream.as_raw_fd(), standard)?;
    }
    let daemon = std::process::id().to_string();
    let own = [EXEC_SHIM.as_bytes(), directory.path().as_os_str().as_bytes(), daemon.as_bytes()];
    let arguments = own.into_iter().chain(command.iter().map(String::as_bytes));
    let arguments = arguments.map(CString::new).collect::<Result<Vec<_>, _>>()?;
    let term = term.map(|term| CString::new(format!("{TERM}={term}"))).transpose()?;
    Ok(posix_spawn(program, &files, &default_signals()?, &arguments, term.as_slice())?.as_raw())
}

/// Runs the shim of an exec to its end.
pub(super) fn run(directory: &TaskDirectory, daemon: Option<u32>, command: Vec<OsString>) -> ! {
    let code = supervise(directory, daemon, command).unwrap_or_else(|error| {
        writeln!(io::stderr(), "exec: {error}").ok();
        CANNOT_RUN
    });
    exit(code)
}

fn supervise(
    directory: &TaskDirectory,
    daemon: Option<u32>,
    command: Vec<OsString>,
) -> io::Result<i32> {
    close_inherited()?;
    // A relative working directory means the same as for the task.
    env::set_current_dir("/")?;
    let signals = block_signals()?;
    setsid()?;
    set_child_subreaper(Some(getpid()))?;
    set_name(c"task-exec")?;
    // The parent is checked afterwards, because the kernel sends no signal for one that has already died.
    set_parent_process_death_signal(Some(STOP_REQUEST))?;
    if daemon != Some(parent_id()) {
        return Ok(KILLED);
    }
    let has_ended = || io::Error::other("the task has ended");
    let task = main_process(directory)?.ok_or_else(has_ended)?;
    let spec = directory.read::<ProcessSpec>().map_err(io::Error::other)?.ok_or_else(has_ended)?;
    let mut entry = super::entry(directory, &spec.task_id);
    entry.arg(EXEC).args(command).envs(env::var_os(TERM).map(|term| (TERM, term)));
    let code = follow(Pid::from_child(&entry.spawn()?), &task, &signals);
    kill_descendants(&signals);
    Ok(code.unwrap_or_else(|| {
        writeln!(io::stderr(), "exec: the task has ended").ok();
        KILLED
    }))
}

/// Opens the main process of a task; none unless it runs.
pub fn main_process(directory: &TaskDirectory) -> io::Result<Option<OwnedFd>> {
    let started = directory.read::<Started>().map_err(io::Error::other)?;
    let Some(main) = started.and_then(|started| started.main) else { return Ok(None) };
    Ok(main.open()?.filter(|(_, stat)| !stat.has_ended()).map(|(process, _)| process))
}

/// Passes signals on until the command ends or must be killed. Returns the exit code; none if the task has
/// ended first.
fn follow(command: Pid, task: &OwnedFd, signals: &SignalFd) -> Option<i32> {
    loop {
        let mut waited =
            [task.as_fd(), signals.as_fd()].map(|waited| PollFd::new(waited, PollFlags::POLLIN));
        poll(&mut waited, PollTimeout::NONE).ok();
        while let Ok(Some(received)) = signals.read_signal() {
            let is_received =
                |signal: &Signal| received.ssi_signo == signal.as_raw().unsigned_abs();
            if is_received(&STOP_REQUEST) {
                return Some(KILLED);
            }
            if let Some(signal) = FORWARDED.into_iter().find(is_received) {
                // The command may not lead its own group yet.
                kill_process_group(command, signal).or_else(|_| kill_process(command, signal)).ok();
            }
        }
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            if pid == command {
                return Some(exit_code(status));
            }
        }
        if waited[0].any() == Some(true) {
            return None;
        }
    }
}
