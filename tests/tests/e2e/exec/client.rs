//! A `swarmctl task exec` for one test, with files or a terminal as its standard streams.

use std::{
    fs::{self, File, OpenOptions},
    io::{Read, Write},
    os::{fd::AsFd, unix::fs::OpenOptionsExt},
    process::{Child, Command, Stdio},
};

use nix::{
    fcntl::OFlag,
    pty::{PtyMaster, grantpt, posix_openpt, ptsname_r, unlockpt},
    sys::{
        signal::{Signal, kill},
        termios::{LocalFlags, tcgetattr},
    },
    unistd::Pid,
};
use tempfile::{NamedTempFile, TempDir};

use crate::daemon::{Daemon, eventually, swarmctl};

/// A task, and the manager through which commands reach it.
pub(crate) struct ExecTarget<'d> {
    pub(crate) manager: &'d Daemon,
    pub(crate) task: &'d str,
}

impl ExecTarget<'_> {
    fn command(&self, flags: &[&str], command: &[&str]) -> Command {
        let words = [&["task", "exec"], flags, &[self.task, "--"], command].concat();
        swarmctl(&self.manager.socket(), &words)
    }

    /// Starts a command whose standard input is a file.
    pub(crate) fn begin(&self, command: &[&str], input: impl Into<Stdio>) -> RunningExec {
        let folder = TempDir::new().expect("a temporary folder");
        let file = |name| File::create(folder.path().join(name)).expect("a file");
        let mut command = self.command(&["-i"], command);
        let child = command.stdin(input).stdout(file("out")).stderr(file("err")).spawn();
        RunningExec { child: child.expect("swarmctl starts"), folder }
    }

    /// Starts a script, and waits until it has printed `ready`. Its input has no end.
    #[track_caller]
    pub(crate) fn begin_script(&self, script: &str) -> RunningExec {
        let running = self.begin(&["sh", "-c", script], File::open("/dev/zero").expect("a file"));
        eventually("a script that is ready", || match running.output() {
            [out, _] if out == "ready\n" => Ok(()),
            said => Err(format!("{said:?}")),
        });
        running
    }

    /// Runs a command. Returns its exit code, standard output and standard error.
    #[track_caller]
    pub(crate) fn run(&self, command: &[&str], input: &str) -> (i32, [String; 2]) {
        let file = NamedTempFile::new().expect("a temporary file");
        fs::write(file.path(), input).expect("it can be written");
        self.begin(command, file.reopen().expect("it can be opened again")).end()
    }

    /// Starts `sh` on a terminal.
    #[track_caller]
    pub(crate) fn shell(&self) -> (RunningExec, Terminal) {
        RunningExec::on_terminal(self.command(&["-it"], &["sh"]))
    }
}

/// A `swarmctl` that runs a command. Dropping it kills it.
pub(crate) struct RunningExec {
    child: Child,
    folder: TempDir,
}

impl RunningExec {
    /// Starts `swarmctl` on a terminal with 31 rows and 97 columns, and waits until that is in raw mode.
    #[track_caller]
    pub(crate) fn on_terminal(mut command: Command) -> (Self, Terminal) {
        let terminal = Terminal::open();
        terminal.resize(31, 97);
        let end = || terminal.other.try_clone().expect("a file can be cloned");
        let child = command.env("TERM", "vt220").stdin(end()).stdout(end()).stderr(end()).spawn();
        let folder = TempDir::new().expect("a temporary folder");
        let running = Self { child: child.expect("swarmctl starts"), folder };
        eventually("raw mode", || terminal.is_raw().then_some(()).ok_or_else(String::new));
        (running, terminal)
    }

    fn output(&self) -> [String; 2] {
        let read = |name| fs::read_to_string(self.folder.path().join(name)).unwrap_or_default();
        ["out", "err"].map(read)
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.child.id()).expect("a process id");
        kill(Pid::from_raw(pid), signal).expect("it can be signalled");
    }

    /// Waits for the end. Returns the exit code, standard output and standard error.
    #[track_caller]
    pub(crate) fn end(mut self) -> (i32, [String; 2]) {
        let status = eventually("the end of swarmctl", || {
            let status = self.child.try_wait().map_err(|error| error.to_string())?;
            status.ok_or_else(|| format!("{:.200?}", self.output()))
        });
        (status.code().expect("no signal has ended it"), self.output())
    }
}

impl Drop for RunningExec {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The terminal of a user.
pub(crate) struct Terminal {
    own: PtyMaster,
    /// The end that `swarmctl` has.
    other: File,
}

impl Terminal {
    fn open() -> Self {
        let flags = OFlag::O_RDWR | OFlag::O_NOCTTY | OFlag::O_CLOEXEC | OFlag::O_NONBLOCK;
        let own = posix_openpt(flags).expect("a terminal");
        grantpt(&own).and_then(|()| unlockpt(&own)).expect("it can be unlocked");
        let mut options = OpenOptions::new();
        options.read(true).write(true).custom_flags(OFlag::O_NOCTTY.bits());
        let other = options.open(ptsname_r(&own).expect("a name")).expect("its other end");
        Self { own, other }
    }

    pub(crate) fn resize(&self, rows: u16, columns: u16) {
        let mut stty = Command::new("stty");
        stty.args(["rows", &rows.to_string(), "cols", &columns.to_string()]);
        let status = stty.stdin(self.other.try_clone().expect("a file can be cloned")).status();
        assert!(status.expect("stty starts").success());
    }

    pub(crate) fn is_raw(&self) -> bool {
        let settings = tcgetattr(self.other.as_fd()).expect("it is a terminal");
        !settings.local_flags.intersects(LocalFlags::ICANON | LocalFlags::ECHO)
    }

    /// Types keys, and waits until the screen shows a text.
    #[track_caller]
    pub(crate) fn expect(&mut self, keys: &str, text: &str) {
        self.own.write_all(keys.as_bytes()).expect("keys can be typed");
        let mut screen = Vec::new();
        eventually(&format!("{text:?} on the screen"), || {
            // It ends with an error when nothing more can be read.
            let _ = self.own.read_to_end(&mut screen);
            let screen = String::from_utf8_lossy(&screen);
            if screen.contains(text) { Ok(()) } else { Err(screen.into_owned()) }
        });
    }
}
