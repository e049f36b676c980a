//! A node of a temporary cluster: a child process that stops when its parent ends.

use std::{
    io::Write,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::Duration,
};

use anyhow::{Context, Result};
use clap::ValueEnum;
use node_daemon::configuration::Configuration;
use node_transport::listen_addresses::ListenAddresses;
use protocol::token::JoinToken;
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, BufReader},
    net::unix::pipe,
    process::{Child, ChildStdin, Command},
    task::JoinSet,
    time::timeout,
};

use super::view;

/// The subcommand that makes `swarmd` a node of a temporary cluster.
const MODE: &str = "dev-node";

/// The maximum time for a node to stop, slightly longer than that of a daemon's subsystems.
const STOP_TIMEOUT: Duration = Duration::from_secs(25);

/// How long to wait for the last log lines of a node that has exited.
const EXIT_ERROR_TIMEOUT: Duration = Duration::from_secs(1);

/// The prefix of the line in which a daemon reports why it exits.
const ERROR_PREFIX: &str = "Error: ";

/// The manager that a node joins, and the token for it.
#[derive(Clone, Debug)]
pub(super) struct JoinTarget {
    pub(super) address: SocketAddr,
    pub(super) token: JoinToken,
}

/// The names and paths of a node.
#[derive(Clone, Debug)]
pub(super) struct DevNodeConfig {
    /// The name in messages and log lines; `None` if there is only one node.
    pub(super) label: Option<String>,
    pub(super) hostname: Option<String>,
    pub(super) state: PathBuf,
    pub(super) socket: PathBuf,
    /// The address of its published ports.
    pub(super) ingress_addr: IpAddr,
}

/// The current process of a node.
struct ChildProcess {
    child: Child,
    /// The process stops when this pipe is closed.
    stdin: Option<ChildStdin>,
    /// Forwards the log of the process and returns its last error.
    log: JoinSet<Option<String>>,
}

/// A node.
pub(super) struct DevNode {
    place: DevNodeConfig,
    words: Vec<String>,
    process: ChildProcess,
    is_alive: bool,
}

impl DevNode {
    /// Starts the process.
    pub(super) fn start(
        place: DevNodeConfig,
        configuration: &Configuration,
        target: Option<&JoinTarget>,
    ) -> Result<Self> {
        let words = arguments(configuration, &place, target);
        let process = ChildProcess::start(&place, &words, 0)?;
        Ok(Self { place, words, process, is_alive: true })
    }

    /// Restarts a node that has exited, on the port that other nodes know.
    pub(super) fn restart(&mut self) -> Result<()> {
        let port =
            ListenAddresses::remote_api_of(&self.place.state).map_or(0, |address| address.port());
        self.process = ChildProcess::start(&self.place, &self.words, port)?;
        self.is_alive = true;
        Ok(())
    }

    /// The name in messages.
    pub(super) fn name(&self) -> &str {
        self.place.label.as_deref().unwrap_or("the node")
    }

    pub(super) fn socket(&self) -> &Path {
        &self.place.socket
    }

    pub(super) fn state(&self) -> &Path {
        &self.place.state
    }

    pub(super) fn is_alive(&self) -> bool {
        self.is_alive
    }

    /// The PID, unless the process has been reaped.
    pub(super) fn pid(&self) -> Option<u32> {
        self.process.child.id()
    }

    /// Waits until the process has ended.
    pub(super) async fn ended(&mut self) -> std::io::Result<ExitStatus> {
        self.process.child.wait().await
    }

    /// Returns why the node has exited: the last error in its log, or else its exit status.
    pub(super) async fn exit_reason(&mut self, status: std::io::Result<ExitStatus>) -> String {
        self.is_alive = false;
        let words = timeout(EXIT_ERROR_TIMEOUT, self.process.log.join_next()).await;
        let words = words.ok().flatten().and_then(Result::ok).flatten();
        words.unwrap_or_else(|| match status {
            Ok(status) => status.to_string(),
            Err(error) => error.to_string(),
        })
    }

    /// Stops the node. Its tasks continue to run.
    pub(super) async fn stop(mut self) {
        drop(self.process.stdin.take());
        if timeout(STOP_TIMEOUT, self.process.child.wait()).await.is_err() {
            writeln!(view::stderr(), "{} does not stop; it is killed", self.name()).ok();
            self.process.child.kill().await.ok();
        }
        timeout(EXIT_ERROR_TIMEOUT, self.process.log.join_next()).await.ok();
    }
}

/// Returns the command line of a node without its port.
fn arguments(
    configuration: &Configuration,
    place: &DevNodeConfig,
    target: Option<&JoinTarget>,
) -> Vec<String> {
    let Configuration { heartbeat_tick, election_tick, raft_tick, engine_addr, .. } = configuration;
    let mut words = vec![
        format!("--state-dir={}", place.state.display()),
        format!("--listen-control-api={}", place.socket.display()),
        format!("--ingress-addr={}", place.ingress_addr),
        format!("--log-level={}", configuration.log_level),
        format!("--log-format={}", name(configuration.log_format)),
        format!("--executor={}", name(configuration.executor)),
        format!("--engine-addr={engine_addr}"),
        format!("--heartbeat-tick={heartbeat_tick}"),
        format!("--election-tick={election_tick}"),
        format!("--raft-tick={}ns", raft_tick.as_nanos()),
    ];
    words.extend(place.hostname.iter().map(|name| format!("--hostname={name}")));
    match target {
        Some(JoinTarget { address, token }) => {
            words.extend([format!("--join-addr={address}"), format!("--join-token={token}")]);
        }
        // Only the first manager can use the configured port.
        None => words.extend(
            configuration.listen_metrics.map(|address| format!("--listen-metrics={address}")),
        ),
    }
    words.push(MODE.to_owned());
    words
}

/// The name of a value on the command line.
fn name(value: impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

impl ChildProcess {
    fn start(place: &DevNodeConfig, words: &[String], port: u16) -> Result<Self> {
        let program = std::env::current_exe().context("the own program cannot be found")?;
        let listens = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let mut command = Command::new(program);
        for name in crate::variables::names() {
            command.env_remove(name);
        }
        command
            .arg(format!("--listen-remote-api={listens}"))
            .args(words)
            // The process stops when the other end is closed, which also happens if this process is killed.
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            // Signals of the terminal only reach this process, which needs its nodes to remove tasks.
            .process_group(0)
            .kill_on_drop(true);
        let mut child = command.spawn().context("no node can be started")?;
        let mut log = JoinSet::new();
        if let Some(lines) = child.stderr.take() {
            log.spawn(pass_on(lines, place.label.clone()));
        }
        // `Child::wait` would close it.
        let stdin = child.stdin.take();
        Ok(Self { child, stdin, log })
    }
}

/// Forwards the log of a node and returns its last error.
async fn pass_on(lines: impl AsyncRead + Unpin, label: Option<String>) -> Option<String> {
    let (mut lines, mut last) = (BufReader::new(lines).split(b'\n'), None);
    while let Ok(Some(line)) = lines.next_segment().await {
        let line = String::from_utf8_lossy(&line).into_owned();
        match line.strip_prefix(ERROR_PREFIX) {
            Some(words) => last = Some(words.to_owned()),
            // JSON lines identify themselves.
            None if line.starts_with('{') => drop(writeln!(view::stderr(), "{line}")),
            None => {
                let label = label.iter().map(|label| format!("{label}: ")).collect::<String>();
                writeln!(view::stderr(), "{label}{line}").ok();
            }
        }
    }
    last
}

/// Resolves when the parent process ends or asks this node to stop.
pub async fn wait_for_parent() {
    use std::os::fd::AsFd;
    let stdin = std::io::stdin().as_fd().try_clone_to_owned();
    let Ok(stdin) = stdin.and_then(pipe::Receiver::from_owned_fd) else {
        // Started manually: only signals stop this node.
        return std::future::pending().await;
    };
    let mut rest = [0; 64];
    loop {
        stdin.readable().await.ok();
        match stdin.try_read(&mut rest) {
            Ok(0) => return,
            Ok(_) => {}
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {}
            Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::arguments::{Arguments, Command as Mode};

    #[tokio::test]
    async fn the_last_words_of_a_node_are_kept_whatever_it_said_before() {
        for (said, expected) in [
            (&b""[..], None),
            (b"a line\n\xff\xfe\n{\"an\": \"object\"}\n\n", None),
            (b"\x00\nError: it broke\n", Some("it broke")),
            (b"Error: it broke, and no line ended", Some("it broke, and no line ended")),
            (b"Error: \xff\n", Some("\u{fffd}")),
        ] {
            let words = pass_on(said, Some("worker-1".into())).await;
            assert_eq!(words.as_deref(), expected, "{said:?}");
        }
    }

    #[test]
    fn node_inherits_the_configuration() {
        let given = "swarmd --log-level debug --log-format json --raft-tick 20ms --election-tick 7 \
                    --listen-metrics 127.0.0.1:9100 --executor docker --engine-addr unix:///e dev";
        let given =
            Arguments::try_parse_from(given.split(' ')).expect("a command line").configuration;
        let place = DevNodeConfig {
            ingress_addr: Ipv4Addr::new(127, 0, 0, 2).into(),
            label: Some("worker-1".into()),
            hostname: Some("w".into()),
            state: "/s".into(),
            socket: "/s.sock".into(),
        };
        let parsed = |target| {
            let words = arguments(&given, &place, target);
            let words = ["swarmd".to_owned()].into_iter().chain(words);
            let parsed = Arguments::try_parse_from(words).expect("a command line");
            assert!(matches!(parsed.command, Some(Mode::DevNode)));
            parsed.configuration
        };
        let founder = parsed(None);
        assert_eq!(founder.raft_timing().ok(), given.raft_timing().ok());
        assert_eq!(founder.log_level, given.log_level);
        assert_eq!(founder.log_format, given.log_format);
        assert_eq!(founder.listen_metrics, given.listen_metrics);
        assert_eq!((founder.executor, &founder.engine_addr), (given.executor, &given.engine_addr));
        assert_eq!(founder.hostname.as_deref(), Some("w"));
        assert_eq!(founder.ingress_addr, Some(place.ingress_addr));
        let digest = "0".repeat(50);
        let token = format!("SWMTKN-1-{digest}-{}", "1".repeat(25)).parse().expect("a token");
        let joins = parsed(Some(&JoinTarget { address: ([127, 0, 0, 1], 5).into(), token }));
        assert_eq!(joins.join_addr.as_deref(), Some("127.0.0.1:5"));
        assert!(joins.join_token.is_some());
        assert_eq!(joins.listen_metrics, None, "only one can have the port");
    }
}
