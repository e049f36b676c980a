//! The control socket, to which `swarmctl` and SwarmKit's tools connect.
//!
//! Clients need no certificate: only the operator has permission to open the socket. TLS and plain
//! HTTP/2 are both served; the first byte of a connection distinguishes them.

mod authority;
mod clients;
#[cfg(test)]
mod tests;

use std::{
    convert::Infallible,
    fs, io,
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use futures_util::{Stream, future::BoxFuture};
use nix::sys::stat::{Mode, fchmod};
use node_os::audit::LocalProcess;
use protocol::bulk;
use rustls::ServerConfig;
use tokio::{
    io::{AsyncReadExt, BufReader},
    net::{UnixListener, UnixSocket, UnixStream},
    sync::OwnedSemaphorePermit,
};
use tokio_rustls::TlsAcceptor;

use self::authority::AnyAuthority;
pub use self::clients::OpenCall;
pub use self::clients::{ControlClient, ControlClients};
use crate::incoming::{Acceptor, IncomingConnections, Rewind, ServerConnection, TLS_HANDSHAKE};

/// Limit of open connections, including those in a handshake. Beyond it, the connection that has
/// been idle for the longest time is closed.
const CONNECTIONS_MAX: usize = 512;

/// Connections that the kernel keeps until they are accepted. `swarmctl` fails immediately if there are more.
const BACKLOG: u32 = 1024;

/// A bound control socket. Dropping it removes its file.
pub struct ControlSocket {
    // Dropped before the listener, so that no other process can have bound the path when the file is removed.
    _file: SocketFile,
    listener: UnixListener,
}

/// Why the control socket could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Another process listens on it.
    #[error(
        "control socket {} is in use by another swarmd: stop it, or choose another path with \
         --listen-control-api",
        .path.display()
    )]
    InUse {
        /// The socket.
        path: PathBuf,
    },
    /// The path exists and is not a socket.
    #[error(
        "cannot create control socket {}: the path exists and is not a socket: remove it, or \
         choose another path with --listen-control-api",
        .path.display()
    )]
    NoSocket {
        /// The socket.
        path: PathBuf,
    },
    /// The system refuses to create the socket.
    #[error("control socket {} cannot be made", .path.display())]
    Refused {
        /// The socket.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
}

impl ControlSocket {
    /// Creates the socket for its owner alone, and its folder if that is missing. A socket on which
    /// no process listens is replaced.
    pub async fn bind(path: &Path) -> Result<Self, Error> {
        clear(path).await?;
        let refused = |source| Error::Refused { path: path.to_owned(), source };
        let listener = listen(path).map_err(refused)?;
        let file = SocketFile::find(path).map_err(refused)?;
        Ok(Self { _file: file, listener })
    }

    /// The listener, for a protocol other than gRPC.
    pub fn listener(&self) -> &UnixListener {
        &self.listener
    }

    /// Accepts connections until the stream is dropped.
    pub fn incoming(
        self,
        tls: Arc<ServerConfig>,
        clients: ControlClients,
    ) -> impl Stream<Item = Result<ServerConnection<ControlClient>, Infallible>> + Send + 'static
    {
        self.accepting(tls, clients, CONNECTIONS_MAX).stream()
    }

    fn accepting(
        self,
        tls: Arc<ServerConfig>,
        clients: ControlClients,
        connections_max: usize,
    ) -> IncomingConnections<ControlAcceptor> {
        let local = ControlAcceptor { socket: self, tls: tls.into(), clients, connections_max };
        // One connection more is accepted, so that another one is closed before the next client connects.
        IncomingConnections::new(local, connections_max + 1)
    }
}

/// Accepts TLS and plain HTTP/2 on the control socket.
struct ControlAcceptor {
    socket: ControlSocket,
    tls: TlsAcceptor,
    clients: ControlClients,
    connections_max: usize,
}

impl Acceptor for ControlAcceptor {
    type Stream = UnixStream;
    type Info = ControlClient;

    const NAME: &'static str = "control socket";

    async fn accept(&self) -> io::Result<UnixStream> {
        self.socket.listener.accept().await.map(|(stream, _)| stream)
    }

    fn handshake(
        &self,
        stream: UnixStream,
        permit: OwnedSemaphorePermit,
    ) -> BoxFuture<'static, io::Result<ServerConnection<ControlClient>>> {
        let tls = self.tls.clone();
        let process = LocalProcess::of(&stream);
        let (client, mut stream) = self.clients.add(stream, process);
        Box::pin(async move {
            let first = vec![stream.read_u8().await?];
            if first[0] == TLS_HANDSHAKE {
                let stream = BufReader::with_capacity(bulk::READ_BUFFER_BYTES, stream);
                let stream = AnyAuthority::new(tls.accept(Rewind::new(first, stream)).await?);
                ServerConnection::begin(stream, client, permit).await
            } else {
                let stream = AnyAuthority::new(Rewind::new(first, stream));
                ServerConnection::begin(stream, client, permit).await
            }
        })
    }

    fn evict(&self) {
        self.clients.evict(self.connections_max);
    }
}

/// Removes a socket on which no process listens.
async fn clear(path: &Path) -> Result<(), Error> {
    let refused = |source| Error::Refused { path: path.to_owned(), source };
    match fs::symlink_metadata(path) {
        Ok(metadata) if metadata.file_type().is_socket() => {}
        Ok(_) => return Err(Error::NoSocket { path: path.to_owned() }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(refused(error)),
    }
    match UnixStream::connect(path).await {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            fs::remove_file(path).map_err(refused)
        }
        // `WouldBlock` means that the backlog is full: a process listens, but is slow.
        Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(refused(error)),
        Ok(_) | Err(_) => Err(Error::InUse { path: path.to_owned() }),
    }
}

fn listen(path: &Path) -> io::Result<UnixListener> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    let socket = UnixSocket::new_stream()?;
    // Set before `bind`, which creates the file with this mode: no other user can connect in between.
    fchmod(&socket, Mode::S_IRUSR | Mode::S_IWUSR)?;
    socket.bind(path)?;
    socket.listen(BACKLOG)
}

/// The file of a bound socket. Dropping it removes the file, unless it has been replaced.
struct SocketFile {
    path: PathBuf,
    /// Device and inode.
    identity: (u64, u64),
}

impl SocketFile {
    fn find(path: &Path) -> io::Result<Self> {
        Ok(Self { path: path.to_owned(), identity: identity(path)? })
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        let ours = identity(&self.path).is_ok_and(|found| found == self.identity);
        if ours && let Err(error) = fs::remove_file(&self.path) {
            tracing::warn!(%error, path = %self.path.display(), "control socket removal failed");
        }
    }
}

fn identity(path: &Path) -> io::Result<(u64, u64)> {
    let metadata = fs::symlink_metadata(path)?;
    Ok((metadata.dev(), metadata.ino()))
}
