//! Gives the cluster its own access to an SFTP server, with the operator's programs of OpenSSH.
//!
//! Their configuration, agent and checks of host keys therefore apply. The cluster has none of these, so it gets the resolved
//! address, a key, and the host keys.

use std::{
    fs,
    io::{self, IsTerminal, Write},
    path::{Path, PathBuf},
    process::{Output, Stdio},
    time::Duration,
};

use backup::{Location, SftpLocation};
use protocol::swarm::BackupKeys;
use swarm_client::{Error, error::reason, ssh::describe_failure};
use tempfile::{NamedTempFile, TempDir};
use tokio::{process::Command, time::timeout};

use super::key_installation;
use crate::{backup::recovery_files::RecoveryFiles, text};

const DEFAULT_PORT: u16 = 22;

/// How long a login may take that asks the user nothing. Two of them and the leader's check fit into 30 seconds.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT_OPTION: &str = "ConnectTimeout=4";

/// How long the operator's login may take, which can ask for a password, or lead through other servers.
const INTERACTIVE_TIMEOUT: Duration = Duration::from_secs(120);
const UNATTENDED_TIMEOUT: Duration = Duration::from_secs(20);

/// The file with the host keys, in the folder in which the programs run.
const KNOWN_HOSTS: &str = "known_hosts";

/// A server, as the operator's `ssh` understands its name.
pub(super) struct SshServer {
    given: SftpLocation,
    user: String,
    host: String,
    port: u16,
    /// Its name in the operator's files of known hosts.
    key_alias: Option<String>,
    known_hosts_files: Vec<PathBuf>,
}

/// What the cluster's key can do on a server.
pub(super) struct SshAccess {
    pub(super) state: KeyState,
    /// The line for `authorized_keys`.
    line: String,
    login: String,
}

#[derive(PartialEq)]
pub(super) enum KeyState {
    Accepted,
    /// It does not work from this machine, but may from the leader.
    Untested,
    /// It is new, and could not be installed for this reason.
    Missing(String),
}

impl SshServer {
    pub(super) async fn resolve(given: &SftpLocation) -> Result<Self, Error> {
        let mut command = Command::new("ssh");
        command.arg("-G");
        command.args(given.user.iter().flat_map(|user| ["-l", user]));
        command.args(given.port.iter().map(|port| format!("-p{port}")));

        let settings = output_of(command.arg("--").arg(&given.host)).await?;
        Self::from_settings(given, &settings).ok_or_else(|| {
            Error::Failed(format!("ssh -G names no user, address and port for {}", given.host))
        })
    }

    /// Reads the output of `ssh -G`.
    fn from_settings(given: &SftpLocation, settings: &str) -> Option<Self> {
        let value =
            |key: &str| settings.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' '));
        let files = ["userknownhostsfile", "globalknownhostsfile"].into_iter().filter_map(value);

        Some(Self {
            given: given.clone(),
            user: value("user")?.to_owned(),
            host: value("hostname")?.to_owned(),
            port: value("port")?.parse().ok()?,
            key_alias: value("hostkeyalias").map(str::to_owned),
            known_hosts_files: files.flat_map(str::split_whitespace).map(PathBuf::from).collect(),
        })
    }

    /// Returns the destination as a machine without the operator's configuration needs it.
    pub(super) fn destination(&self) -> Location {
        Location::Sftp(SftpLocation {
            user: Some(self.user.clone()),
            host: self.host.clone(),
            port: (self.port != DEFAULT_PORT).then_some(self.port),
            path: self.given.path.clone(),
        })
    }

    /// Returns its name in a file of known hosts.
    fn key_name(&self) -> String {
        if self.port == DEFAULT_PORT {
            self.host.clone()
        } else {
            format!("[{}]:{}", self.host, self.port)
        }
    }

    /// Adds the cluster's key and the host keys to `keys`, and installs the former if it can. The key of the first `earlier`
    /// keys is reused.
    pub(super) async fn grant_access(
        &self,
        keys: &mut BackupKeys,
        earlier: &[&BackupKeys],
        files: &RecoveryFiles,
    ) -> Result<SshAccess, Error> {
        let folder = TempDir::new().map_err(temporary_file_error)?;
        let known_hosts = folder.path().join(KNOWN_HOSTS);
        let trusted = self.trusted_host_keys(earlier).await?;
        fs::write(&known_hosts, &trusted).map_err(temporary_file_error)?;

        let reused = earlier.iter().map(|keys| &keys.ssh_private_key).find(|key| !key.is_empty());
        keys.ssh_private_key = match reused {
            Some(key) => key.clone(),
            None => generate_key().await?,
        };
        // No key is installed that the next attempt would not know.
        files.prepare(keys)?;

        let key = &keys.ssh_private_key;
        let line = format!("restrict,command=\"internal-sftp\" {}", public_key(key).await?);
        let mut state = KeyState::Accepted;
        let mut installation = Ok(());

        if reused.is_none() || trusted.is_empty() || !self.accepts(key, folder.path()).await? {
            installation = self.install(&line, folder.path()).await;
            state = match &installation {
                Ok(()) if self.accepts(key, folder.path()).await? => KeyState::Accepted,
                Err(cause) if reused.is_none() => KeyState::Missing(cause.clone()),
                Ok(()) | Err(_) => KeyState::Untested,
            };
        }

        keys.ssh_known_hosts = fs::read_to_string(&known_hosts).map_err(temporary_file_error)?;
        if keys.ssh_known_hosts.is_empty() {
            let cause = installation.err().unwrap_or_default();
            return Err(Error::Failed(format!(
                "cannot verify the host key of {}: {cause}; check the destination, or connect once \
                 with sftp, so that your known_hosts has the key",
                self.key_name()
            )));
        }
        Ok(SshAccess { state, line, login: format!("{}@{}", self.user, self.host) })
    }

    /// Returns the host keys that the operator trusts, or else those that an earlier command has pinned.
    async fn trusted_host_keys(&self, earlier: &[&BackupKeys]) -> Result<String, Error> {
        let name = self.key_name();
        let mut lines = Vec::new();

        for file in self.known_hosts_files.iter().filter(|file| file.is_file()) {
            let mut command = Command::new("ssh-keygen");
            command.arg("-F").arg(self.key_alias.as_ref().unwrap_or(&name)).arg("-f").arg(file);

            // It fails if the file does not have the name.
            let found = run(&mut command).await?.stdout;
            lines.extend(
                String::from_utf8_lossy(&found).lines().filter_map(|line| renamed(line, &name)),
            );
        }
        lines.sort();
        lines.dedup();

        let is_of_server = |line: &str| line.split_whitespace().take(2).any(|field| field == name);
        let mut pinned = earlier.iter().map(|keys| &keys.ssh_known_hosts);
        if lines.is_empty()
            && let Some(pinned) = pinned.find(|text| text.lines().any(is_of_server))
        {
            return Ok(pinned.clone());
        }
        Ok(lines.concat())
    }

    /// Returns a call of `sftp` that reads its commands from standard input, and keeps the host keys in `folder`.
    fn sftp(&self, folder: &Path) -> Command {
        let mut command = Command::new("sftp");
        command.current_dir(folder).args(["-S", "ssh", "-P", &self.port.to_string()]);

        for option in [
            CONNECT_TIMEOUT_OPTION,
            &format!("UserKnownHostsFile={KNOWN_HOSTS}"),
            "GlobalKnownHostsFile=/dev/null",
            &format!("HostKeyAlias={}", self.key_name()),
            "HashKnownHosts=no",
            "CheckHostIP=no",
            // The leader may prefer another type of host key, so the server proves all that it has.
            "UpdateHostKeys=yes",
            // A shared connection would check no host key.
            "ControlPath=none",
        ] {
            command.args(["-o", option]);
        }
        command
    }

    /// Returns the last arguments of `sftp`. They make it ask nothing, unless an earlier one has allowed that.
    fn batch_arguments(&self, host: &str) -> [String; 4] {
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };

        ["-b".to_owned(), "-".to_owned(), "--".to_owned(), format!("{}@{host}", self.user)]
    }

    /// Logs in as the cluster will: directly, and with nothing but its key.
    async fn accepts(&self, private_key: &str, folder: &Path) -> Result<bool, Error> {
        let key_file = private_file(private_key)?;

        let mut command = self.sftp(folder);
        command.args(["-F", "/dev/null", "-o", "IdentitiesOnly=yes", "-o", "IdentityAgent=none"]);
        command.args(["-o", "StrictHostKeyChecking=yes", "-i"]).arg(key_file.path());
        command.args(self.batch_arguments(&self.host));

        match timeout(LOGIN_TIMEOUT, run(&mut command)).await {
            Ok(output) => Ok(output?.status.success()),
            Err(_) => Ok(false),
        }
    }

    /// Adds a line to the `authorized_keys` of the account, through the operator's own login.
    async fn install(&self, line: &str, folder: &Path) -> Result<(), String> {
        text::report_line(format!(
            "installing the key of the cluster for {}@{}",
            self.user, self.host
        ));

        let mut command = self.sftp(folder);
        let mut limit = UNATTENDED_TIMEOUT;
        if io::stdin().is_terminal() {
            command.args(["-o", "BatchMode=no"]);
            limit = INTERACTIVE_TIMEOUT;
        }
        command.args(self.batch_arguments(&self.given.host));

        let outcome = timeout(limit, key_installation::append(command, folder, line)).await;
        outcome.unwrap_or_else(|_| Err(format!("no answer within {} seconds", limit.as_secs())))
    }
}

impl SshAccess {
    /// Prints the key, and returns the error that asks the user to install it.
    pub(super) fn request_installation(&self, cause: &str) -> Error {
        if let Err(error) = text::print_line(&self.line) {
            return error;
        }

        Error::Failed(format!(
            "{cause}; if the destination is right, add the key above to the authorized keys of {}, \
             and repeat this command (a web form needs only the part from `ssh-` on)",
            self.login
        ))
    }
}

/// Returns a line of a file of known hosts with `name` in place of its patterns, which may be hashed. `None` for a comment.
fn renamed(line: &str, name: &str) -> Option<String> {
    match Vec::from_iter(line.split_whitespace())[..] {
        [first, ..] if first.starts_with('#') => None,
        [marker, _patterns, kind, key, ..] if marker.starts_with('@') => {
            Some(format!("{marker} {name} {kind} {key}\n"))
        }
        [_patterns, kind, key, ..] => Some(format!("{name} {kind} {key}\n")),
        _ => None,
    }
}

async fn generate_key() -> Result<String, Error> {
    let folder = TempDir::new().map_err(temporary_file_error)?;
    let path = folder.path().join("key");

    let mut command = Command::new("ssh-keygen");
    output_of(
        command.args(["-q", "-t", "ed25519", "-N", "", "-C", "swarm-backup", "-f"]).arg(&path),
    )
    .await?;
    fs::read_to_string(&path).map_err(temporary_file_error)
}

async fn public_key(private_key: &str) -> Result<String, Error> {
    let file = private_file(private_key)?;
    let line =
        output_of(Command::new("ssh-keygen").args(["-y", "-P", "", "-f"]).arg(file.path())).await?;

    Ok(line.trim().to_owned())
}

fn private_file(content: &str) -> Result<NamedTempFile, Error> {
    let mut file = NamedTempFile::new().map_err(temporary_file_error)?;

    file.write_all(content.as_bytes()).map_err(temporary_file_error)?;
    Ok(file)
}

fn temporary_file_error(error: io::Error) -> Error {
    Error::Failed(format!("cannot use a temporary file: {}", reason(&error)))
}

async fn run(command: &mut Command) -> Result<Output, Error> {
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output().await;

    output.map_err(|error| {
        let program = command.as_std().get_program().display();
        Error::Failed(format!(
            "cannot run {program}: {}; install the client of OpenSSH",
            reason(&error)
        ))
    })
}

/// Returns what a program prints, and fails if the program does.
async fn output_of(command: &mut Command) -> Result<String, Error> {
    let output = run(command).await?;

    if !output.status.success() {
        let program = command.as_std().get_program().display();
        return Err(Error::Failed(format!("{program}: {}", describe_failure(&output.stderr))));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_gets_the_address_behind_an_alias() {
        let given =
            SftpLocation { user: None, host: "box".into(), port: None, path: "swarm".into() };
        let settings = "host box\nuserknownhostsfile /a /b\nuser me\nhostname ::1\nport 23\n";
        let server = SshServer::from_settings(&given, settings).unwrap();

        assert_eq!(server.destination().to_string(), "sftp://me@[::1]:23/swarm");
        assert_eq!(server.key_name(), "[::1]:23");
        assert!(SshServer::from_settings(&given, "port x\n").is_none());
    }

    #[test]
    fn host_key_keeps_its_marker_under_the_new_name() {
        for (line, expected) in [
            ("|1|salt|hash ssh-ed25519 AAAA note", Some("box ssh-ed25519 AAAA\n")),
            ("@revoked * ssh-rsa AAAA", Some("@revoked box ssh-rsa AAAA\n")),
            ("# Host box found: line 1", None),
            ("", None),
        ] {
            assert_eq!(renamed(line, "box").as_deref(), expected);
        }
    }
}
