//! Forwards queries to other name servers, from the namespace of the host.

use std::{
    fs, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
    time::timeout,
};

use super::message::DATAGRAM_BYTES_MAX;
use crate::logic::container::settings;

pub(super) const PORT: u16 = 53;

/// How many servers are tried, as in the C library, and how long each may take.
const SERVERS_MAX: usize = 3;
const SERVER_TIMEOUT: Duration = Duration::from_secs(2);

/// The codes `SERVFAIL` and `REFUSED`, after which the next server is tried.
const FAILURE_CODES: [u8; 2] = [2, 5];

/// Returns the first useful response of `servers`, or of those of the host if there are none.
pub(super) async fn forward(
    query: &[u8],
    mut servers: Vec<IpAddr>,
    is_tcp: bool,
) -> Option<Vec<u8>> {
    if servers.is_empty() {
        let text = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
        servers.extend(settings(&text, "nameserver").flat_map(str::parse::<IpAddr>));
    }
    if servers.is_empty() {
        servers.push(Ipv4Addr::LOCALHOST.into());
    }
    servers.truncate(SERVERS_MAX);
    let mut last = None;
    for (position, server) in servers.iter().enumerate() {
        let exchange = async {
            if is_tcp { over_tcp(query, *server).await } else { over_udp(query, *server).await }
        };
        // No other server waits for the turn of the last one.
        let limit = if position + 1 == servers.len() { 2 * SERVER_TIMEOUT } else { SERVER_TIMEOUT };
        if let Ok(Ok(response)) = timeout(limit, exchange).await {
            if response.get(3).is_some_and(|flags| !FAILURE_CODES.contains(&(flags & 0xf))) {
                return Some(response);
            }
            last = Some(response);
        }
    }
    last
}

async fn over_udp(query: &[u8], server: IpAddr) -> io::Result<Vec<u8>> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect((server, PORT)).await?;
    socket.send(query).await?;
    loop {
        let mut response = Vec::with_capacity(DATAGRAM_BYTES_MAX.into());
        socket.recv_buf(&mut response).await?;
        // Both begin with the ID of the query.
        if response.get(..2) == query.get(..2) {
            return Ok(response);
        }
    }
}

async fn over_tcp(query: &[u8], server: IpAddr) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect((server, PORT)).await?;
    write_frame(&mut stream, query).await?;
    read_frame(&mut stream).await
}

/// Reads a message, which follows its length.
pub(super) async fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await.map(|_| message)
}

pub(super) async fn write_frame(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), message].concat()).await
}
