//! The standard streams of a task that has a client. The shim owns the task's ends, so the task outlives the daemon.

use std::{
    env,
    fs::OpenOptions,
    io::{self, pipe},
    os::{
        fd::{AsFd, OwnedFd},
        unix::fs::OpenOptionsExt,
    },
    path::PathBuf,
    process::{Child, Command},
};

use nix::fcntl::OFlag;

use super::{ATTACHED, frames::OutputCopy, pump::Pump, rotation::OutputFiles};

/// The variable in which a shim gets [`AttachedStreams::terminal`].
pub(super) const TERMINAL_VARIABLE: &str = "SWARM_TERMINAL";

/// What the shim of a task with a client inherits as its standard input and output.
pub struct AttachedStreams {
    /// The reading end of a pipe, or the master of a pseudoterminal.
    pub input: OwnedFd,
    /// The writing end of the pipe for the frames.
    pub frames: OwnedFd,
    /// The path of the program's end, if `input` is a pseudoterminal.
    pub terminal: Option<PathBuf>,
}

/// Starts the entry of a task with the [`AttachedStreams`] of this shim.
pub(super) fn spawn_entry(mut entry: Command, files: OutputFiles) -> io::Result<(Child, Pump)> {
    let input = io::stdin().as_fd().try_clone_to_owned()?;
    let copy = OutputCopy::new(io::stdout().as_fd().try_clone_to_owned()?)?;

    let pump = if let Some(path) = env::var_os(TERMINAL_VARIABLE) {
        let terminal = OpenOptions::new()
            .read(true)
            .write(true)
            .custom_flags(OFlag::O_NOCTTY.bits())
            .open(path)?;
        entry.stdin(terminal.try_clone()?).stdout(terminal.try_clone()?).stderr(terminal);
        Pump::new(files, input.into(), None)
    } else {
        let (stdout, stdout_end) = pipe()?;
        let (stderr, stderr_end) = pipe()?;
        entry.stdin(input).stdout(stdout_end).stderr(stderr_end);
        Pump::new(files, stdout, Some(stderr))
    };
    Ok((entry.arg(ATTACHED).spawn()?, pump.with_copy(copy)))
}
