//! Runs scripts on servers through the system's `ssh`, and connects to their control sockets that way.
//!
//! The user's configuration, agent, jump hosts and checks of host keys therefore apply.

use std::{fmt, io, process::Stdio, str::FromStr, time::Duration};

use protocol::swarm::GetSummaryRequest;
use rustls::pki_types::{CertificateDer, pem::PemObject};
use serde::{Deserialize, Serialize};
use shlex::Quoter;
use tokio::{io::join, process::Command, time::timeout};

use super::{Target, common_name, organization, secure, unverified};
use crate::{Client, Error, error::reason};

/// How long a login may take, which can ask the user for a passphrase.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(120);

/// How long a daemon may take to show that it is a manager.
const SUMMARY_TIMEOUT: Duration = Duration::from_secs(10);

/// How long `ssh` may take to end after its connection has failed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Without these, a server that has lost its power would hold up a command for minutes.
const TIMEOUT_OPTIONS: [&str; 4] = ["-o", "ConnectTimeout=7", "-o", "ServerAliveInterval=10"];

/// Runs its arguments as root.
const AS_ROOT: &str = r#"[ "$(id -u)" = 0 ] || exec sudo -n "$@"; exec "$@""#;

const PREAMBLE: &str = include_str!("ssh_preamble.sh");

/// Its argument is the ID of the expected cluster, or empty.
const DIAL_SCRIPT: &str = r#"exec swarmctl on-server dial --cluster="$1" --certificate "$certificate" \
    "${SWARMD_LISTEN_CONTROL_API:-/var/run/swarmd.sock}""#;

/// How to reach a cluster over SSH.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct SshContext {
    /// They are tried in this order.
    pub servers: Vec<SshDestination>,
    /// A server that is not in this cluster is passed over, because it may have been reused for another one.
    pub cluster_id: Option<String>,
}

impl SshContext {
    /// Returns the context of some servers, whatever their cluster is.
    pub fn of(servers: &[SshDestination]) -> Self {
        Self { servers: servers.to_vec(), cluster_id: None }
    }
}

/// A server as `ssh` takes it: `[USER@]HOST`, or `ssh://[USER@]HOST[:PORT]`.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(try_from = "String")]
pub struct SshDestination(String);

impl FromStr for SshDestination {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // `[USER@]HOST` is no URL, and reaches `ssh` as it is written.
        let is_allowed = |letter: char| letter.is_alphanumeric() || "-_.@:[]%".contains(letter);
        let login = text.strip_prefix("ssh://").unwrap_or(text);
        if login.is_empty() || login.starts_with('-') || !login.chars().all(is_allowed) {
            return Err("use [USER@]HOST, or ssh://[USER@]HOST[:PORT]");
        }

        // Without a port, both forms name the same server, and so must compare as equal.
        Ok(Self(if login.contains(':') { text } else { login }.to_owned()))
    }
}

impl TryFrom<String> for SshDestination {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl fmt::Display for SshDestination {
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        output.write_str(&self.0)
    }
}

/// What a connection carries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SshTraffic {
    Commands,
    /// Programs, which are worth compressing.
    Upload,
}

impl SshDestination {
    /// Returns the host, with its port if it has one.
    pub fn host(&self) -> &str {
        let login = self.0.trim_start_matches("ssh://");

        login.rsplit_once('@').map_or(login, |(_user, host)| host)
    }

    /// Returns the command that runs a shell script as root on the server. All three streams are pipes.
    pub fn command(&self, script: &str, arguments: &[&str], traffic: SshTraffic) -> Command {
        let script = format!("{PREAMBLE}{script}");
        let words = [&["sh", "-c", AS_ROOT, "sh", "sh", "-c", &script, "sh"], arguments].concat();
        // A null character fails later, as an error of starting the command.
        let line = Quoter::new().allow_nul(true).join(words).expect("only NUL can be refused");

        // Ctrl-C reaches `ssh` too. It must go on, so that this process can still tell the cluster to stop something.
        let mut command = Command::new("sh");
        command.args(["-c", r#"trap "" INT; exec ssh "$@""#, "ssh", "-T"]).args(TIMEOUT_OPTIONS);
        if traffic == SshTraffic::Upload {
            command.arg("-C");
        }

        command.arg("--").arg(&self.0).arg(line);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.kill_on_drop(true);
        command
    }
}

/// Returns the cause of a failed script from its standard error, with the remedy for the usual mistakes.
pub fn describe_failure(stderr: &[u8]) -> String {
    const LINES_MAX: usize = 5;

    let text = String::from_utf8_lossy(stderr);
    // On many new servers, `sudo` prints this warning and then works.
    let is_cause = |line: &&str| !line.is_empty() && !line.contains("unable to resolve host");
    let lines = Vec::from_iter(text.lines().map(str::trim).filter(is_cause));
    let last_lines = lines[lines.len().saturating_sub(LINES_MAX)..].join("; ");
    let cause = last_lines.trim_start_matches("Error: ").to_owned();

    if cause.contains("sudo: ") {
        format!("{cause}; log in as root, or let this user run sudo without a password")
    } else if cause.contains("on-server") || cause.contains("swarmctl: not found") {
        "it lacks a recent swarmctl: install that with `swarmctl node add` or `node upgrade`"
            .to_owned()
    } else if cause.is_empty() {
        "the connection has ended".to_owned()
    } else {
        cause
    }
}

/// Returns the ID of the node that has a certificate, which is given as PEM.
pub fn node_id_in(certificate: &str) -> Option<String> {
    common_name(&CertificateDer::from_pem_slice(certificate.as_bytes()).ok()?)
}

/// Returns the ID of the cluster that has issued the certificate of a node, which is given as PEM.
pub fn cluster_id_in(certificate: &str) -> Option<String> {
    organization(&CertificateDer::from_pem_slice(certificate.as_bytes()).ok()?)
}

impl Client {
    /// Connects to the first manager that has a leader, or else to the first manager. A single server is used whatever its
    /// node is.
    pub async fn open_ssh(context: &SshContext, resolve: bool) -> Result<Self, Error> {
        let mut without_leader = None;
        let mut reasons = Vec::new();

        for server in &context.servers {
            let mut client = match dial(server, context, resolve).await {
                Ok(client) if context.servers.len() == 1 => return Ok(client),
                Ok(client) => client,
                Err(reason) => {
                    reasons.push(format!("{server}: {reason}"));
                    continue;
                }
            };

            match has_leader(&mut client).await {
                Ok(true) => return Ok(client),
                Ok(false) => without_leader = without_leader.or(Some(client)),
                Err(reason) => reasons.push(format!("{server}: {reason}")),
            }
        }

        without_leader.ok_or_else(|| {
            Error::Connection(format!("cannot reach a manager over SSH: {}", reasons.join("; ")))
        })
    }
}

/// Fails unless the daemon is a manager.
async fn has_leader(client: &mut Client) -> Result<bool, String> {
    let call = client.summaries.get_summary(GetSummaryRequest {});

    let summary = match timeout(SUMMARY_TIMEOUT, call).await {
        Ok(Ok(answer)) => answer.into_inner(),
        Ok(Err(status)) => return Err(status.message().to_owned()),
        Err(_) => return Err("swarmd does not answer".to_owned()),
    };
    Ok(summary.raft.unwrap_or_default().members.iter().any(|member| member.is_leader))
}

/// Opens a connection to the control socket of a server. `ssh` ends when that connection is dropped.
async fn dial(
    server: &SshDestination,
    context: &SshContext,
    resolve: bool,
) -> Result<Client, String> {
    let target = Target::Ssh(context.clone());
    let cluster_id = context.cluster_id.as_deref().unwrap_or_default();

    let mut command = server.command(DIAL_SCRIPT, &[cluster_id], SshTraffic::Commands);
    let mut child = command.spawn().map_err(|error| reason(&error))?;
    let from_server = child.stdout.take().expect("it is a pipe");
    let to_server = child.stdin.take().expect("it is a pipe");
    #[expect(clippy::disallowed_methods, reason = "a client has no supervision tree")]
    let ended = tokio::spawn(child.wait_with_output());

    let handshake = async {
        let stream = secure(join(from_server, to_server), unverified()?).await?;
        Client::over(stream, target, resolve).await.map_err(io::Error::other)
    };
    let error = match timeout(LOGIN_TIMEOUT, handshake).await {
        Ok(Ok(client)) => return Ok(client),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no answer within {} s", LOGIN_TIMEOUT.as_secs()),
    };

    // The error of the handshake only says that the pipe has ended.
    let waiter = ended.abort_handle();
    let outcome = timeout(EXIT_TIMEOUT, ended).await;
    waiter.abort();
    match outcome {
        Ok(Ok(Ok(output))) if !output.stderr.is_empty() => Err(describe_failure(&output.stderr)),
        Ok(_) | Err(_) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destination_is_no_option_of_ssh_and_has_one_form() {
        for text in ["", "ssh://", "-oProxyCommand=x", "ssh://-F", "a b", "a;b", "ssh://a/path"] {
            assert!(text.parse::<SshDestination>().is_err(), "{text}");
        }

        assert_eq!("ssh://root@a".parse::<SshDestination>(), "root@a".parse());
        let with_port: SshDestination = "ssh://root@a:22".parse().unwrap();
        assert_eq!((with_port.host(), &*with_port.0), ("a:22", "ssh://root@a:22"));
    }

    #[test]
    fn script_and_arguments_survive_the_shell_of_the_server() {
        let server: SshDestination = "a".parse().unwrap();
        let arguments = ["", "it's $HOME `id` \\ \"é\"\n^!"];
        let command = server.command(DIAL_SCRIPT, &arguments, SshTraffic::Commands);
        let line = command.as_std().get_args().last().unwrap().to_str().unwrap();

        let print_words = format!("printf '%s|' {line}");
        let output = std::process::Command::new("sh").args(["-c", &print_words]).output().unwrap();

        let expected =
            format!("sh|-c|{AS_ROOT}|sh|sh|-c|{PREAMBLE}{DIAL_SCRIPT}|sh|{}|", arguments.join("|"));
        assert_eq!(String::from_utf8(output.stdout).unwrap(), expected);
    }
}
