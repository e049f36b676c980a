//! How the daemon starts, asks and stops the resolver. Each connection to its socket makes it read the
//! routers of the machine and reply with its status.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Read},
    os::unix::net::UnixStream,
    path::Path,
    process::Command,
};

use node_os::companion::{Companion, CompanionNames, ReplacementReason, program_identity};
use prost::Message;
use protocol::swarm::NetworkProblem;

use crate::{kernel::Describe, machine::Machine};

pub(super) const RESOLVER: CompanionNames =
    CompanionNames { process: "swarm-resolver", socket: "resolver" };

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

/// Makes the running resolver read the routers of the machine, and returns its status. Nothing is
/// sent, because the connection itself is the request.
pub(crate) fn ask(machine: &Machine) -> io::Result<ResolverStatus> {
    Companion::open(RESOLVER, &machine.folder())?.probe(read_status)
}

/// Reads the reply of a resolver. An empty or incomplete reply means that the resolver has ended.
fn read_status(mut resolver: UnixStream) -> io::Result<ResolverStatus> {
    let mut reply = Vec::new();
    resolver.read_to_end(&mut reply)?;

    match ResolverStatus::decode(&*reply) {
        Ok(status) if !reply.is_empty() => Ok(status),
        Ok(_) | Err(_) => Err(io::Error::other("it has exited")),
    }
}

/// Returns the status of the running resolver, or starts a resolver if none replies. With
/// `is_upgrade`, which a daemon sets at its start, a resolver from another executable file is
/// replaced too. Later calls accept any resolver, so that daemons of different releases on one
/// machine do not keep replacing it.
pub(crate) fn provide(
    machine: &Machine,
    program: &Path,
    is_upgrade: bool,
) -> io::Result<ResolverStatus> {
    let reason = match ask(machine) {
        Ok(status) if is_upgrade && status.program != program_identity(program) => {
            ReplacementReason::OtherProgram
        }
        Ok(status) => return Ok(status),
        Err(error) => ReplacementReason::NoAnswer(error),
    };

    let status = Companion::open(RESOLVER, &machine.folder())
        .and_then(|resolver| resolver.replace(reason, Command::new(program), read_status))
        .describe("cannot start the resolver")?;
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
