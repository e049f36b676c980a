//! The sockets on port 53, which give way to any other program.

use std::{
    collections::BTreeMap,
    future::pending,
    io,
    net::{self, IpAddr, SocketAddr},
    rc::Rc,
    time::Duration,
};

use futures_util::{
    FutureExt, StreamExt,
    future::{LocalBoxFuture, join, join_all},
};
use network::resolver::{read_frame, write_frame};
use protocol::public_address::is_public;
use tokio::{
    net::{TcpListener, TcpStream, UdpSocket},
    time::{Instant, sleep, timeout},
};
use tokio_stream::wrappers::TcpListenerStream;

use super::{Responder, answers::DATAGRAM_BYTES_MAX};
use crate::sockets::{self, LISTEN_RETRY_DELAY};

/// How long a port stays untouched after another program has had it, because that program may only be restarting.
const TAKEOVER_DELAY: Duration = Duration::from_mins(1);

/// How many connections an address serves at once, and how long each may last.
const CONNECTIONS_MAX: usize = 32;
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Listeners {
    responder: Rc<Responder>,
    port: u16,
    /// Dropping an entry closes its sockets.
    open: BTreeMap<IpAddr, LocalBoxFuture<'static, ()>>,
    /// When another program last had the port of an address.
    taken_at: BTreeMap<IpAddr, Instant>,
}

impl Listeners {
    pub(super) fn new(responder: Rc<Responder>, port: u16) -> Self {
        Self { responder, port, open: BTreeMap::new(), taken_at: BTreeMap::new() }
    }

    /// Listens on those of the addresses whose port is free, and on no others. An error says why resolvers may get no answer.
    pub(super) fn listen_on(&mut self, addresses: &[IpAddr]) -> Result<(), String> {
        self.open.retain(|ip, _| addresses.contains(ip));
        self.taken_at.retain(|_, taken_at| taken_at.elapsed() < TAKEOVER_DELAY);

        let mut errors = Vec::new();
        for ip in addresses {
            if let Err(error) = self.open_once(*ip) {
                errors.push((*ip, error));
            }
        }

        // A local resolver may well have the port on a private address, such as that of a bridge for virtual machines.
        match errors.into_iter().find(|(ip, _)| is_public(*ip) || self.open.is_empty()) {
            Some((ip, error)) => Err(describe(SocketAddr::new(ip, self.port), &error)),
            None => Ok(()),
        }
    }

    /// Answers queries until it is cancelled. The next call continues the open connections.
    pub(super) async fn serve(&mut self) {
        join_all(self.open.values_mut()).await;
        pending().await
    }

    fn open_once(&mut self, ip: IpAddr) -> io::Result<()> {
        if self.open.contains_key(&ip) {
            return Ok(());
        }

        let (udp, tcp) = bind(SocketAddr::new(ip, self.port)).inspect_err(|error| {
            if error.kind() == io::ErrorKind::AddrInUse {
                self.taken_at.insert(ip, Instant::now());
            }
        })?;
        if self.taken_at.contains_key(&ip) {
            return Err(io::ErrorKind::AddrInUse.into());
        }

        let servers =
            join(serve_udp(udp, self.responder.clone()), serve_tcp(tcp, self.responder.clone()));
        self.open.insert(ip, servers.map(drop).boxed_local());
        Ok(())
    }
}

/// The UDP socket lacks `SO_REUSEADDR`, with which it would receive the queries of another server on the same port.
fn bind(address: SocketAddr) -> io::Result<(UdpSocket, TcpListener)> {
    let udp = net::UdpSocket::bind(address)?;
    udp.set_nonblocking(true)?;

    Ok((UdpSocket::from_std(udp)?, sockets::listen(address)?))
}

fn describe(address: SocketAddr, error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::AddrInUse {
        format!(
            "another program has {address}: stop it, or delegate the challenges only to other nodes"
        )
    } else {
        format!("cannot listen on {address}: {error}")
    }
}

async fn serve_udp(socket: UdpSocket, responder: Rc<Responder>) {
    let mut buffer = [0; DATAGRAM_BYTES_MAX as usize];

    loop {
        let Ok((length, client)) = socket.recv_from(&mut buffer).await else { continue };
        if let Some(response) = responder.respond_to_datagram(&buffer[..length], client.ip()) {
            // A resolver repeats a query that gets no response.
            socket.send_to(&response, client).await.ok();
        }
    }
}

async fn serve_tcp(listener: TcpListener, responder: Rc<Responder>) {
    let serve = async |accepted: io::Result<TcpStream>| match accepted {
        Ok(stream) => drop(timeout(CONNECTION_TIMEOUT, serve_connection(stream, &responder)).await),
        Err(_) => sleep(LISTEN_RETRY_DELAY).await,
    };

    TcpListenerStream::new(listener).for_each_concurrent(CONNECTIONS_MAX, serve).await;
}

async fn serve_connection(mut stream: TcpStream, responder: &Responder) -> io::Result<()> {
    while let Some(response) = responder.respond_in_connection(&read_frame(&mut stream).await?) {
        write_frame(&mut stream, &response).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn port_of_a_restarting_program_is_left_alone_for_a_minute() {
        // No other test uses this address.
        let other_program = net::UdpSocket::bind("127.0.0.153:0").unwrap();
        let address = other_program.local_addr().unwrap();
        let mut listeners = Listeners::new(Rc::default(), address.port());
        assert!(listeners.listen_on(&[address.ip()]).is_err());

        drop(other_program);
        advance(Duration::from_secs(59)).await;
        assert!(listeners.listen_on(&[address.ip()]).is_err());
        assert!(listeners.open.is_empty());

        advance(Duration::from_secs(2)).await;
        assert_eq!(listeners.listen_on(&[address.ip()]), Ok(()));
    }
}
