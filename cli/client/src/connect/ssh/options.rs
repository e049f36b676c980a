//! The options that `ssh` gets beside the user's configuration, and the connections that the steps of one command share.

use std::{
    collections::BTreeMap,
    fs::{self, Permissions},
    hash::{DefaultHasher, Hash, Hasher},
    io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
};

use tempfile::TempDir;

use super::SshDestination;
use crate::{Error, error::reason};

/// Turns off what a configuration adds for interactive logins, and what would disturb a script or a second login.
const FOR_SCRIPTS: [&str; 4] = ["-T", "-x", "-oClearAllForwardings=yes", "-oPermitLocalCommand=no"];

/// The same for settings that an old `ssh` refuses. They are passed only if `ssh -G` lists them.
const FOR_SCRIPTS_IF_KNOWN: [(&str, &str); 4] = [
    ("remotecommand", "none"),
    ("sessiontype", "default"),
    ("stdinnull", "no"),
    ("forkafterauthentication", "no"),
];

/// How long a shared connection outlasts its last use, as after a killed command.
const SHARED_IDLE_SECONDS: u32 = 120;

/// The path of a socket has at most 104 bytes, for which `TMPDIR` may be too long.
const SOCKET_PARENT: &str = "/tmp";

/// The folder with the sockets of shared connections, once this process has begun to share them.
static SOCKET_FOLDER: OnceLock<PathBuf> = OnceLock::new();

/// While it exists, all scripts for one server share one login. Firewalls such as `ufw limit` refuse frequent logins, and
/// each login may ask for a passphrase.
pub struct SharedConnections(TempDir);

impl SharedConnections {
    /// A process runs one command, so it calls this at most once.
    pub fn begin() -> Result<Self, Error> {
        let folder = private_folder().map_err(|error| {
            Error::Failed(format!("cannot create a folder in {SOCKET_PARENT}: {}", reason(&error)))
        })?;

        SOCKET_FOLDER.set(folder.path().to_owned()).expect("it is the first call");
        Ok(Self(folder))
    }
}

impl Drop for SharedConnections {
    fn drop(&mut self) {
        for socket in fs::read_dir(self.0.path()).into_iter().flatten().flatten() {
            // A connection that misses this request ends when it is idle.
            let mut ssh = Command::new("ssh");
            ssh.args(["-O", "exit", "-S"]).arg(socket.path()).arg("server").output().ok();
        }
    }
}

/// Another user who could put a socket there would receive our scripts, so the umask must not decide.
fn private_folder() -> io::Result<TempDir> {
    let mut builder = tempfile::Builder::new();
    builder.prefix("swarmctl-ssh-").permissions(Permissions::from_mode(0o700));
    builder.tempdir_in(SOCKET_PARENT)
}

/// Returns the options for a script on a server.
pub(super) fn of(server: &SshDestination) -> Vec<String> {
    // If this fails, the login itself fails too, and names the cause.
    let listed = Command::new("ssh").args(["-G", "--", &server.to_string()]).output();
    let settings = listed.map(|output| output.stdout).unwrap_or_default();
    let socket = SOCKET_FOLDER.get().map(|folder| folder.join(socket_name(server)));

    beside_settings(&String::from_utf8_lossy(&settings), socket.as_deref())
}

/// `%C` would not do, because it is the same for two servers with one address behind different jump hosts.
fn socket_name(server: &SshDestination) -> String {
    let mut hasher = DefaultHasher::new();
    server.to_string().hash(&mut hasher);
    format!("{:x}", hasher.finish())
}

/// Returns the options for the output of `ssh -G`. `socket` is that of a shared connection.
fn beside_settings(listed: &str, socket: Option<&Path>) -> Vec<String> {
    let settings = BTreeMap::from_iter(listed.lines().filter_map(|line| line.split_once(' ')));
    let mut options = Vec::from(FOR_SCRIPTS.map(str::to_owned));

    for (name, value) in FOR_SCRIPTS_IF_KNOWN {
        if settings.contains_key(name) {
            options.push(format!("-o{name}={value}"));
        }
    }

    // Without these two, a server that has lost its power would hold up a command for minutes.
    if matches!(settings.get("connecttimeout"), None | Some(&"none")) {
        options.push("-oConnectTimeout=7".to_owned());
    }
    // Debian's default in batch mode is 300.
    if matches!(settings.get("serveraliveinterval"), None | Some(&("0" | "300"))) {
        options.push("-oServerAliveInterval=10".to_owned());
    }

    let Some(socket) = socket else { return options };
    // Uploads are worth compressing, which `ssh` can do only for a whole connection.
    options.push("-C".to_owned());

    let is_shared_by_user = settings.contains_key("controlpath")
        && settings.get("controlmaster") != Some(&"false")
        && settings.get("controlpersist") != Some(&"no");
    if !is_shared_by_user {
        options.push("-oControlMaster=auto".to_owned());
        options.push(format!("-oControlPath={}", socket.display()));
        options.push(format!("-oControlPersist={SHARED_IDLE_SECONDS}"));
    }
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options_beside(settings: &str) -> String {
        beside_settings(settings, Some(Path::new("/socket"))).join(" ")
    }

    #[test]
    fn folder_of_the_sockets_is_closed_to_other_users() {
        let folder = private_folder().unwrap();

        assert_eq!(folder.path().metadata().unwrap().permissions().mode() & 0o077, 0);
    }

    #[test]
    fn timeouts_of_the_user_stay() {
        let by_default = options_beside("connecttimeout none\nserveraliveinterval 0\n");
        let of_user = options_beside("connecttimeout 60\nserveraliveinterval 45\n");

        assert!(by_default.contains("ConnectTimeout") && by_default.contains("ServerAlive"));
        assert!(!of_user.contains("ConnectTimeout") && !of_user.contains("ServerAlive"));
    }

    #[test]
    fn lasting_connection_of_the_user_is_used() {
        assert!(options_beside("controlpersist no\n").contains("ControlPath=/socket"));
        assert!(!options_beside("controlpath /own\ncontrolpersist 600\n").contains("ControlPath"));
    }

    #[test]
    fn only_settings_that_ssh_knows_are_overridden() {
        let options = options_beside("remotecommand tmux attach\n");

        assert!(options.contains("remotecommand=none") && !options.contains("sessiontype"));
    }
}
