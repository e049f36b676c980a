//! A daemon of an optimized build, with its own state directory.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use protocol::wire::control_client::ControlClient;
use tempfile::TempDir;
use tonic::transport::Channel;

use crate::common::{binary, client};

const SOCKET: &str = "swarm.sock";

/// The process is killed and its folder removed when this is dropped.
pub(crate) struct Swarmd {
    folder: TempDir,
    /// A separate folder, because the path of a socket must be short.
    sockets: TempDir,
    pub(crate) child: Child,
}

/// The memory of the process as the kernel reports it, in bytes.
pub(crate) struct Memory {
    pub(crate) resident: u64,
    pub(crate) anonymous: u64,
}

impl Swarmd {
    /// Starts the only manager of a new cluster.
    pub(crate) fn start() -> Self {
        Self::named("bench", &[])
    }

    /// Starts a daemon with a hostname and further flags, such as those that join a cluster.
    pub(crate) fn named(hostname: &str, flags: &[&str]) -> Self {
        // The folder is beside the build, not in a temporary file system: its syncs must reach a disk.
        let binary = binary();
        let beside = binary.parent().expect("it lies in a folder");
        let folder = tempfile::Builder::new().prefix("sw").tempdir_in(beside);
        let folder = folder.expect("a folder can be made");
        let sockets = tempfile::tempdir().expect("a folder can be made");

        let has_address = flags.contains(&"--listen-remote-api");
        let default_address = (!has_address).then_some("--listen-remote-api=127.0.0.1:0");
        let child = Command::new(binary)
            .args(flags)
            .args(["--hostname", hostname, "--log-level", "error", "-d"])
            .arg(folder.path().join("state"))
            .arg("--listen-control-api")
            .arg(sockets.path().join(SOCKET))
            .args(default_address)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .expect("swarmd starts");
        Self { folder, sockets, child }
    }

    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.sockets.path().join(SOCKET)
    }

    /// Opens a new connection, as soon as the daemon listens.
    pub(crate) async fn client(&self) -> ControlClient<Channel> {
        client(&self.socket()).await
    }

    pub(crate) fn memory(&self) -> Memory {
        let status = fs::read_to_string(format!("/proc/{}/status", self.child.id()));
        let status = status.expect("the daemon runs");
        let field = |name| {
            let line = status.lines().find_map(|line| line.strip_prefix(name));
            let amount = line.and_then(|line| line.split_whitespace().next());
            amount.and_then(|amount| amount.parse::<u64>().ok()).expect("this is Linux") * 1024
        };
        Memory { resident: field("VmRSS:"), anonymous: field("RssAnon:") }
    }
}

impl Drop for Swarmd {
    fn drop(&mut self) {
        self.child.kill().expect("it can be killed");
        self.child.wait().expect("it can be waited for");
    }
}
