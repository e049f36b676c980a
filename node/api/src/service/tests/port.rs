//! The port for other nodes: many calls on one connection, and nodes that lose power.

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use actors_runtime::environment::Clock;
use futures_util::{FutureExt, StreamExt, stream, stream::FuturesUnordered};
use http::Uri;
use node_os::clock::SystemClock;
use node_transport::{
    identity::{Identity, anonymous_config},
    remote::{RemoteListener, start_http2},
};
use protocol::wire::{
    HealthCheckRequest, HealthCheckResponse,
    health_client::HealthClient,
    health_server::{self, HealthServer},
};
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, duplex},
    net::TcpStream,
    time::{Instant, timeout},
};
use tokio_rustls::TlsConnector;
use tonic::{Request, Response, Status};

use super::dispatcher::run_manager;
use crate::service::{KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, for_nodes, serve_joining};

/// The HTTP/2 connection preface and empty settings.
pub(super) const BEGINNING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// Counts calls, and never answers.
struct Mute(Arc<AtomicUsize>);

#[tonic::async_trait]
impl health_server::Health for Mute {
    async fn check(
        &self,
        _: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        self.0.fetch_add(1, Ordering::Relaxed);
        pending().await
    }
}

#[tokio::test]
async fn one_connection_carries_the_streams_of_many_agents() {
    const CALLS: usize = 6_000;
    let received = Arc::new(AtomicUsize::new(0));
    let (own, other) = duplex(1 << 20);
    let incoming = stream::iter([Ok::<_, std::io::Error>(other)]).chain(stream::pending());
    let service = HealthServer::new(Mute(received.clone()));
    let serving = for_nodes().add_service(service).serve_with_incoming(incoming);
    let called = async {
        let uri = Uri::from_static("http://leader:1");
        let connection = start_http2("leader:1", uri, own).await.expect("it speaks HTTP/2");
        let calls: FuturesUnordered<_> = (0..CALLS)
            .map(|_| {
                let mut client = HealthClient::new(connection.channel.clone());
                async move { client.check(HealthCheckRequest::default()).await }
            })
            .collect();
        let mut calls = calls;
        let mut looks = tokio::time::interval(Duration::from_millis(20));
        while received.load(Ordering::Relaxed) < CALLS {
            tokio::select! {
                biased;
                _ = looks.tick() => {}
                answer = calls.next() => panic!("no answer is expected: {answer:?}"),
            }
        }
    };
    tokio::select! {
        biased;
        called = timeout(Duration::from_secs(60), called) => called.expect("all are heard"),
        _ = serving => panic!("it serves"),
    }
}

#[tokio::test]
async fn connection_of_a_node_without_power_is_closed() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let identity = Identity::open(folder.path(), &SystemClock.now()).expect("an identity");
    let tls = identity.credentials().expect("credentials").remote_config();
    let port = RemoteListener::bind(([127, 0, 0, 1], 0).into()).await.expect("a port");
    let address = port.address();
    let tls = tls.expect("a configuration");
    let serving = serve_joining(port, tls, pending().boxed().shared());
    let closed = async {
        let stream = TcpStream::connect(address).await.expect("it listens");
        let config = anonymous_config(None).expect("a configuration");
        let name = ServerName::try_from("swarm-manager").expect("a name");
        let stream = TlsConnector::from(config).connect(name, stream).await;
        let mut stream = stream.expect("it speaks TLS");
        stream.write_all(BEGINNING).await.expect("written");
        stream.read_u8().await.expect("it speaks HTTP/2");
        tokio::time::pause();
        let since = Instant::now();
        let mut rest = Vec::new();
        // The client reads, but sends nothing more.
        stream.read_to_end(&mut rest).await.ok();
        since.elapsed()
    };
    let limit = 2 * (KEEPALIVE_INTERVAL + KEEPALIVE_TIMEOUT);
    tokio::select! {
        biased;
        took = timeout(limit, closed) => {
            let took = took.expect("it is cut off");
            assert!(took >= KEEPALIVE_INTERVAL, "it is given a moment: {took:?}");
        }
        _ = serving => panic!("it serves"),
    }
}

/// Returns the window that a manager gives each call of a client that asks for a bulk connection.
async fn bulk_window(address: &str, tls: Arc<ClientConfig>) -> u32 {
    /// The number of `SETTINGS_INITIAL_WINDOW_SIZE`, and the sizes of a setting and of the head of a frame.
    const WINDOW_SETTING: [u8; 2] = [0, 4];
    const SETTING_BYTES: usize = 6;
    const HEAD_BYTES: usize = 9;

    let mut tls = Arc::unwrap_or_clone(tls);
    tls.alpn_protocols = vec![protocol::bulk::PROTOCOL.to_vec()];
    let name = ServerName::try_from("swarm-manager").expect("a name");
    let socket = TcpStream::connect(address).await.expect("it listens");
    let mut stream = TlsConnector::from(Arc::new(tls)).connect(name, socket).await.expect("TLS");
    stream.write_all(BEGINNING).await.expect("written");

    // The first frame has the settings. Its length ends in the third byte.
    let mut head = [0; HEAD_BYTES];
    stream.read_exact(&mut head).await.expect("a frame");
    let mut settings = vec![0; head[2].into()];
    stream.read_exact(&mut settings).await.expect("its settings");

    let window =
        settings.chunks(SETTING_BYTES).find_map(|setting| setting.strip_prefix(&WINDOW_SETTING));
    u32::from_be_bytes(window.expect("a window").try_into().expect("four bytes"))
}

#[test]
fn only_a_known_client_gets_the_window_for_bulk_data() {
    run_manager(async |manager| {
        let of_node = bulk_window(&manager.address, manager.tls.clone()).await;
        let of_stranger = bulk_window(&manager.address, anonymous_config(None).unwrap()).await;

        assert_eq!(of_node, protocol::bulk::STREAM_WINDOW);
        assert_eq!(of_stranger, crate::service::STREAM_WINDOW);
    });
}
