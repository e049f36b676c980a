//! Sockets on a port that two resolvers share while one replaces the other.

use std::{io, net::SocketAddr};

use nix::{
    libc::{BPF_K, BPF_RET, sock_filter, sock_fprog},
    sys::socket::{setsockopt, sockopt::AttachReusePortCbpf},
};
use socket2::{Domain, Socket, Type};

const BACKLOG: i32 = 128;

/// The kernel numbers the sockets of a port from 0, so the later one of two has this index. With three sockets, which takes
/// two replacements within seconds, the index can belong to a replaced resolver until that has ended.
const SUCCESSOR_INDEX: u32 = 1;

pub(super) fn bind_udp(address: SocketAddr) -> io::Result<Socket> {
    let socket = bind(Type::DGRAM, address)?;

    prefer_successor(&socket);
    Ok(socket)
}

pub(super) fn listen_tcp(address: SocketAddr) -> io::Result<Socket> {
    let socket = bind(Type::STREAM, address)?;
    socket.listen(BACKLOG)?;

    prefer_successor(&socket);
    Ok(socket)
}

fn bind(kind: Type, address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, kind, None)?;
    socket.set_reuse_port(true)?;
    socket.set_nonblocking(true)?;

    socket.bind(&address.into())?;
    Ok(socket)
}

/// Makes the kernel give all new queries to the second socket of the port, as long as there is one. Otherwise the old
/// resolver would get half of them, and lose those that arrive while it exits.
fn prefer_successor(socket: &Socket) {
    let return_constant = (BPF_RET | BPF_K) as u16;
    let mut instruction = sock_filter { code: return_constant, jt: 0, jf: 0, k: SUCCESSOR_INDEX };
    let program = sock_fprog { len: 1, filter: &raw mut instruction };

    // Without the preference, the socket still serves.
    setsockopt(socket, AttachReusePortCbpf, &program).ok();
}

#[cfg(test)]
mod tests {
    use std::{
        net::{Ipv4Addr, TcpStream, UdpSocket},
        time::Duration,
    };

    use super::*;

    /// Without a preference, the chance that one of two sockets gets all clients is 2 to the power of -32.
    const CLIENTS: usize = 32;

    const FREE_PORT: (Ipv4Addr, u16) = (Ipv4Addr::LOCALHOST, 0);

    fn address_of(socket: &Socket) -> SocketAddr {
        socket.local_addr().unwrap().as_socket().unwrap()
    }

    fn blocking(socket: Socket) -> Socket {
        socket.set_nonblocking(false).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        socket
    }

    fn expect_all_datagrams(receiver: &UdpSocket) {
        for _ in 0..CLIENTS {
            let client = UdpSocket::bind(FREE_PORT).unwrap();
            client.send_to(b"query", receiver.local_addr().unwrap()).unwrap();

            receiver.recv(&mut [0; 8]).expect("the datagram arrives at this socket");
        }
    }

    #[test]
    fn successor_gets_all_datagrams_before_and_after_the_old_socket_closes() {
        // As in release 0.5, the old socket states no preference.
        let old = bind(Type::DGRAM, FREE_PORT.into()).unwrap();
        let successor = UdpSocket::from(blocking(bind_udp(address_of(&old)).unwrap()));

        expect_all_datagrams(&successor);

        drop(old);
        expect_all_datagrams(&successor);
    }

    #[test]
    fn successor_gets_all_connections() {
        let old = listen_tcp(FREE_PORT.into()).unwrap();
        let successor = blocking(listen_tcp(address_of(&old)).unwrap());

        for _ in 0..CLIENTS {
            let _client = TcpStream::connect(address_of(&old)).unwrap();

            successor.accept().expect("the connection arrives at this socket");
        }
    }
}
