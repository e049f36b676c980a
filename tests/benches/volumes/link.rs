//! A relay on loopback that delays and paces its connections as a link between two sites would.

use std::{
    io::{self, Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::mpsc::sync_channel,
    thread::{sleep, spawn},
    time::Duration,
};

use crate::common::now;

/// Half of a round trip.
const DELAY: Duration = Duration::from_millis(10);
const BYTES_PER_SECOND: u32 = 50_000_000;

/// Together, the parts on their way can fill the largest buffer of a TCP connection.
const PART_BYTES: usize = 64 << 10;
const PARTS_MAX: usize = 256;

/// Returns an address whose connections lead to `target`, until the process ends.
pub(crate) fn start(target: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("it is bound");

    spawn(move || {
        for client in listener.incoming().flatten() {
            // The target may not listen yet.
            let Ok(server) = TcpStream::connect(target) else { continue };
            relay(&client, &server).and_then(|()| relay(&server, &client)).expect("open sockets");
        }
    });
    address
}

/// Copies one direction in the background.
fn relay(from: &TcpStream, to: &TcpStream) -> io::Result<()> {
    let mut from = from.try_clone()?;
    let mut to = to.try_clone()?;
    to.set_nodelay(true)?;
    let (sender, parts) = sync_channel(PARTS_MAX);

    spawn(move || {
        let mut buffer = vec![0; PART_BYTES];
        let mut link_is_free_at = now();
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            link_is_free_at =
                link_is_free_at.max(now()) + Duration::from_secs(length as u64) / BYTES_PER_SECOND;
            if sender.send((link_is_free_at + DELAY, buffer[..length].to_vec())).is_err() {
                break;
            }
        }
    });
    spawn(move || {
        for (arrival, part) in parts {
            sleep(arrival.saturating_duration_since(now()));
            if to.write_all(&part).is_err() {
                break;
            }
        }
        to.shutdown(Shutdown::Write).ok();
    });
    Ok(())
}

/// Sends bytes over such a link on one plain TCP connection, and returns when all have arrived.
pub(crate) fn send_plain(bytes: u64) {
    let receiver = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = start(receiver.local_addr().expect("it is bound"));

    spawn(move || io::copy(&mut io::repeat(0).take(bytes), &mut TcpStream::connect(address)?));
    let (mut stream, _) = receiver.accept().expect("a connection");
    io::copy(&mut stream, &mut io::sink()).expect("all bytes");
}
