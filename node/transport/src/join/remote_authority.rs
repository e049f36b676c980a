//! Certificate requests to the CA over the network.

use std::{error::Error as _, net::Ipv4Addr, sync::Arc, time::Duration};

use actors_runtime::environment::Clock;
use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use node_os::error_chain::error_chain;
use prost_types::Timestamp;
use protocol::wire::{
    IssueNodeCertificateRequest, NodeCertificateStatusRequest, issuance_status::State,
    node_ca_client::NodeCaClient,
};
use rustls::ClientConfig;
use tokio::time::{sleep, timeout};
use tonic::{Status, transport::Channel};

use super::{Error, clock_skew::ClockSkew};
use crate::{
    identity::Issuer,
    remote::{ExpectedPeer, ManagerConnection, dial},
};

/// How long a manager may take to accept a request. SwarmKit's managers wait up to 20 seconds for a
/// leader, and create another node for each request that is repeated meanwhile.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(25);

/// How long a manager may take to report the status of a request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the whole request may take, and the interval between status calls.
const ISSUANCE_TIMEOUT: Duration = Duration::from_secs(60);
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);

/// The delay before a closed connection is replaced. It is far shorter than the second after which
/// a leader closes the connections of a demoted manager, which leaves time for a call.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);

/// A certificate request and its progress.
pub(super) struct CertificateRequest {
    /// The signing request, in PEM.
    pub(super) csr: String,
    /// The join token; empty for a renewal.
    pub(super) token: String,
    /// Initial availability of a new node.
    pub(super) availability: i32,
    /// The address that a new node will use for overlay networks.
    pub(super) data_path: Option<Ipv4Addr>,
    /// The local time, with which the clock skew is determined.
    pub(super) now: Timestamp,
    /// The node of the certificate, once a manager has accepted the request. The request is then
    /// not sent again, since SwarmKit's managers would create another node for it.
    pub(super) node_id: Option<String>,
}

/// Requests a certificate and waits until it is issued. After a failure the same `wanted` can be
/// used again, with any manager.
///
/// `connect` opens a connection to the manager at `address`, and another one if that ends during
/// the wait. A demoted manager depends on this: until it has its worker certificate, the leader
/// keeps closing its connections.
pub(super) async fn request_certificate<F: Future<Output = Result<ManagerConnection, Error>>>(
    address: &str,
    connect: impl Fn() -> F,
    wanted: &mut CertificateRequest,
) -> Result<Bytes, Error> {
    let mut delay = None;
    // Its future is large, because it includes a TLS handshake.
    let waiting = Box::pin(wait_for_certificate(address, connect, wanted, &mut delay));
    timeout(ISSUANCE_TIMEOUT, waiting).await.unwrap_or_else(|_| {
        let late = Error::Timeout { address: address.to_owned() };
        Err(delay.map_or(late, |reason| Error::Delayed { reason }))
    })
}

/// `delay` gets the reason why the leader cannot sign.
async fn wait_for_certificate<F: Future<Output = Result<ManagerConnection, Error>>>(
    address: &str,
    connect: impl Fn() -> F,
    wanted: &mut CertificateRequest,
    delay: &mut Option<String>,
) -> Result<Bytes, Error> {
    let mut authority = NodeCaClient::new(connect().await?.channel);
    let node_id = match wanted.node_id.clone() {
        Some(node_id) => node_id,
        None => accepted(address, &mut authority, wanted).await?,
    };
    wanted.node_id = Some(node_id.clone());
    loop {
        let request = NodeCertificateStatusRequest { node_id: node_id.clone() };
        let answer = timeout(RESPONSE_TIMEOUT, authority.node_certificate_status(request)).await;
        match answer {
            Ok(Ok(answer)) => {
                let skew = ClockSkew::of(answer.metadata(), &wanted.now);
                let answer = answer.into_inner();
                let status = answer.status.unwrap_or_default();
                let issued = answer.certificate.filter(|issued| issued.csr == wanted.csr);
                match (status.state(), issued) {
                    (State::Issued | State::Rotate, Some(issued)) => return Ok(issued.certificate),
                    (State::Failed, Some(_)) => {
                        let (address, answer) = (address.to_owned(), status.err);
                        let refused = Error::Refused { address, answer, code: None };
                        return Err(refused.with(skew));
                    }
                    (State::Renew | State::Pending, Some(_)) if !status.err.is_empty() => {
                        if delay.replace(status.err.clone()).is_none() {
                            tracing::warn!(
                                reason = status.err,
                                "cluster cannot sign certificates, waiting"
                            );
                        }
                    }
                    // The request is pending, or the status is that of another request of this node.
                    (State::Issued | State::Rotate | State::Failed, None)
                    | (State::Unknown | State::Renew | State::Pending, _) => {}
                }
            }
            Ok(Err(status)) if is_connection_error(&status) => {
                sleep(RECONNECT_DELAY).await;
                authority = NodeCaClient::new(connect().await?.channel);
                continue;
            }
            Ok(Err(status)) => {
                let error = refused(address, &status, wanted);
                if !error.is_retryable() {
                    return Err(error);
                }
            }
            Err(_) => {}
        }
        sleep(REQUEST_INTERVAL).await;
    }
}

/// Whether a status comes from this end of the connection. The code does not tell: a closed
/// connection is `Unavailable`, and so is a manager without a leader.
fn is_connection_error(status: &Status) -> bool {
    status.source().is_some()
}

/// Sends the request. Returns the ID of the node that the certificate is for.
async fn accepted(
    address: &str,
    authority: &mut NodeCaClient<Channel>,
    wanted: &CertificateRequest,
) -> Result<String, Error> {
    let request = IssueNodeCertificateRequest {
        csr: wanted.csr.clone().into(),
        token: wanted.token.clone(),
        availability: wanted.availability,
        data_path_addr: wanted.data_path.map(|address| address.to_string()).unwrap_or_default(),
        ..Default::default()
    };
    let asked = timeout(ACCEPT_TIMEOUT, authority.issue_node_certificate(request)).await;
    let late = |_| Error::Timeout { address: address.to_owned() };
    let asked = asked.map_err(late)?.map_err(|status| refused(address, &status, wanted))?;
    if let Some(skew) = ClockSkew::of(asked.metadata(), &wanted.now) {
        tracing::warn!(%skew, "clock skew detected");
    }
    Ok(asked.into_inner().node_id)
}

fn refused(address: &str, status: &Status, wanted: &CertificateRequest) -> Error {
    Error::refused(address, status).with(ClockSkew::of(status.metadata(), &wanted.now))
}

/// Returns the addresses of known managers, best first.
pub type ManagerAddressesFn = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

/// Renews certificates through other managers.
#[derive(Clone)]
pub struct RemoteAuthority {
    managers: ManagerAddressesFn,
    tls: Arc<ClientConfig>,
    clock: Arc<dyn Clock>,
}

impl RemoteAuthority {
    /// Sends requests to `managers`, with the certificate of this node in `tls`.
    pub fn new(
        managers: ManagerAddressesFn,
        tls: Arc<ClientConfig>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self { managers, tls, clock }
    }

    /// Returns the addresses of the managers that are known now, best first.
    pub fn managers(&self) -> Vec<String> {
        (self.managers)()
    }

    async fn connect(&self, address: &str) -> Result<ManagerConnection, Error> {
        Ok(dial(address, ExpectedPeer::Authority, self.tls.clone()).await?)
    }

    async fn ask(&self, csr: String) -> Result<Bytes, Error> {
        let now = self.clock.now();
        let mut wanted = CertificateRequest {
            csr,
            token: String::new(),
            availability: 0,
            data_path: None,
            now,
            node_id: None,
        };
        let mut last = Error::NoManager;
        for address in (self.managers)() {
            let asked = request_certificate(&address, || self.connect(&address), &mut wanted).await;
            match asked {
                Ok(certificate) => return Ok(certificate),
                // The next manager may succeed. An error that a manager returned is kept if others
                // cannot be reached, because it says more.
                Err(Error::Dial(_)) if matches!(last, Error::Refused { .. }) => {}
                Err(error) => last = error,
            }
        }
        Err(last)
    }
}

impl Issuer for RemoteAuthority {
    fn issue(&self, csr: String) -> BoxFuture<'static, Result<Bytes, String>> {
        let authority = self.clone();
        async move { authority.ask(csr).await.map_err(|error| error_chain(&error)) }.boxed()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use http::Uri;
    use protocol::wire::{
        Certificate, IssuanceStatus, IssueNodeCertificateResponse, NodeCertificateStatusResponse,
        node_ca_server::{NodeCa, NodeCaServer},
    };
    use tokio::net::{TcpListener, TcpStream};
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::{Code, Request, Response, transport::Server};

    use super::*;
    use crate::remote::start_http2;
    use node_os::clock::SystemClock;

    const CSR: &str = "csr";

    /// How many status calls fail before [`Managers`] have their quorum again.
    const FAILED_CALLS: usize = 2;

    /// SwarmKit's managers while they lose their quorum. They create a node for each accepted request.
    #[derive(Clone, Default)]
    struct Managers {
        nodes: Arc<AtomicUsize>,
        asked: Arc<AtomicUsize>,
    }

    #[tonic::async_trait]
    impl NodeCa for Managers {
        async fn issue_node_certificate(
            &self,
            _: Request<IssueNodeCertificateRequest>,
        ) -> Result<Response<IssueNodeCertificateResponse>, Status> {
            let node_id = format!("node{}", self.nodes.fetch_add(1, Relaxed));
            Ok(Response::new(IssueNodeCertificateResponse { node_id, ..Default::default() }))
        }

        async fn node_certificate_status(
            &self,
            request: Request<NodeCertificateStatusRequest>,
        ) -> Result<Response<NodeCertificateStatusResponse>, Status> {
            assert_eq!(request.into_inner().node_id, "node0");
            match self.asked.fetch_add(1, Relaxed) {
                0 => Err(Status::new(Code::Unknown, "The swarm does not have a leader.")),
                1 => Err(Status::new(Code::Internal, "anything else")),
                _ => {
                    let status =
                        IssuanceStatus { state: State::Issued.into(), ..Default::default() };
                    let certificate = Certificate {
                        csr: CSR.into(),
                        certificate: "it".into(),
                        ..Default::default()
                    };
                    let (status, certificate) = (Some(status), Some(certificate));
                    Ok(Response::new(NodeCertificateStatusResponse { status, certificate }))
                }
            }
        }
    }

    /// Serves `managers` while `test` runs, which gets their address.
    async fn while_serving(managers: &Managers, test: impl AsyncFnOnce(&str)) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        let serving = Server::builder()
            .add_service(NodeCaServer::new(managers.clone()))
            .serve_with_incoming(TcpListenerStream::new(listener));

        tokio::select! {
            biased;
            () = test(&address) => {}
            _ = serving => panic!("it serves"),
        }
    }

    async fn open_connection(address: &str) -> Result<ManagerConnection, Error> {
        let stream = TcpStream::connect(address).await.expect("it listens");
        Ok(start_http2(address, Uri::from_static("http://manager"), stream).await?)
    }

    /// Returns a connection that the other end has closed.
    async fn closed_connection(address: &str) -> Result<ManagerConnection, Error> {
        let (stream, other_end) = tokio::io::duplex(1 << 16);
        let mut connection =
            start_http2(address, Uri::from_static("http://manager"), stream).await?;

        drop(other_end);
        (&mut connection.ended).await.ok();
        Ok(connection)
    }

    fn renewal() -> CertificateRequest {
        CertificateRequest {
            csr: CSR.to_owned(),
            token: String::new(),
            availability: 0,
            data_path: None,
            now: SystemClock.now(),
            node_id: None,
        }
    }

    #[tokio::test]
    async fn accepted_request_is_not_repeated() {
        let managers = Managers::default();
        let mut wanted = renewal();

        let test = async |address: &str| {
            let first =
                request_certificate(address, || open_connection(address), &mut wanted).await;
            let error = first.expect_err("refused");
            assert!(error.to_string().contains("anything else"), "{error}");

            let second =
                request_certificate(address, || open_connection(address), &mut wanted).await;
            assert_eq!(second.expect("issued"), "it");
        };
        while_serving(&managers, test).await;

        assert_eq!(managers.nodes.load(Relaxed), 1, "nodes were made of one request");
    }

    #[tokio::test]
    async fn accepted_request_continues_on_a_new_connection_after_its_own_is_closed() {
        let managers = Managers::default();
        managers.asked.store(FAILED_CALLS, Relaxed);
        let mut wanted = CertificateRequest { node_id: Some("node0".to_owned()), ..renewal() };
        let connections = AtomicUsize::new(0);

        let test = async |address: &str| {
            let connect = || match connections.fetch_add(1, Relaxed) {
                0 => closed_connection(address).boxed_local(),
                _ => open_connection(address).boxed_local(),
            };
            let certificate = request_certificate(address, connect, &mut wanted).await;
            assert_eq!(certificate.expect("issued"), "it");
        };
        while_serving(&managers, test).await;

        assert_eq!(connections.load(Relaxed), 2);
    }
}
