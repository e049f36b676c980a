//! The shim: the process that starts one task, keeps its output and records its exit code, whether or not the
//! daemon is running.
//!
//! The shim is the daemon's own program under another name. It consists of two processes: the *shim* stays,
//! and the *entry* becomes the program of the task. Both read their instructions from files in the directory
//! of the task, so that the arguments of the task do not appear in a list of processes. Both have one thread
//! and no async runtime.

mod attached;
mod cgroup;
mod checking;
mod clock;
mod directory;
mod entry;
mod error;
mod exec;
mod frames;
mod health;
mod health_check;
mod limited_log;
mod mounts;
mod output;
mod process;
mod pump;
mod record;
mod report;
mod rotation;
mod supervise;
mod ulimit;
mod user;

use std::{
    env,
    ffi::{CString, OsStr},
    fs::{self, File},
    io::{self, Write},
    os::{
        fd::AsRawFd,
        unix::{ffi::OsStrExt, process::CommandExt},
    },
    path::Path,
    process::{Command, exit},
};

use nix::{
    fcntl::OFlag,
    spawn::{PosixSpawnAttr, PosixSpawnFileActions, PosixSpawnFlags, posix_spawn},
    sys::{signal::SigSet, stat::Mode},
};
use node_os::error_chain::error_chain;

pub use attached::AttachedStreams;
pub use cgroup::{Cgroup, CgroupSetting};
pub use directory::{OutputSize, TaskDirectory};
pub use error::Error;
pub use error::RecordError;
pub use exec::{main_process, spawn_exec};
pub use frames::FrameKind;
pub use health::HealthCheck;
pub use mounts::VolumeMount;
pub use output::{DamagedLine, ENCODED_LINE_BYTES_MAX, LINE_BYTES_MAX, OutputLine, Stream};
pub use process::{ProcessIdentity, Stat, boot_id, carries, open, processes};
pub use record::{Claim, Exit, ExitOutcome, Healthy, ProcessSpec, Record, StartError, Started};
use rustix::process::Signal;
pub use ulimit::Ulimit;

/// Set in the environment of a task, with its ID, and inherited by everything it starts.
pub const TASK_ID_VARIABLE: &str = "SWARM_TASK_ID";

/// Set in the environment of a health check, with its PID, and inherited by everything it starts.
const CHECK_VARIABLE: &str = "SWARM_HEALTH_CHECK";

/// The signal that asks a shim to stop its task. It is not SIGTERM, which shutdowns and service managers send
/// to all processes at once.
pub const STOP_REQUEST: Signal = Signal::USR1;

/// The process names with which the program of the daemon runs as a shim or an entry.
const SHIM: &str = "task-shim";
const ENTRY: &str = "task-entry";
const EXEC_SHIM: &str = "task-exec";

/// The argument with which an entry becomes a health check of the task.
const CHECK: &str = "check";

/// The argument with which an entry becomes the command that follows it.
const EXEC: &str = "exec";

/// The argument of the shim and the entry of a task whose standard streams are connected to a client.
const ATTACHED: &str = "attached";

/// Returns whether this process has been started as the shim or the entry of a task.
pub fn requested() -> bool {
    env::args_os().next().is_some_and(|name| name == SHIM || name == ENTRY || name == EXEC_SHIM)
}

/// Runs the shim or the entry of a task to its end. It may be called only if [`requested`] returned true, and
/// before anything else has opened a file or started a thread.
pub fn main() -> ! {
    let mut arguments = env::args_os();
    let name = arguments.next().unwrap_or_default();
    let directory = TaskDirectory::new(arguments.next().unwrap_or_default().into());
    let parent_or_mode = arguments.next().unwrap_or_default();
    let parent = process_id(&parent_or_mode);
    if name == EXEC_SHIM {
        exec::run(&directory, parent, arguments.collect());
    }
    if name == ENTRY {
        match arguments.next() {
            Some(what) if what == EXEC => entry::run_exec(&directory, parent, arguments.collect()),
            Some(what) if what == ATTACHED => entry::run_attached(&directory, parent),
            what => entry::run(&directory, parent, what.is_some_and(|what| what == CHECK)),
        }
    }
    let Err(error) = supervise::run(&directory, parent_or_mode == ATTACHED) else { exit(0) };
    // Standard error is the file `trouble` of the task, the only place for this error.
    writeln!(io::stderr(), "{}", error_chain(&error)).ok();
    exit(1)
}

/// Parses the PID of the shim. An entry without one fails, as if its shim had died.
fn process_id(word: &OsStr) -> Option<u32> {
    word.to_str()?.parse().ok()
}

/// Starts `program` as the shim of the task in `directory`, and returns its PID. The shim inherits no
/// environment and has the default action for every signal: a signal that the caller ignores would stay
/// ignored in the task, and in the shim, which needs SIGCHLD to notice the end of the task. The errors of the
/// shim go to `trouble`.
pub fn spawn(program: &Path, directory: &TaskDirectory, trouble: &File) -> io::Result<i32> {
    spawn_with(program, directory, trouble, None)
}

/// Like [`spawn`], but connects the task to the streams of a client, if it has one.
pub fn spawn_with(
    program: &Path,
    directory: &TaskDirectory,
    trouble: &File,
    attached: Option<&AttachedStreams>,
) -> io::Result<i32> {
    let mut files = PosixSpawnFileActions::init()?;
    let mut arguments =
        vec![CString::new(SHIM)?, CString::new(directory.path().as_os_str().as_bytes())?];
    if let Some(streams) = attached {
        files.add_dup2(streams.input.as_raw_fd(), 0)?;
        files.add_dup2(streams.frames.as_raw_fd(), 1)?;
        arguments.push(CString::new(ATTACHED)?);
    } else {
        for standard in [0, 1] {
            files.add_open(standard, "/dev/null", OFlag::O_RDWR, Mode::empty())?;
        }
    }
    files.add_dup2(trouble.as_raw_fd(), 2)?;

    let terminal = attached.and_then(|streams| streams.terminal.as_ref());
    let variable =
        terminal.map(|path| format!("{}={}", attached::TERMINAL_VARIABLE, path.display()));
    let environment = variable.map(CString::new).transpose()?;
    Ok(posix_spawn(program, &files, &default_signals()?, &arguments, environment.as_slice())?
        .as_raw())
}

/// Returns the attributes of a process that has the default action for every signal.
fn default_signals() -> io::Result<PosixSpawnAttr> {
    let mut attributes = PosixSpawnAttr::init()?;
    attributes.set_flags(PosixSpawnFlags::POSIX_SPAWN_SETSIGDEF)?;
    attributes.set_sigdefault(&SigSet::all())?;
    Ok(attributes)
}

/// Returns whether a process is the shim of the task in `directory`.
pub fn serves(pid: i32, directory: &Path) -> bool {
    let words = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let mut words = words.split(|byte| *byte == 0);
    let directory = directory.as_os_str().as_bytes();
    words.next() == Some(SHIM.as_bytes()) && words.next() == Some(directory)
}

/// Returns the command for a child of this shim that becomes a program of the task. The command contains the
/// PID of the shim, so that the child ends if the shim has already died.
fn entry(directory: &TaskDirectory, task_id: &str) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0(ENTRY).arg(directory.path()).arg(std::process::id().to_string());
    command.env_clear().env(TASK_ID_VARIABLE, task_id);
    command
}

#[cfg(test)]
mod tests {
    use std::{ffi::OsString, os::unix::ffi::OsStringExt};

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn no_word_of_a_command_line_panics(bytes: Vec<u8>, number: u32) {
            process_id(&OsString::from_vec(bytes));
            prop_assert_eq!(process_id(OsStr::new(&number.to_string())), Some(number));
        }
    }
}
