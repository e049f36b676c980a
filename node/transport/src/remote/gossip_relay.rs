//! Passes the connections with which Docker engines join their gossip on to another engine. The bytes are
//! encrypted with the network keys, and are not read here.

use std::{
    io, mem,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket},
    sync::Arc,
    time::Duration,
};

use actors_runtime::environment::Clock;
use actors_sessions::gossip::Engines;
use actors_state::store::{Store, View};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{sleep, timeout},
};

/// The port of the gossip. Engines have no setting for it.
const PORT: u16 = 7946;

/// More connections are closed at once.
const CONNECTIONS_MAX: usize = 16;

/// How many engines are tried for one connection, and for how long each.
const PARTNERS_MAX: usize = 4;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How long two engines may take to exchange their members. They give up after ten seconds.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(15);

/// How often a port that is in use is tried again, and a node that joins is checked.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How long changes of the store are collected while the cluster has no engines.
const IDLE_INTERVAL: Duration = Duration::from_millis(100);

/// Listens on `host` while the cluster has engines that need it. Never returns.
///
/// An engine connects a few milliseconds after its node is committed as ready. If that fails, it tries
/// again after a minute.
pub async fn relay_gossip(host: IpAddr, store: Store, clock: Arc<dyn Clock>) {
    let (mut engines, mut is_needed, mut has_warned) = (Engines::default(), false, false);
    let (mut listener, mut exchanges) = (None, JoinSet::new());
    loop {
        let view = store.view();
        let current = Engines::of(&view, clock.now());
        if current != engines {
            (is_needed, engines) = (current.need_relay(is_local), current);
        }
        if !is_needed {
            listener = None;
        } else if listener.is_none() {
            let bound = TcpListener::bind((host, PORT)).await;
            if let Err(error) = &bound
                && !has_warned
            {
                tracing::warn!(port = PORT, %error, "cannot listen for gossip of engines, retrying");
            }
            (has_warned, listener) = (bound.is_err(), bound.ok());
        }
        let changed = nodes_changed(&store, view, engines.is_empty());
        match &listener {
            Some(listener) => tokio::select! {
                biased;
                () = changed => {}
                () = accept(listener, &engines, &mut exchanges) => {}
            },
            None if is_needed || engines.is_changing => {
                drop(timeout(RETRY_INTERVAL, changed).await)
            }
            None => changed.await,
        }
    }
}

/// Waits until the nodes are not those of this view.
async fn nodes_changed(store: &Store, mut view: View, is_idle: bool) {
    loop {
        store.watch_cache().changed(view.index()).await;
        if is_idle {
            sleep(IDLE_INTERVAL).await;
        }
        let earlier = mem::replace(&mut view, store.view());
        if !view.shares_nodes_with(&earlier) {
            return;
        }
    }
}

/// Passes on all connections. Never returns.
async fn accept(listener: &TcpListener, engines: &Engines, exchanges: &mut JoinSet<()>) {
    loop {
        let Ok((stream, from)) = listener.accept().await else {
            sleep(RETRY_INTERVAL).await;
            continue;
        };
        while exchanges.try_join_next().is_some() {}
        let partners: Vec<_> =
            engines.partners(from.ip().to_canonical()).take(PARTNERS_MAX).collect();
        if exchanges.len() < CONNECTIONS_MAX && !partners.is_empty() {
            exchanges.spawn(async move {
                let exchanged = timeout(EXCHANGE_TIMEOUT, exchange(stream, partners)).await;
                tracing::debug!(addr = %from, outcome = ?exchanged, "gossip of engine relayed");
            });
        }
    }
}

async fn exchange(mut caller: TcpStream, partners: Vec<IpAddr>) -> io::Result<()> {
    for partner in partners {
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect((partner, PORT))).await;
        if let Ok(Ok(mut partner)) = connected {
            return copy_bidirectional(&mut caller, &mut partner).await.map(drop);
        }
    }
    Err(io::ErrorKind::HostUnreachable.into())
}

/// Whether an address belongs to this machine. Connecting a UDP socket sends nothing.
fn is_local(address: IpAddr) -> bool {
    let any: IpAddr = match address {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let source = UdpSocket::bind((any, 0)).and_then(|socket| {
        socket.connect((address, PORT))?;
        socket.local_addr()
    });
    address.is_loopback() || source.is_ok_and(|source| source.ip() == address)
}
