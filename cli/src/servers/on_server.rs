//! The hidden commands that another `swarmctl` runs on a server over SSH: the way to the control socket, and both ends of
//! the test of ports.

use std::{
    collections::BTreeMap,
    fmt, fs,
    io::{self, Read},
    net::{Ipv4Addr, Shutdown, SocketAddr},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process,
    str::FromStr,
    thread,
    time::Duration,
};

use clap::Subcommand;
use futures_util::future::{join_all, try_join_all};
use swarm_client::{Error, error::reason, ssh::cluster_id_in};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, UdpSocket},
    task::spawn_blocking,
    time::timeout,
};

use crate::{output::json, text};

/// What `listen` prints once it has all its ports.
pub(super) const LISTENING: &str = "listening";

/// How long each attempt of a call waits for its answer, and how many attempts a datagram gets.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const ATTEMPTS: u32 = 4;

const NAME_BYTES_MAX: usize = 64;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Connect standard input and output to a control socket
    Dial {
        /// Path of the socket
        path: PathBuf,
        /// ID of the cluster in which the node must be; empty for any
        #[arg(long)]
        cluster: String,
        /// Certificate of the node
        #[arg(long)]
        certificate: PathBuf,
    },
    /// Answer with a name at some ports, until standard input ends
    Listen {
        /// Name that identifies this server in one test
        name: String,
        /// Ports, such as udp/192.0.2.1:4789
        ports: Vec<Port>,
    },
    /// Print what answers at some ports, as JSON
    Call {
        /// Ports, such as tcp/192.0.2.1:4242
        ports: Vec<Port>,
    },
}

/// A port at an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Port {
    Tcp(SocketAddr),
    Udp(SocketAddr),
}

impl FromStr for Port {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (transport, address) = text.split_once('/').unwrap_or_default();

        match (transport, address.parse()) {
            ("tcp", Ok(address)) => Ok(Self::Tcp(address)),
            ("udp", Ok(address)) => Ok(Self::Udp(address)),
            _ => Err("use tcp/ADDRESS:PORT or udp/ADDRESS:PORT"),
        }
    }
}

impl fmt::Display for Port {
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => write!(output, "tcp/{address}"),
            Self::Udp(address) => write!(output, "udp/{address}"),
        }
    }
}

pub(crate) async fn run(command: Command) -> Result<(), Error> {
    match command {
        Command::Dial { path, cluster, certificate } => {
            check_cluster(&cluster, &certificate)?;
            dial(&path)
        }
        Command::Listen { name, ports } => listen(&name, &ports).await,
        Command::Call { ports } => {
            let answers = join_all(ports.iter().map(|port| call(*port))).await;

            let mut by_port = BTreeMap::new();
            for (port, answer) in ports.iter().zip(answers) {
                by_port.extend(answer.map(|name| (port.to_string(), name)));
            }
            json::print(&by_port)
        }
    }
}

fn check_cluster(expected_id: &str, certificate: &Path) -> Result<(), Error> {
    let own_id = fs::read_to_string(certificate).ok().and_then(|text| cluster_id_in(&text));

    if expected_id.is_empty() || own_id.as_deref() == Some(expected_id) {
        return Ok(());
    }
    Err(Error::Failed("it is no longer in the cluster of this context".to_owned()))
}

/// Copies bytes in both directions, until the daemon closes the connection.
fn dial(path: &Path) -> Result<(), Error> {
    let mut socket = UnixStream::connect(path).map_err(|error| {
        let cause = reason(&error);
        Error::Failed(format!("cannot connect to {}: {cause}; start swarmd there", path.display()))
    })?;

    let mut to_daemon = socket.try_clone()?;
    thread::spawn(move || {
        io::copy(&mut io::stdin(), &mut to_daemon).ok();
        to_daemon.shutdown(Shutdown::Both).ok();
    });

    let mut buffer = vec![0; 64 << 10];
    loop {
        let count = socket.read(&mut buffer)?;
        if count == 0 || !text::raw::to_stdout(&buffer[..count])? {
            return Ok(());
        }
    }
}

/// A port that is bound.
enum Listener {
    Tcp(TcpListener),
    Udp(UdpSocket),
}

async fn listen(name: &str, ports: &[Port]) -> Result<(), Error> {
    let mut listeners = Vec::new();
    for port in ports {
        let bound = match port {
            Port::Tcp(address) => TcpListener::bind(address).await.map(Listener::Tcp),
            Port::Udp(address) => UdpSocket::bind(address).await.map(Listener::Udp),
        };
        let failed = |error| Error::Failed(format!("cannot listen on {port}: {}", reason(&error)));
        listeners.push(bound.map_err(failed)?);
    }
    text::print_line(LISTENING)?;

    let end_of_input = spawn_blocking(|| io::copy(&mut io::stdin(), &mut io::sink()));
    let answers = try_join_all(listeners.iter().map(|listener| answer(listener, name)));
    tokio::select! {
        biased;
        _ = end_of_input => Ok(()),
        // A return would wait for the thread that reads standard input.
        _ = answers => process::exit(1),
    }
}

async fn answer(listener: &Listener, name: &str) -> io::Result<()> {
    loop {
        match listener {
            Listener::Tcp(socket) => {
                let (mut caller, _) = socket.accept().await?;
                caller.write_all(name.as_bytes()).await.ok();
            }
            Listener::Udp(socket) => {
                let (_, caller) = socket.recv_from(&mut [0; NAME_BYTES_MAX]).await?;
                socket.send_to(name.as_bytes(), caller).await.ok();
            }
        }
    }
}

/// Returns the name that answers at a port. A manager accepts a connection and says nothing, which gives an empty name.
async fn call(port: Port) -> Option<String> {
    let mut buffer = [0; NAME_BYTES_MAX];

    let count = match port {
        Port::Tcp(address) => {
            let connected = timeout(ANSWER_TIMEOUT * ATTEMPTS, TcpStream::connect(address)).await;
            let mut stream = connected.ok()?.ok()?;
            let read = timeout(ANSWER_TIMEOUT * 2, stream.read(&mut buffer)).await;
            read.ok().and_then(Result::ok).unwrap_or(0)
        }
        Port::Udp(address) => exchange_datagrams(address, &mut buffer).await?,
    };
    Some(String::from_utf8_lossy(&buffer[..count]).into_owned())
}

async fn exchange_datagrams(address: SocketAddr, buffer: &mut [u8]) -> Option<usize> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await.ok()?;
    socket.connect(address).await.ok()?;

    for _ in 0..ATTEMPTS {
        // The question is as long as any answer, so that a forged sender gains nothing.
        socket.send(&[0; NAME_BYTES_MAX]).await.ok()?;
        if let Ok(received) = timeout(ANSWER_TIMEOUT, socket.recv(buffer)).await {
            return received.ok();
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_is_read_as_it_is_written() {
        for text in ["tcp/192.0.2.1:4242", "udp/192.0.2.1:4789"] {
            assert_eq!(text.parse::<Port>().unwrap().to_string(), text);
        }
        for text in ["", "tcp", "sctp/192.0.2.1:1", "udp/host:1"] {
            assert!(text.parse::<Port>().is_err(), "{text}");
        }
    }
}
