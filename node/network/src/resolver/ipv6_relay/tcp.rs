//! Relays the TCP connections of one published port.

use std::{cell::RefCell, io, net::SocketAddr, rc::Rc, time::Duration};

use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::sleep,
};

use super::limits::FlowLimits;
use crate::{logic::router::ROUTER_SIDE, resolver::server::ACCEPT_RETRY_DELAY};

/// After how much idle time the kernel checks that a peer still exists.
const KEEPALIVE_DELAY: Duration = Duration::from_secs(120);

/// Relays each client in the background. `connections` owns that work, so that open connections
/// continue when this listener is closed. A client beyond the limits is disconnected.
pub(super) async fn accept(
    listener: TcpListener,
    port: u16,
    limits: FlowLimits,
    connections: Rc<RefCell<JoinSet<()>>>,
) {
    loop {
        let Ok((client, SocketAddr::V6(source))) = listener.accept().await else {
            // A lasting error, such as a lack of descriptors, must not cause a busy loop.
            sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        let Some(permit) = limits.admit(port, &source) else { continue };

        let mut connections = connections.borrow_mut();
        // The set keeps finished connections until they are joined.
        while connections.try_join_next().is_some() {}

        connections.spawn_local(async move {
            relay(client, port).await.ok();
            drop(permit);
        });
    }
}

/// Copies both ways between a client and the ingress router. Both sockets are reset unless the copy
/// succeeds, so each side reads a clean end only if the other side has closed cleanly.
async fn relay(mut client: TcpStream, port: u16) -> io::Result<()> {
    configure(&client)?;
    let mut server = TcpStream::connect((ROUTER_SIDE, port)).await?;
    configure(&server)?;

    copy_bidirectional(&mut client, &mut server).await?;

    // This undoes the close with a reset that `configure` has set.
    SockRef::from(&client).set_linger(None)?;
    SockRef::from(&server).set_linger(None)
}

/// Makes a socket close with a reset, notice a peer that has gone, and send small writes at once.
/// With the reset, a peer cannot take a broken transfer for a complete one.
fn configure(stream: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(stream);
    socket.set_linger(Some(Duration::ZERO))?;
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_DELAY))?;
    stream.set_nodelay(true)
}
