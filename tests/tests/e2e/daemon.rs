//! A `swarmd` for one test, with its own state directory and socket. Dropping it ends its processes.

use std::{
    ffi::OsStr,
    fs,
    io::Read,
    os::unix::process::ExitStatusExt,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Output, Stdio},
    thread,
    time::{Duration, Instant},
};

use hyper_util::rt::TokioIo;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use node::shim::{ProcessSpec, TaskDirectory};
use tempfile::TempDir;
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint};

use crate::failure_summary;
pub(crate) use crate::programs::binary;

/// The timeout of a wait, long enough for a slow, busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The shortest time between two attempts of a wait.
const POLL_MIN: Duration = Duration::from_millis(50);

/// The longest time between two attempts of a wait.
const POLL_MAX: Duration = Duration::from_millis(500);

/// The address of an engine that does not exist. Tests leave the engine of the machine alone.
pub(crate) const NO_ENGINE: &str = "unix:///nowhere/docker.sock";

/// A proxy that refuses connections, so that no test asks a public registry.
pub(crate) const REFUSING_PROXY: &str = "http://127.0.0.1:1";

/// What the errors of managers contain while there is no leader. The request was not executed.
const UNDONE: [&str; 2] = ["does not have a leader", "request not executed"];

/// Waits until `seen` succeeds, and returns its value. Fails with its last error after the timeout.
#[track_caller]
pub(crate) fn eventually<T>(what: &str, seen: impl FnMut() -> Result<T, String>) -> T {
    eventually_after(Duration::ZERO, what, seen)
}

/// The same for what may not even begin before `delay`.
#[track_caller]
pub(crate) fn eventually_after<T>(
    delay: Duration,
    what: &str,
    mut seen: impl FnMut() -> Result<T, String>,
) -> T {
    let begun = now();
    let end = begun + delay + WAIT_TIMEOUT;
    loop {
        let attempt_begun = now();
        match seen() {
            Ok(value) => return value,
            Err(last) if now() > end => panic!("{what} did not come true; last seen: {last}"),
            Err(_) => thread::sleep(pause_after(now() - begun, now() - attempt_begun)),
        }
    }
}

/// Returns the pause after a failed attempt. Most attempts start a process, so a long wait polls less often. A slow
/// attempt shows that the processors are busy, and more attempts would only delay the work that the test waits for.
fn pause_after(waited: Duration, attempt: Duration) -> Duration {
    let for_long_wait = (waited / 8).clamp(POLL_MIN, POLL_MAX / 2);
    let for_busy_machine = (2 * attempt).min(POLL_MAX);

    for_long_wait.max(for_busy_machine)
}

#[expect(clippy::disallowed_methods, reason = "these tests run in real time")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// A connection to a control socket for calls without `swarmctl`. It connects on the first call, and again
/// after the connection is closed.
pub(crate) fn connect(socket: impl Into<PathBuf>) -> Channel {
    let socket = socket.into();
    let connector = tower::service_fn(move |_| {
        let socket = socket.clone();
        async move { UnixStream::connect(socket).await.map(TokioIo::new) }
    });
    Endpoint::from_static("http://swarm-manager").connect_with_connector_lazy(connector)
}

/// A daemon with its files. It may be stopped and started again.
pub(crate) struct Daemon {
    folder: TempDir,
    child: Option<Child>,
    place: Place,
    /// The `swarmd` that it starts, unless that is the one under test.
    program: Option<PathBuf>,
}

/// The machine on which a daemon runs, and its settings there.
pub(crate) struct Place {
    pub(crate) hostname: String,
    /// The listen address of the remote API.
    pub(crate) address: String,
    /// The file of its network namespace, or `None` for that of the test.
    pub(crate) network: Option<PathBuf>,
    /// Whether it serves metrics.
    pub(crate) metrics: bool,
    /// Its limit of open files, if it differs from that of the test.
    pub(crate) open_files: Option<u32>,
    /// The address of the engine that runs its containers.
    pub(crate) engine: String,
    /// Its CSI plugin, as `NAME=SOCKET`.
    pub(crate) csi_plugin: Option<String>,
}

impl Place {
    /// This machine, with a hostname.
    pub(crate) fn here(hostname: &str) -> Self {
        let address = "127.0.0.1:0".to_owned();
        Self {
            hostname: hostname.to_owned(),
            address,
            network: None,
            metrics: false,
            open_files: None,
            engine: NO_ENGINE.to_owned(),
            csi_plugin: None,
        }
    }
}

impl Daemon {
    /// Starts a daemon on a new state directory, and waits until it answers.
    pub(crate) fn start() -> Self {
        let mut daemon = Self::idle();
        daemon.launch();
        daemon
    }

    /// A daemon that is not started yet.
    pub(crate) fn idle() -> Self {
        Self::at(Place::here("node-1"))
    }

    /// The same on a given machine.
    pub(crate) fn at(place: Place) -> Self {
        let folder = tempfile::Builder::new().prefix("sw").tempdir().expect("a temporary folder");
        failure_summary::include_log(&place.hostname, folder.path().join("swarmd.log"));
        Self { folder, child: None, place, program: None }
    }

    /// Selects the `swarmd` for all later starts.
    pub(crate) fn install(&mut self, program: &Path) {
        self.program = Some(program.to_owned());
    }

    /// Starts the daemon on its state directory, and waits until it answers.
    pub(crate) fn launch(&mut self) {
        self.spawn();
        self.await_answer();
    }

    /// The same with additional arguments.
    pub(crate) fn launch_with<T: AsRef<OsStr>>(&mut self, words: &[T]) {
        self.spawn_with_words(words);
        self.await_answer();
    }

    /// Starts the daemon with additional arguments.
    pub(crate) fn spawn_with_words<T: AsRef<OsStr>>(&mut self, words: &[T]) {
        let log = self.log_file();
        self.spawn_with(log, words);
    }

    /// Starts the daemon on its state directory.
    pub(crate) fn spawn(&mut self) {
        self.spawn_with_words::<&str>(&[]);
    }

    /// Starts another command line as this daemon.
    pub(crate) fn spawn_command(&mut self, mut command: Command) {
        self.child = Some(command.stderr(self.log_file()).spawn().expect("it starts"));
    }

    fn log_file(&self) -> fs::File {
        fs::File::options()
            .create(true)
            .append(true)
            .open(self.folder.path().join("swarmd.log"))
            .expect("the log can be written")
    }

    /// Starts the daemon with a closed standard error, as after its terminal was closed.
    pub(crate) fn launch_unheard(&mut self) {
        self.spawn_with::<&str>(Stdio::piped(), &[]);
        self.await_answer();
    }

    fn spawn_with<T: AsRef<OsStr>>(&mut self, log: impl Into<Stdio>, words: &[T]) {
        assert!(self.child.is_none(), "one daemon at a time");
        let mut child = self.command().args(words).stderr(log).spawn().expect("swarmd starts");
        drop(child.stderr.take());
        self.child = Some(child);
    }

    /// Takes over a process that was started with [`Self::command`], and waits until it answers.
    pub(crate) fn adopt(&mut self, child: Child) {
        self.child = Some(child);
        self.await_answer();
    }

    fn await_answer(&self) {
        eventually("a daemon that answers", || self.try_swarmctl("node ls"));
    }

    /// The command line of a daemon on this state directory.
    pub(crate) fn command(&self) -> Command {
        let Place { hostname, address, network, metrics, open_files, engine, csi_plugin } =
            &self.place;
        let program = self.program.as_deref().unwrap_or_else(|| binary("swarmd"));
        let mut command = match network {
            None if open_files.is_some() => {
                let limit = open_files.unwrap_or_default();
                let mut limited = Command::new("prlimit");
                limited.arg(format!("--nofile={limit}:{limit}")).arg(program);
                limited
            }
            // Only the network namespace is different. The file system is that of the test.
            Some(network) => {
                let mut enter = Command::new("nsenter");
                enter.arg(format!("--net={}", network.display())).arg(program);
                enter
            }
            None => Command::new(program),
        };
        command
            .args(["--hostname", hostname, "-d"])
            .arg(self.state())
            .arg("--listen-control-api")
            .arg(self.socket())
            .args(["--listen-remote-api", address, "--engine-addr", engine])
            .args(csi_plugin.iter().flat_map(|plugin| ["--csi-plugin", plugin]))
            .env("DOCKER_CONFIG", self.docker_config())
            .env("HTTPS_PROXY", REFUSING_PROXY)
            // The ACME server of `routers/https.rs` must be reached without the proxy.
            .env("NO_PROXY", "10.77.0.4")
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        if *metrics {
            command.args(["--listen-metrics", "127.0.0.1:0"]);
        }
        command
    }

    /// The hostname of its node.
    pub(crate) fn hostname(&self) -> &str {
        &self.place.hostname
    }

    /// Whether the test has started the daemon, and has not ended it.
    pub(crate) fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// The file of its network namespace, if it has its own.
    pub(crate) fn network(&self) -> Option<&Path> {
        self.place.network.as_deref()
    }

    pub(crate) fn state(&self) -> PathBuf {
        self.folder.path().join("state")
    }

    /// The folder in which it looks for the credentials of `docker login`.
    pub(crate) fn docker_config(&self) -> PathBuf {
        self.folder.path().join("docker")
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.folder.path().join("swarm.sock")
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("swarmd.log")).unwrap_or_default()
    }

    pub(crate) fn pid(&self) -> i32 {
        let child = self.child.as_ref().expect("the daemon runs");
        i32::try_from(child.id()).expect("a process id")
    }

    /// Kills the daemon, without a shutdown.
    pub(crate) fn kill(&mut self) {
        let mut child = self.child.take().expect("the daemon runs");
        child.kill().expect("it can be killed");
        child.wait().expect("it can be waited for");
    }

    /// Sends a signal that ends the daemon, and returns its exit status.
    pub(crate) fn end(&mut self, signal: Signal) -> ExitStatus {
        kill(Pid::from_raw(self.pid()), signal).expect("it can be signalled");
        self.wait()
    }

    /// Waits until the daemon has exited, and returns its exit status.
    pub(crate) fn wait(&mut self) -> ExitStatus {
        let mut child = self.child.take().expect("the daemon runs");
        eventually("the end of the daemon", || {
            let status = child.try_wait().map_err(|error| error.to_string())?;
            status.ok_or_else(|| "it runs".to_owned())
        })
    }

    /// Runs `swarmctl` with any arguments, also with spaces or invalid UTF-8.
    pub(crate) fn run_words(&self, words: &[impl AsRef<OsStr>]) -> Output {
        swarmctl(&self.socket(), words).output().expect("swarmctl starts")
    }

    pub(crate) fn run(&self, line: &str) -> Output {
        self.run_words(&line.split_whitespace().collect::<Vec<_>>())
    }

    /// Returns the output of `swarmctl`, or its error followed by the log of the daemon.
    pub(crate) fn try_swarmctl(&self, line: &str) -> Result<String, String> {
        self.output_or_error(line).map_err(|error| error + &self.log())
    }

    /// Returns the output of `swarmctl`, or its error alone. Decisions on the text of an error need this,
    /// because the log of the daemon may contain the same words.
    pub(crate) fn output_or_error(&self, line: &str) -> Result<String, String> {
        let output = self.run(line);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    /// Runs `swarmctl` and returns its output. A busy machine may have no leader for a while at any time, so
    /// requests that were not executed are retried.
    #[track_caller]
    pub(crate) fn swarmctl(&self, line: &str) -> String {
        let done = eventually(line, || match self.try_swarmctl(line) {
            Err(error) if UNDONE.iter().any(|text| error.contains(text)) => Err(error),
            done => Ok(done),
        });
        done.unwrap_or_else(|error| panic!("swarmctl {line}: {error}"))
    }

    /// Runs `swarmctl`, which must fail, and returns the first line of its error.
    #[track_caller]
    pub(crate) fn refused(&self, line: &str) -> String {
        let output = self.run(line);
        assert_eq!(output.status.code(), Some(255), "swarmctl {line}");
        assert!(output.stdout.is_empty(), "an error prints nothing on standard output");
        let text = String::from_utf8_lossy(&output.stderr);
        text.lines().next().unwrap_or_default().to_owned()
    }

    /// Waits until `service ls` shows these replicas.
    #[track_caller]
    pub(crate) fn await_replicas(&self, service: &str, replicas: &str) {
        eventually(&format!("{service} at {replicas}"), || {
            let listing = self.try_swarmctl("service ls")?;
            let found = listing.lines().any(|line| {
                let cells: Vec<_> = line.split_whitespace().collect();
                cells.get(1) == Some(&service) && cells.last() == Some(&replicas)
            });
            if found { Ok(()) } else { Err(listing + &self.log()) }
        });
    }

    /// The processes of a test command, which its argument identifies.
    pub(crate) fn processes(&self, argument: &str) -> Vec<i32> {
        processes_with(argument)
    }

    /// The main processes of its tasks.
    pub(crate) fn tasks(&self) -> Vec<i32> {
        let shims = self.shims();
        let children = |shim: &i32| {
            let path = format!("/proc/{shim}/task/{shim}/children");
            fs::read_to_string(path).unwrap_or_default()
        };
        let children: Vec<_> = shims.iter().map(children).collect();
        let pids = children.iter().flat_map(|list| list.split_whitespace());
        pids.filter_map(|pid| pid.parse().ok()).collect()
    }

    /// Waits until exactly `count` processes run the command.
    #[track_caller]
    pub(crate) fn await_processes(&self, argument: &str, count: usize) -> Vec<i32> {
        eventually(&format!("{count} processes {argument}"), || {
            let found = self.processes(argument);
            if found.len() == count { Ok(found) } else { Err(format!("{found:?}{}", self.log())) }
        })
    }

    /// The number of tasks with records on disk.
    pub(crate) fn task_records(&self) -> usize {
        fs::read_dir(self.state().join("worker/processes")).map_or(0, Iterator::count)
    }

    /// The shims of all tasks in this state directory.
    pub(crate) fn shims(&self) -> Vec<i32> {
        let state = self.state();
        processes(|command| match command {
            ["task-shim", directory, ..] => Path::new(directory).starts_with(&state),
            _ => false,
        })
    }
}

impl Drop for Daemon {
    /// Removes all processes and control groups, also after a failure. The output of a failed test includes
    /// the log of the daemon.
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("what {} said:\n{}", self.state().display(), self.log());
        }
        if let Some(child) = &mut self.child {
            let _ = child.kill();
            let _ = child.wait();
        }
        // The kernel kills a task's main process with its shim. Tasks of these tests have no other processes.
        for shim in self.shims() {
            let _ = kill(Pid::from_raw(shim), Signal::SIGKILL);
        }
        for task in fs::read_dir(self.state().join("worker/processes")).into_iter().flatten() {
            let records = task.map(|task| TaskDirectory::new(task.path()));
            let instructions = records.ok().and_then(|records| records.read().ok().flatten());
            for group in instructions.map_or_else(Vec::new, |task: ProcessSpec| task.control_groups)
            {
                group.kill();
                let _ = group.remove();
            }
        }
    }
}

/// Returns a `swarmctl` command for this control socket.
pub(crate) fn swarmctl(socket: &Path, words: &[impl AsRef<OsStr>]) -> Command {
    let mut command = Command::new(binary("swarmctl"));
    command.args(words).env("SWARM_SOCKET", socket);
    command
}

/// The processes of all daemons that run a test command with this argument.
pub(crate) fn processes_with(argument: &str) -> Vec<i32> {
    processes(|command| command.len() == 2 && command[1] == argument)
}

/// Returns the error with which a daemon has exited. It must be a single line.
pub(crate) fn error_line(said: &str) -> &str {
    let mut lines = said.lines().filter(|line| line.starts_with("Error: "));
    let line = lines.next().unwrap_or_else(|| panic!("no error line in:\n{said}"));
    assert_eq!(lines.next(), None, "one error, one line:\n{said}");
    line
}

/// The running processes whose command line matches.
pub(crate) fn processes(fits: impl Fn(&[&str]) -> bool) -> Vec<i32> {
    let entries = fs::read_dir("/proc").expect("this is Linux").filter_map(Result::ok);
    let mut found: Vec<_> = entries
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter(|pid| {
            let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            let line = String::from_utf8_lossy(&line).into_owned();
            let words: Vec<_> = line.trim_end_matches('\0').split('\0').collect();
            !line.is_empty() && fits(&words)
        })
        .collect();
    found.sort_unstable();
    found
}

/// Runs a command that must exit by itself. Returns its exit status and its standard error.
pub(crate) fn ends(command: &mut Command) -> (ExitStatus, String) {
    let mut child = command.stderr(Stdio::piped()).spawn().expect("it starts");
    let status = eventually("the end of the command", || {
        let status = child.try_wait().map_err(|error| error.to_string())?;
        status.ok_or_else(|| "it runs".to_owned())
    });
    assert_eq!(status.signal(), None, "it ended by itself");
    let mut said = String::new();
    let mut stderr = child.stderr.take().expect("it was asked for");
    stderr.read_to_string(&mut said).expect("it speaks UTF-8");
    (status, said)
}
