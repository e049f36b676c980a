//! The sockets of the proxy, and the copying between two of them.

use std::{io, net::SocketAddr, pin::pin, time::Duration};

use futures_util::future::select;
use nix::sys::socket::{setsockopt, sockopt};
use tokio::{
    io::{AsyncWriteExt, copy},
    net::{
        TcpListener, TcpSocket, TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    time::timeout,
};

/// How many connections the kernel keeps until they are accepted.
const BACKLOG: u32 = 1024;

/// After how many idle seconds the kernel checks that the peer still exists.
const KEEPALIVE_IDLE_S: u32 = 60;

/// How long one direction may continue after the other has failed. A server that closes early makes
/// writes fail while its response is still on the way.
const LINGER_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Copies in both directions until both have ended. The end of one is passed on as a half-close.
pub(super) async fn copy_both_ways(mut client: TcpStream, mut server: TcpStream) {
    for stream in [&client, &server] {
        // These fail only for a connection that has ended, which the copy notices.
        stream.set_nodelay(true).ok();
        setsockopt(stream, sockopt::KeepAlive, &true).ok();
        setsockopt(stream, sockopt::TcpKeepIdle, &KEEPALIVE_IDLE_S).ok();
    }
    let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
    let requests = pin!(copy_to_end(from_client, to_server));
    let responses = pin!(copy_to_end(from_server, to_client));
    let (first, other) = select(requests, responses).await.factor_first();
    match first {
        Ok(_) => drop(other.await),
        Err(_) => drop(timeout(LINGER_TIMEOUT, other).await),
    }
}

async fn copy_to_end(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> io::Result<u64> {
    let copied = copy(&mut from, &mut to).await;
    to.shutdown().await.ok();
    copied
}
