//! How a daemon starts, asks and stops its proxy, and how both sides encode their messages. Each
//! connection to the Unix socket has one command and one reply, and both can carry listening
//! sockets. Only a subscription to demand gets no reply, and stays open.

use std::{
    collections::BTreeMap,
    io::{self, IoSlice, IoSliceMut, Read, Write},
    mem::MaybeUninit,
    net::{Shutdown, TcpListener},
    os::{fd::AsFd, unix::net::UnixStream},
    path::Path,
    process::Command,
};

use node_os::companion::{Companion, CompanionNames, OWN_PROGRAM, ReplacementReason};
use prost::Message;
use protocol::swarm::{ProxyCommand, ProxyReply};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};

pub(crate) const PROXY: CompanionNames =
    CompanionNames { process: "swarm-proxy", socket: "proxy.sock" };

/// The start of the name of a socket for HTTP. Its address follows.
pub const PLAIN: &str = "http ";
/// The start of the name of a socket for HTTPS. Its address follows.
pub const TLS: &str = "https ";
/// The name of the socket of the relay.
pub const RELAY: &str = "relay";

/// The entry in the list of callers that opens the relay to every address.
pub const ALL_CALLERS: &str = "all";

const MESSAGE_BYTES_MAX: u64 = 256 << 20;
const SOCKETS_MAX: usize = 8;
const ANCILLARY_BYTES: usize = rustix::cmsg_space!(ScmRights(SOCKETS_MAX));

/// Listening sockets by their names, which say what each one serves.
pub type ProxySockets = BTreeMap<String, TcpListener>;

/// A command or a reply, with the sockets that it names.
#[derive(Default)]
pub struct WithSockets<M> {
    pub message: M,
    pub sockets: ProxySockets,
}

/// The daemon's handle on its proxy. All methods block.
pub struct ProxyControl {
    companion: Companion,
}

impl ProxyControl {
    /// Opens the folder with the Unix socket of the proxy. The proxy need not run.
    pub fn open(folder: &Path) -> io::Result<Self> {
        Ok(Self { companion: Companion::open(PROXY, folder)? })
    }

    /// Sends a command with the sockets that it names, and returns the reply.
    pub fn ask(
        &self,
        command: &ProxyCommand,
        sockets: &ProxySockets,
    ) -> io::Result<WithSockets<ProxyReply>> {
        self.companion.probe(|proxy| call(&proxy, command, sockets))
    }

    /// Starts a proxy, and returns its reply to the command. Only after that reply does the new
    /// proxy replace the present proxy.
    pub fn replace(
        &self,
        reason: ReplacementReason,
        command: &ProxyCommand,
        sockets: &ProxySockets,
    ) -> io::Result<ProxyReply> {
        let program = Command::new(OWN_PROGRAM);
        let reply =
            self.companion.replace(reason, program, |proxy| call(&proxy, command, sockets))?;
        Ok(reply.message)
    }

    /// Returns a non-blocking connection that gets a byte when a request waits for a service that
    /// is scaled to zero, so that the service wakes before the daemon's next poll.
    pub fn subscribe_to_demand(&self) -> io::Result<UnixStream> {
        let command = ProxyCommand { awaits_demand: true, ..Default::default() };
        self.companion.probe(|proxy| {
            send(&proxy, &command, &ProxySockets::new())?;
            proxy.set_nonblocking(true)?;
            Ok(proxy)
        })
    }

    /// Tells the proxy to finish its connections and end.
    pub fn stop(&self) {
        self.companion.stop();
    }
}

/// Sends a command on a new connection, and waits for the reply.
fn call(
    proxy: &UnixStream,
    command: &ProxyCommand,
    sockets: &ProxySockets,
) -> io::Result<WithSockets<ProxyReply>> {
    send(proxy, command, sockets)?;
    receive(proxy, |reply: &ProxyReply| &reply.sockets)
}

/// Sends the sockets, then the message, and closes this direction of the connection.
pub(crate) fn send(
    mut stream: &UnixStream,
    message: &impl Message,
    sockets: &ProxySockets,
) -> io::Result<()> {
    send_sockets(stream, sockets)?;

    // The length comes first, so that the receiver notices a message that was cut off.
    stream.write_all(&message.encode_length_delimited_to_vec())?;
    stream.shutdown(Shutdown::Write)
}

/// Reads the peer's listening sockets and then its message. The kernel passes sockets without
/// names, so `socket_names` finds their names in the message, in the same order.
pub(crate) fn receive<M: Message + Default>(
    stream: &UnixStream,
    socket_names: fn(&M) -> &[String],
) -> io::Result<WithSockets<M>> {
    let listeners = receive_sockets(stream)?;

    let mut bytes = Vec::new();
    stream.take(MESSAGE_BYTES_MAX).read_to_end(&mut bytes)?;
    let message = M::decode_length_delimited(&*bytes)?;

    let sockets = socket_names(&message).iter().cloned().zip(listeners).collect();
    Ok(WithSockets { message, sockets })
}

/// Passes the sockets in the order of their names. The kernel needs a byte of data to carry them.
fn send_sockets(stream: &UnixStream, sockets: &ProxySockets) -> io::Result<()> {
    let descriptors = Vec::from_iter(sockets.values().map(AsFd::as_fd));
    let mut space = [MaybeUninit::uninit(); ANCILLARY_BYTES];
    let mut ancillary = SendAncillaryBuffer::new(&mut space);
    ancillary.push(SendAncillaryMessage::ScmRights(&descriptors));

    sendmsg(stream, &[IoSlice::new(&[0])], &mut ancillary, SendFlags::NOSIGNAL)?;
    Ok(())
}

/// Reads the first byte of a connection, and returns the sockets that it carries.
fn receive_sockets(stream: &UnixStream) -> io::Result<Vec<TcpListener>> {
    let mut space = [MaybeUninit::uninit(); ANCILLARY_BYTES];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    rustix::io::retry_on_intr(|| {
        recvmsg(stream, &mut [IoSliceMut::new(&mut [0])], &mut ancillary, RecvFlags::CMSG_CLOEXEC)
    })?;

    let mut listeners = Vec::new();
    for message in ancillary.drain() {
        if let RecvAncillaryMessage::ScmRights(descriptors) = message {
            listeners.extend(descriptors.map(TcpListener::from));
        }
    }
    Ok(listeners)
}
