//! Finds out whether the server of a lost node is still switched on.

use std::{io::ErrorKind, net::IpAddr, time::Duration};

use futures_util::future::join_all;
use node_transport::join::arguments::DEFAULT_PORT;
use tokio::{net::TcpStream, time::timeout};

/// A firewall most likely lets the leader reach one of these.
const PORTS: [u16; 2] = [DEFAULT_PORT, 22];

const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether a machine answers at an address. A refused connection is an answer too, as from a server whose daemon has ended.
pub(super) async fn answers(address: IpAddr) -> bool {
    let attempts = PORTS.map(async |port| {
        match timeout(ANSWER_TIMEOUT, TcpStream::connect((address, port))).await {
            Ok(Ok(_connection)) => true,
            Ok(Err(error)) => error.kind() == ErrorKind::ConnectionRefused,
            Err(_) => false,
        }
    });

    join_all(attempts).await.contains(&true)
}
