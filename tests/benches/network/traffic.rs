//! TCP traffic between the network namespaces of two containers.

use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use crate::{common::now, hosts::retry, machines::within};

const PORT: u16 = 5000;

/// How long each measurement lasts.
const DURATION: Duration = Duration::from_secs(1);

/// A client, and a server that it reaches at an address.
pub(crate) struct TrafficPath {
    client: PathBuf,
    listener: TcpListener,
    address: Ipv4Addr,
}

impl TrafficPath {
    pub(crate) fn open(client: PathBuf, server: &Path, address: Ipv4Addr) -> Self {
        let listener = within(server, || TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)));
        Self { client, listener: listener.expect("a free port"), address }
    }

    /// Returns the Gbit/s of a stream, and the round trips of one byte per millisecond.
    pub(crate) fn measure(&self) -> [f64; 2] {
        let block = vec![0; 1 << 17];
        let discard = |server: &mut TcpStream| {
            let mut block = vec![0; 1 << 17];
            while server.read(&mut block)? > 0 {}
            Ok(())
        };
        let blocks = self.rate(discard, |client| client.write_all(&block));
        let echo = |server: &mut TcpStream| loop {
            server.read_exact(&mut [0]).and_then(|()| server.write_all(&[0]))?;
        };
        let trips = self
            .rate(echo, |client| client.write_all(&[0]).and_then(|()| client.read_exact(&mut [0])));
        [blocks * block.len() as f64 * 8e-9, trips / 1e3]
    }

    /// Returns how often a step of the client completes per second.
    fn rate(
        &self,
        serve: impl FnOnce(&mut TcpStream) -> io::Result<()> + Send,
        step: impl Fn(&mut TcpStream) -> io::Result<()>,
    ) -> f64 {
        let mut client =
            retry(|| within(&self.client, || TcpStream::connect((self.address, PORT))).ok());
        let (mut server, _) = self.listener.accept().expect("a connection");
        [&client, &server].iter().for_each(|stream| stream.set_nodelay(true).expect("it is open"));
        thread::scope(move |scope| {
            // It ends with the connection.
            scope.spawn(move || serve(&mut server).ok());
            let (start, mut steps) = (now(), 0.0);
            while start.elapsed() < DURATION {
                step(&mut client).expect("the connection stays");
                steps += 1.0;
            }
            steps / start.elapsed().as_secs_f64()
        })
    }
}
