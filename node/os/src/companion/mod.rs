//! Starts, probes and replaces companions: processes of the daemon's program that outlive the
//! daemon (`docs/internals/design/companions.md`).
//!
//! A candidate is a new companion that has not answered its first call yet. The last words of a
//! companion are the end of the file that has its standard error.

mod hung;
mod last_words;
pub mod process;
mod started;
#[cfg(test)]
mod tests;

use std::{
    fs::{self, File, Permissions},
    io::{self, ErrorKind},
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::{
            fs::{MetadataExt, OpenOptionsExt, PermissionsExt},
            net::{UnixListener, UnixStream},
            process::CommandExt,
        },
    },
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use self::{hung::SilentCompanion, last_words::StderrFile, started::StartedCompanion};
use crate::atomic_file::MODE_PRIVATE;

/// The program of this process. The path stays valid after an upgrade has replaced the file.
pub const OWN_PROGRAM: &str = "/proc/self/exe";

/// How long a companion or its daemon may be silent during a call.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(5);

/// The names by which the daemons of all releases find a companion.
#[derive(Clone, Copy, Debug)]
pub struct CompanionNames {
    /// The process name that makes the program run as this companion.
    pub process: &'static str,
    /// The file name of its Unix socket.
    pub socket: &'static str,
}

/// Why the daemon starts another companion.
#[derive(Debug)]
pub enum ReplacementReason {
    /// The companion answers, but runs another program than the daemon.
    OtherProgram,
    /// The probe has failed: the companion hangs, has ended, or was never started.
    NoAnswer(io::Error),
}

/// The daemon's handle on the companion whose socket is in a folder. All state is in that folder,
/// so the handle also works for the companion of an earlier daemon. All methods block.
pub struct Companion {
    names: CompanionNames,
    folder: File,
}

/// The files of one companion process.
struct CompanionPaths {
    socket: PathBuf,
    stderr: PathBuf,
}

impl CompanionPaths {
    /// Deletes the files that exist.
    fn remove(&self) {
        fs::remove_file(&self.socket).ok();
        fs::remove_file(&self.stderr).ok();
    }
}

impl Companion {
    /// Opens the folder of the socket. The companion need not run.
    pub fn open(names: CompanionNames, folder: &Path) -> io::Result<Self> {
        Ok(Self { names, folder: File::open(folder)? })
    }

    /// Connects to the companion, and lets `ask` make one call. Reads and writes time out, so a
    /// companion that hangs fails the probe.
    pub fn probe<T>(&self, ask: impl FnOnce(UnixStream) -> io::Result<T>) -> io::Result<T> {
        ask(connect(&self.current_paths().socket)?)
    }

    /// Starts `program` as the companion, and returns its answer to `ask`. The old companion keeps
    /// its socket until the new one has answered, so a failed start interrupts nothing.
    pub fn replace<T>(
        &self,
        reason: ReplacementReason,
        program: Command,
        ask: impl FnOnce(UnixStream) -> io::Result<T>,
    ) -> io::Result<T> {
        let silent = match reason {
            ReplacementReason::OtherProgram => None,
            ReplacementReason::NoAnswer(error) => {
                self.report_failed_probe(&error);
                SilentCompanion::find(self.names.process, &self.current_paths().socket)
            }
        };

        let started = self.start_candidate(program)?;
        match self.make_candidate_current(ask) {
            Ok(answer) => {
                if let Some(silent) = silent {
                    silent.watch_in_background();
                }
                started.log_end_in_background(self.names.process)?;
                Ok(answer)
            }
            Err(error) => Err(started.abort_start(&error)),
        }
    }

    /// Deletes the socket, which tells the companion to finish its work and end.
    pub fn stop(&self) {
        self.current_paths().remove();
    }

    /// Logs the last words of a companion that does not answer. For a companion of an earlier
    /// daemon this is the only report, because only a parent learns an exit status.
    fn report_failed_probe(&self, error: &io::Error) {
        let was_never_started = error.kind() == ErrorKind::NotFound;
        if was_never_started {
            return;
        }

        let paths = self.current_paths();
        tracing::warn!(
            process = self.names.process,
            error = %describe_probe_error(error),
            last_words = %StderrFile::open(&paths.stderr).last_words(),
            "companion process does not answer, replacing it"
        );

        // Without its files, an ended companion is not reported again if the next start fails.
        let has_ended = error.kind() == ErrorKind::ConnectionRefused;
        if has_ended {
            paths.remove();
        }
    }

    /// Starts `program` as a candidate, with its own socket beside the socket of the current
    /// companion. The candidate gets the listener as its standard input. Its standard output refers
    /// to the socket's file, so that the candidate can notice when that file is deleted or
    /// replaced.
    fn start_candidate(&self, mut program: Command) -> io::Result<StartedCompanion> {
        let paths = self.candidate_paths();
        paths.remove();

        let listener = UnixListener::bind(&paths.socket)?;
        fs::set_permissions(&paths.socket, Permissions::from_mode(MODE_PRIVATE))?;
        let socket_file =
            File::options().read(true).custom_flags(nix::libc::O_PATH).open(&paths.socket)?;
        let stderr = StderrFile::create(&paths.stderr);

        let child = program
            .arg0(self.names.process)
            .env_clear()
            .current_dir("/")
            .stdin(OwnedFd::from(listener))
            .stdout(socket_file)
            .stderr(stderr.for_child()?)
            .spawn()?;
        Ok(StartedCompanion { child, stderr })
    }

    /// Puts the candidate into service once it has answered `ask`. Renaming its socket unlinks the
    /// socket of the old companion, which is the sign for that companion to end.
    fn make_candidate_current<T>(
        &self,
        ask: impl FnOnce(UnixStream) -> io::Result<T>,
    ) -> io::Result<T> {
        let candidate = self.candidate_paths();
        let answer = ask(connect(&candidate.socket)?)?;

        let current = self.current_paths();
        fs::rename(&candidate.socket, &current.socket)?;
        if fs::rename(&candidate.stderr, &current.stderr).is_err() {
            // The new companion has no file for its standard error. The old file is deleted, so
            // that its content is not logged as the last words of the new companion.
            fs::remove_file(&current.stderr).ok();
        }
        Ok(answer)
    }

    /// Returns the paths of the companion in service, such as `/proc/self/fd/7/proxy.sock` and
    /// `proxy.stderr` beside it. The paths use the descriptor of the folder, because the folder's
    /// real path may be too long for the address of a socket.
    fn current_paths(&self) -> CompanionPaths {
        let folder = PathBuf::from(format!("/proc/self/fd/{}", self.folder.as_raw_fd()));
        let socket = folder.join(self.names.socket);
        CompanionPaths { stderr: socket.with_extension("stderr"), socket }
    }

    /// Returns the paths of a candidate, such as `proxy.new` and `proxy.new.stderr` in the folder.
    fn candidate_paths(&self) -> CompanionPaths {
        let socket = self.current_paths().socket.with_extension("new");
        CompanionPaths { stderr: socket.with_added_extension("stderr"), socket }
    }
}

/// Returns a text that changes when the file of a program is replaced, as by an upgrade:
/// `DEVICE/INODE/MTIME`, or an empty text if the file is missing.
pub fn program_identity(program: impl AsRef<Path>) -> String {
    let identity = |file: fs::Metadata| format!("{}/{}/{}", file.dev(), file.ino(), file.mtime());
    fs::metadata(program).map(identity).unwrap_or_default()
}

/// Makes reads and writes time out, so that a process that hangs does not block its peer.
pub fn limit_silence(stream: &UnixStream) -> io::Result<()> {
    stream.set_read_timeout(Some(SILENCE_TIMEOUT))?;
    stream.set_write_timeout(Some(SILENCE_TIMEOUT))
}

fn connect(socket: &Path) -> io::Result<UnixStream> {
    let stream = UnixStream::connect(socket)?;
    limit_silence(&stream)?;
    Ok(stream)
}

/// Says what a failed call means. The system's text for a timeout, "Resource temporarily
/// unavailable", would mislead an operator.
fn describe_probe_error(error: &io::Error) -> String {
    if error.kind() == ErrorKind::WouldBlock {
        "it did not answer in time".to_owned()
    } else if error.kind() == ErrorKind::ConnectionRefused {
        // The socket's file exists, but no process listens on it.
        "it has exited".to_owned()
    } else {
        error.to_string()
    }
}
