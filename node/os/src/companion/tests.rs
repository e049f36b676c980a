//! Runs the test program itself as a companion that answers, fails, panics or hangs on command.
//!
//! Such a companion is called a fake. Its last words are the end of its standard error, which the
//! daemon logs when the fake has ended or does not answer.

use std::{
    env,
    io::{BufRead, BufReader, Write},
    panic::catch_unwind,
    sync::{Arc, LazyLock},
    thread,
};

use nix::{
    sys::{
        prctl,
        signal::{Signal, kill, raise},
    },
    unistd::Pid,
};
use tempfile::TempDir;

use super::{
    last_words::{KEPT_BYTES_MAX, LAST_WORDS_BYTES_MAX},
    *,
};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const POLLS_MAX: u32 = 6000;

/// How long a test waits for a fake that does not hang. A busy machine may start it slowly.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// The start of the process name of every fake companion.
const FAKE_PREFIX: &str = "fake-";

/// The error with which a fake exits on the command `fail`.
const FAILURE_TEXT: &str = "no more files";

/// The two lines of the message with which a fake panics on the command `panic`.
const PANIC_FIRST_LINE: &str = "first line";
const PANIC_SECOND_LINE: &str = "second line";

/// How many numbered panics a fake catches on the command `survive panics`.
const SURVIVED_PANICS: u32 = 1000;

/// The log of all tests. It is global, because the end of a companion is logged on another thread.
static LOG: LazyLock<Arc<File>> = LazyLock::new(|| {
    let file = Arc::new(tempfile::tempfile().unwrap());
    tracing_subscriber::fmt().with_ansi(false).with_writer(file.clone()).init();
    file
});

/// The entry point of fake companions. In an ordinary run of the tests it does nothing.
#[test]
fn fake_companion_main() {
    let name = env::args().next().unwrap();
    if name.starts_with(FAKE_PREFIX) {
        process::run(fake_names(name.leak()), serve_commands);
    }
}

fn fake_names(process: &'static str) -> CompanionNames {
    CompanionNames { process, socket: "fake.sock" }
}

/// Returns the command that runs this test program as a fake, by selecting only the entry point.
fn fake_program() -> Command {
    let mut program = Command::new(OWN_PROGRAM);
    program.args(["--exact", "companion::tests::fake_companion_main"]);
    program
}

/// Obeys one command per connection and replies with the process ID, until the fake is replaced.
fn serve_commands(socket: UnixListener) -> io::Result<()> {
    socket.set_nonblocking(true)?;
    while process::is_current()? {
        let Ok((mut daemon, _)) = socket.accept() else {
            thread::sleep(POLL_INTERVAL);
            continue;
        };
        obey(&read_line(&daemon)?)?;
        writeln!(daemon, "{}", Pid::this()).ok();
    }
    Ok(())
}

/// Misbehaves in the way that a test asks for.
fn obey(command: &str) -> io::Result<()> {
    match command {
        "answer" => {}
        "fail" => return Err(io::Error::other(FAILURE_TEXT)),
        "panic" => panic!("{PANIC_FIRST_LINE}\n{PANIC_SECOND_LINE}"),
        "hang" => raise(Signal::SIGSTOP)?,
        "survive panics" => {
            for number in 1..=SURVIVED_PANICS {
                // The message is too long for a line, and must be cut between two-byte characters.
                catch_unwind(|| panic!("panic {number} {}", "é".repeat(5000))).ok();
            }
        }
        "flood" => {
            // The kernel kills the fake at the size limit of the file, which must not leave a core
            // dump.
            prctl::set_dumpable(false)?;
            loop {
                io::stderr().write_all(&[b'x'; 4096])?;
            }
        }
        other => panic!("unknown command {other}"),
    }
    Ok(())
}

fn read_line(stream: &UnixStream) -> io::Result<String> {
    BufReader::new(stream).lines().next().ok_or(ErrorKind::UnexpectedEof)?
}

/// Returns a call that sends `command` to a fake companion, and reads its process ID.
fn call(command: &str) -> impl FnOnce(UnixStream) -> io::Result<Pid> {
    move |mut stream| {
        // For `hang`, the daemon's own short timeout stays, because the test waits for it to
        // expire.
        if command != "hang" {
            stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
        }

        writeln!(stream, "{command}")?;
        Ok(Pid::from_raw(read_line(&stream)?.parse().unwrap()))
    }
}

/// Waits until nothing listens on a socket. The listener can outlive its companion, because a
/// process that another test is starting has copies of all descriptors until its `exec`.
#[track_caller]
fn await_refusal(socket: &Path) {
    for _ in 0..POLLS_MAX {
        match connect(socket).and_then(call("answer")) {
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => return,
            // A timeout means that a hanging companion still has the socket.
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            Ok(_) | Err(_) => thread::sleep(POLL_INTERVAL),
        }
    }
    panic!("the socket does not refuse connections");
}

/// A daemon with a folder of its own. Its companions end when the folder is deleted.
struct TestDaemon {
    companion: Companion,
    _folder: TempDir,
}

impl TestDaemon {
    /// Creates a daemon whose log lines differ from those of other tests by `name`.
    fn new(name: &str) -> Self {
        LazyLock::force(&LOG);
        let folder = tempfile::tempdir().unwrap();
        let names = fake_names(format!("{FAKE_PREFIX}{name}").leak());
        Self { companion: Companion::open(names, folder.path()).unwrap(), _folder: folder }
    }

    /// Probes the companion, and replaces it with a new fake whose first command is `command`. A
    /// companion that answers is replaced as after an upgrade.
    fn replace(&self, command: &str) -> io::Result<Pid> {
        let reason = match self.ask("answer") {
            Ok(_) => ReplacementReason::OtherProgram,
            Err(error) => ReplacementReason::NoAnswer(error),
        };
        self.companion.replace(reason, fake_program(), call(command))
    }

    /// Starts a fake that works, in place of any running fake, and returns its process ID.
    fn start(&self) -> Pid {
        self.replace("answer").unwrap()
    }

    /// Leaves the files of a companion that has panicked while no daemon ran. It bypasses
    /// `replace`, whose thread would log the panic at once.
    fn crash_unwatched_companion(&self) {
        let mut child = self.companion.start_candidate(fake_program()).unwrap().child;
        self.companion.make_candidate_current(call("answer")).unwrap();

        self.ask("panic").unwrap_err();
        child.wait().unwrap();
        await_refusal(&self.companion.current_paths().socket);
    }

    fn ask(&self, command: &str) -> io::Result<Pid> {
        self.companion.probe(call(command))
    }

    /// Returns the log lines about this daemon's companions that contain `text`.
    fn log_lines(&self, text: &str) -> Vec<String> {
        let bytes = fs::read(format!("/proc/self/fd/{}", LOG.as_raw_fd())).unwrap();
        // A line that another thread is writing may end within a character.
        let log = String::from_utf8_lossy(&bytes);
        let own_field = format!("process={:?}", self.companion.names.process);

        let lines = log.lines().filter(|line| line.contains(&own_field) && line.contains(text));
        lines.map(str::to_owned).collect()
    }

    /// Waits for a log line about this daemon's companions that contains `text`, and returns the
    /// line.
    #[track_caller]
    fn await_log_line(&self, text: &str) -> String {
        for _ in 0..POLLS_MAX {
            if let Some(line) = self.log_lines(text).pop() {
                return line;
            }
            thread::sleep(POLL_INTERVAL);
        }
        panic!("no line has {text:?}: {:?}", self.log_lines("companion"));
    }

    fn stderr_bytes(&self) -> u64 {
        self.companion.current_paths().stderr.metadata().unwrap().len()
    }
}

#[test]
fn first_companion_answers_and_causes_no_warning() {
    let daemon = TestDaemon::new("first");

    let pid = daemon.start();

    assert_eq!(daemon.ask("answer").unwrap(), pid);
    assert!(daemon.log_lines("WARN").is_empty());
}

#[test]
fn replaced_companion_ends_without_a_warning() {
    let daemon = TestDaemon::new("replaced");
    let old = daemon.start();

    let new = daemon.start();

    // Only the line about the end of a companion has its process ID.
    daemon.await_log_line(&format!("pid={old}"));
    assert_eq!(daemon.ask("answer").unwrap(), new);
    assert!(daemon.log_lines("WARN").is_empty());
}

#[test]
fn stopped_companion_ends() {
    let daemon = TestDaemon::new("stopped");
    daemon.start();

    daemon.companion.stop();

    daemon.await_log_line("companion process ended");
}

#[test]
fn killed_companion_is_logged_with_its_signal_and_replaced() {
    let daemon = TestDaemon::new("killed");
    let killed = daemon.start();

    kill(killed, Signal::SIGKILL).unwrap();

    daemon.await_log_line("status=signal: 9 (SIGKILL)");
    assert_ne!(daemon.start(), killed);
}

/// The fake hangs by stopping itself. After `SIGCONT` it finds its socket replaced, and its end is
/// logged with its PID.
#[test]
fn hung_companion_is_replaced_and_ends_when_it_continues() {
    let daemon = TestDaemon::new("hung");
    let hung = daemon.start();
    let timeout = daemon.ask("hang").unwrap_err();

    let reason = ReplacementReason::NoAnswer(timeout);
    let new = daemon.companion.replace(reason, fake_program(), call("answer"));
    kill(hung, Signal::SIGCONT).unwrap();

    daemon.await_log_line("error=it did not answer in time");
    daemon.await_log_line(&format!("pid={hung}"));
    assert_eq!(daemon.ask("answer").unwrap(), new.unwrap());
}

#[test]
fn replaced_companion_that_stays_hung_is_killed() {
    let daemon = TestDaemon::new("stuck");
    daemon.start();
    let reason = ReplacementReason::NoAnswer(daemon.ask("hang").unwrap_err());

    let new = daemon.companion.replace(reason, fake_program(), call("answer")).unwrap();

    daemon.await_log_line("status=signal: 9 (SIGKILL)");
    assert_eq!(daemon.ask("answer").unwrap(), new);
}

#[test]
fn panic_is_logged_in_one_line_with_its_place() {
    let daemon = TestDaemon::new("panic");
    daemon.start();

    daemon.ask("panic").unwrap_err();

    let line = daemon.await_log_line(&format!(r"{PANIC_FIRST_LINE}\n{PANIC_SECOND_LINE}"));
    assert!(line.contains(file!()), "{line}");
}

#[test]
fn failed_start_returns_the_last_words_and_keeps_the_old_companion() {
    let daemon = TestDaemon::new("failed-start");
    let old = daemon.start();

    let error = daemon.replace("fail").unwrap_err();

    assert_eq!(error.to_string(), format!("it has exited (exit status: 1): {FAILURE_TEXT:?}"));
    assert_eq!(daemon.ask("answer").unwrap(), old);
}

/// A hanging fake would keep its socket, so a refused connection shows that the fake was killed.
#[test]
fn companion_that_hangs_at_its_start_is_killed() {
    let daemon = TestDaemon::new("hung-start");

    let error = daemon.replace("hang").unwrap_err();

    assert_eq!(error.to_string(), "it did not answer in time");
    await_refusal(&daemon.companion.candidate_paths().socket);
}

/// The failed start and the next start both probe the crashed companion. Only the first probe may
/// log its panic.
#[test]
fn next_daemon_logs_the_last_words_once_although_a_start_fails() {
    let daemon = TestDaemon::new("adopted");
    daemon.crash_unwatched_companion();

    daemon.replace("fail").unwrap_err();
    daemon.start();

    assert_eq!(daemon.log_lines(PANIC_SECOND_LINE).len(), 1);
}

/// The companions of release 0.3 have no file for their standard error.
#[test]
fn companion_without_a_stderr_file_is_replaced() {
    let daemon = TestDaemon::new("released");
    daemon.crash_unwatched_companion();
    fs::remove_file(daemon.companion.current_paths().stderr).unwrap();

    daemon.start();

    daemon.await_log_line(r#"error=it has exited last_words="""#);
}

/// The fake catches many long, numbered panics while no daemon reads its standard error. A pipe
/// would fill and block.
#[test]
fn unread_panics_neither_block_nor_pile_up_and_the_newest_is_kept() {
    let daemon = TestDaemon::new("many-panics");
    daemon.start();

    daemon.ask("survive panics").unwrap();

    assert!(daemon.stderr_bytes() <= KEPT_BYTES_MAX as u64);
    daemon.companion.stop();
    daemon.await_log_line(&format!("panic {SURVIVED_PANICS} "));
}

/// On `flood`, the fake bypasses the panic hook and writes until the kernel ends it at the size
/// limit of the file.
#[test]
fn direct_writes_to_stderr_are_bounded_on_disk_and_in_the_log() {
    let daemon = TestDaemon::new("flood");
    daemon.start();

    daemon.ask("flood").unwrap_err();

    let line = daemon.await_log_line("companion process ended");
    assert!(line.len() < 2 * LAST_WORDS_BYTES_MAX);
    assert!(daemon.stderr_bytes() <= process::FILE_BYTES_MAX);
}

/// A line break, a terminal's escape sequence, a quote and invalid UTF-8 must not forge or garble
/// the daemon's log.
#[test]
fn last_words_are_escaped() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, b"a\r\n\x1b[2J\"\xff\n").unwrap();

    let last_words = StderrFile::open(file.path()).last_words();

    assert_eq!(last_words.to_string(), r#""a\r\n\u{1b}[2J\"�""#);
}
