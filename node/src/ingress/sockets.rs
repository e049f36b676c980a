//! The sockets of the proxy, and the copying between two of them.

use std::{
    io,
    net::SocketAddr,
    pin::pin,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use futures_util::future::{Either, select};
use nix::sys::socket::{setsockopt, sockopt};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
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

/// How long one direction may be idle after the other has failed, or after the task has closed its side.
/// A server that closes early makes writes fail while its response is still on the way.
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
    let (sent, received) = (AtomicU64::new(0), AtomicU64::new(0));
    let requests = pin!(copy_to_end(from_client, to_server, &sent));
    let responses = pin!(copy_to_end(from_server, to_client, &received));
    match select(requests, responses).await {
        Either::Left((Ok(()), responses)) => drop(responses.await),
        Either::Left((Err(_), responses)) => while_active(responses, &received).await,
        Either::Right((_, requests)) => while_active(requests, &sent).await,
    }
}

/// Continues a copy until it only waits for input. It counts the start and the end of each write in `steps`.
async fn while_active(mut copying: impl Future + Unpin, steps: &AtomicU64) {
    loop {
        let before = steps.load(Ordering::Relaxed);
        let has_ended = timeout(LINGER_TIMEOUT, &mut copying).await.is_ok();
        if has_ended || steps.load(Ordering::Relaxed) == before && before.is_multiple_of(2) {
            return;
        }
    }
}

async fn copy_to_end(
    from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    steps: &AtomicU64,
) -> io::Result<()> {
    let mut from = BufReader::new(from);
    let copying = async {
        loop {
            let read = from.fill_buf().await?;
            if read.is_empty() {
                return Ok(());
            }
            steps.fetch_add(1, Ordering::Relaxed);
            let written = to.write(read).await?;
            from.consume(written);
            steps.fetch_add(1, Ordering::Relaxed);
        }
    };
    let copied = copying.await;
    to.shutdown().await.ok();
    copied
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lingering_ends_an_idle_copy_but_not_a_blocked_write() {
        for (steps, ends) in [(2, true), (3, false)] {
            let steps = AtomicU64::new(steps);
            let lingered =
                timeout(10 * LINGER_TIMEOUT, while_active(pending::<()>(), &steps)).await;
            assert_eq!(lingered.is_ok(), ends, "{steps:?}");
        }
    }
}
