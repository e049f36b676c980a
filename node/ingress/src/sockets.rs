//! The listeners of the proxy.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use futures_util::{Stream, StreamExt, stream};
use socket2::SockRef;
use tokio::{
    net::{TcpListener, TcpSocket, TcpStream},
    time::sleep,
};
use tokio_stream::wrappers::TcpListenerStream;

/// How many connections the kernel keeps until they are accepted.
const BACKLOG: u32 = 1024;

/// The delay before a port that could not be opened is tried again.
pub(super) const LISTEN_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Listens on one address. `::` includes IPv4.
pub(super) fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    listen_with(address, false)
}

/// Listens on one address. With `is_only_v6`, `::` leaves the IPv4 port to another socket.
pub(super) fn listen_with(address: SocketAddr, is_only_v6: bool) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if address.is_ipv6() {
        SockRef::from(&socket).set_only_v6(is_only_v6)?;
    }
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Returns the connections to a published port, at `address` and at its IPv6 counterpart. Only the
/// first is required.
pub(super) fn clients(
    address: SocketAddr,
) -> io::Result<impl Stream<Item = io::Result<TcpStream>>> {
    let counterpart = ipv6_counterpart(address.ip()).map(|ip| (ip, address.port()).into());
    let ipv6 = stream::iter(counterpart).filter_map(listen_ipv6).flat_map(TcpListenerStream::new);
    Ok(stream::select(TcpListenerStream::new(listen(address)?), ipv6))
}

/// Returns the IPv6 address that the same hosts reach.
pub(super) fn ipv6_counterpart(ip: IpAddr) -> Option<Ipv6Addr> {
    match ip {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Some(Ipv6Addr::UNSPECIFIED),
        IpAddr::V4(Ipv4Addr::LOCALHOST) => Some(Ipv6Addr::LOCALHOST),
        IpAddr::V4(_) | IpAddr::V6(_) => None,
    }
}

/// Listens as soon as the port is free. `None` on a machine without IPv6.
async fn listen_ipv6(address: SocketAddr) -> Option<TcpListener> {
    let (port, mut has_warned) = (address.port(), false);
    loop {
        match listen_with(address, true) {
            Ok(listener) => return Some(listener),
            Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
                tracing::debug!(port, %error, "published port has no IPv6 listener");
                return None;
            }
            Err(error) if !has_warned => {
                tracing::warn!(port, %error, "published port unavailable on IPv6, retrying");
                has_warned = true;
            }
            Err(_) => {}
        }
        sleep(LISTEN_RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn only_all_addresses_and_loopback_have_an_ipv6_counterpart() {
        for (ip, expected) in
            [("0.0.0.0", Some("::")), ("127.0.0.1", Some("::1")), ("10.0.0.1", None), ("::", None)]
        {
            let found = ipv6_counterpart(ip.parse().unwrap()).map(|ip| ip.to_string());
            assert_eq!(found.as_deref(), expected, "{ip}");
        }
    }

    #[tokio::test]
    async fn published_port_serves_ipv4_at_once_and_ipv6_when_it_is_free() {
        // Below the ports of outgoing connections.
        let first = 20_000 + (std::process::id() % 10_000) as u16;
        let open = |port| Some((port, clients((Ipv4Addr::LOCALHOST, port).into()).ok()?));
        let (port, clients) = (first..).find_map(open).unwrap();
        let mut clients = pin!(clients);
        let taken = listen((Ipv6Addr::LOCALHOST, port).into());
        assert!(clients.next().now_or_never().is_none());
        let _first = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.unwrap();
        assert!(clients.next().await.unwrap().unwrap().peer_addr().unwrap().is_ipv4());
        // On a machine without IPv6, that is all.
        let Ok(taken) = taken else { return };
        drop(taken);
        let connect = async {
            loop {
                TcpStream::connect((Ipv6Addr::LOCALHOST, port)).await.ok();
                sleep(Duration::from_millis(20)).await;
            }
        };
        let second = tokio::select! {
            biased;
            second = tokio::time::timeout(Duration::from_secs(60), clients.next()) => second,
            never = connect => never,
        };
        assert!(second.unwrap().unwrap().unwrap().local_addr().unwrap().is_ipv6());
    }
}
