//! How the daemon starts, asks and stops the resolver. Each connection to its socket makes it read the
//! routers of the machine and reply with its status.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Read},
    os::{
        fd::OwnedFd,
        unix::{
            fs::MetadataExt,
            net::{UnixListener, UnixStream},
            process::CommandExt,
        },
    },
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::Duration,
};

use prost::Message;
use protocol::swarm::NetworkProblem;

use crate::{
    kernel::{Describe, ignore_absent},
    machine::Machine,
};

/// The process name with which the program of the daemon runs as the resolver.
pub(super) const NAME: &str = "swarm-resolver";

/// How long the resolver may take to reply. Another one is started then.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// The reply of the resolver. Routers are known by their VXLAN IDs.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ResolverStatus {
    /// The identity of its program.
    #[prost(string, tag = "1")]
    pub(super) program: String,
    /// A path to each namespace that it holds open.
    #[prost(btree_map = "uint32, string", tag = "2")]
    pub(crate) namespaces: BTreeMap<u32, String>,
    /// Why it does not listen in a router.
    #[prost(btree_map = "uint32, string", tag = "3")]
    pub(crate) errors: BTreeMap<u32, String>,
    /// The published ports that it cannot open on IPv6.
    #[prost(message, repeated, tag = "4")]
    pub(crate) port_problems: Vec<NetworkProblem>,
}

pub(super) fn socket_path(machine: &Machine) -> PathBuf {
    machine.folder().join("resolver")
}

/// Returns a text that changes when the file of a program is replaced.
pub(super) fn program_identity(program: &Path) -> String {
    let identity = |file: fs::Metadata| format!("{}/{}/{}", file.dev(), file.ino(), file.mtime());
    fs::metadata(program).map(identity).unwrap_or_default()
}

pub(crate) fn ask(machine: &Machine) -> io::Result<ResolverStatus> {
    ask_at(&socket_path(machine))
}

fn ask_at(path: &Path) -> io::Result<ResolverStatus> {
    let (mut stream, mut reply) = (UnixStream::connect(path)?, Vec::new());
    stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
    stream.read_to_end(&mut reply)?;
    let status = ResolverStatus::decode(&*reply).ok().filter(|_| !reply.is_empty());
    status.ok_or_else(|| io::Error::other("it has exited"))
}

/// Starts a resolver unless one replies. With `is_upgrade`, it also replaces one of another program.
pub(crate) fn provide(
    machine: &Machine,
    program: &Path,
    is_upgrade: bool,
) -> io::Result<ResolverStatus> {
    match ask(machine) {
        Ok(status) if !is_upgrade || status.program == program_identity(program) => Ok(status),
        Ok(_) | Err(_) => start(machine, program).describe("cannot start the resolver"),
    }
}

/// The new resolver listens beside the old one, which ends when it has lost the path of its socket.
fn start(machine: &Machine, program: &Path) -> io::Result<ResolverStatus> {
    let new = machine.folder().join("resolver.new");
    ignore_absent(fs::remove_file(&new))?;
    let mut child = Command::new(program)
        .arg0(NAME)
        .env_clear()
        .current_dir("/")
        .stdin(OwnedFd::from(UnixListener::bind(&new)?))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()?;
    thread::Builder::new().name("resolver".to_owned()).spawn(move || child.wait())?;
    let status = ask_at(&new)?;
    fs::rename(new, socket_path(machine))?;
    tracing::info!("resolver for containers started");
    Ok(status)
}

/// Ends the resolver, which needs a state to go on.
pub(crate) fn stop(machine: &Machine) {
    if fs::remove_file(machine.state_file()).is_ok() {
        // Otherwise it ends when it misses its socket.
        ask(machine).ok();
    }
}
