//! The connection to a manager: HTTP/2 inside TLS, apart from transfers on the control socket.
//!
//! Access to the control socket is full access to the cluster, so the client verifies nothing there and accepts
//! any manager certificate.

pub mod ssh;

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use hyper_util::rt::TokioIo;
use protocol::{
    swarm::{
        advisor_client::AdvisorClient, diagnostics_client::DiagnosticsClient,
        doubt_client::DoubtClient, networks_client::NetworksClient, stacks_client::StacksClient,
        summaries_client::SummariesClient, updates_client::UpdatesClient,
        usage_client::UsageClient,
    },
    wire::{
        SelectBy, Version, WatchMessage, WatchRequest, ca_client::CaClient,
        control_client::ControlClient, logs_client::LogsClient, select_by::By,
        watch_client::WatchClient, watch_request::WatchEntry,
    },
};
use rustls::{
    ClientConfig, DigitallySignedStruct, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::CryptoProvider,
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, BufReader},
    net::UnixStream,
    time::timeout,
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tonic::{
    Status, Streaming,
    transport::{Channel, Endpoint},
};

use self::ssh::SshContext;
use crate::{
    context::OperatorContext,
    error::{self, Error},
};

/// The timeout of the TLS handshake. The manager is on the same machine.
const HANDSHAKE_MAX: Duration = Duration::from_secs(5);

/// How often a manager on another machine is pinged, and how long it may take to answer. On a slow link, a ping waits
/// behind the data of an upload.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum size of a response: a list of all objects is one message.
pub const ANSWER_BYTES_MAX: usize = i32::MAX as usize;

/// The sum of all actions that a watch can select: create (1), update (2) and remove (4).
const ALL_ACTIONS: i32 = 7;

/// The object identifier of a common name in a certificate, with its type and length.
const COMMON_NAME: [u8; 5] = [0x06, 0x03, 0x55, 0x04, 0x03];

/// Clients for the gRPC services of one manager. Clones share the connection.
#[derive(Clone)]
pub struct Client {
    pub control: ControlClient<Channel>,
    pub advisor: AdvisorClient<Channel>,
    pub authority: CaClient<Channel>,
    pub diagnostics: DiagnosticsClient<Channel>,
    pub doubt: DoubtClient<Channel>,
    pub logs: LogsClient<Channel>,
    pub networks: NetworksClient<Channel>,
    pub stacks: StacksClient<Channel>,
    pub summaries: SummariesClient<Channel>,
    pub updates: UpdatesClient<Channel>,
    pub usage: UsageClient<Channel>,
    watch: WatchClient<Channel>,
    pub channel: Channel,
    /// The ID of the manager; empty if its certificate does not name it.
    pub node_id: String,
    /// Whether names are shown instead of IDs.
    pub resolve: bool,
    pub(crate) target: Target,
}

/// What a client connects to.
#[derive(Clone)]
pub(crate) enum Target {
    Socket(PathBuf),
    /// The file is not read again: it may be a pipe.
    Context(PathBuf, Box<OperatorContext>),
    /// The control socket of the first of these servers that is a manager.
    Ssh(SshContext),
}

impl Client {
    /// Connects and completes the TLS handshake, so that a wrong socket is reported before any other error.
    /// With `resolve`, names are shown instead of IDs.
    pub async fn open(path: &Path, resolve: bool) -> Result<Self, Error> {
        let stream = UnixStream::connect(path).await.map_err(|error| unreachable(path, &error))?;
        let stream = timeout(HANDSHAKE_MAX, async { secure(stream, unverified()?).await })
            .await
            .map_err(|_| silent(path))?
            .map_err(|error| not_a_manager(path, &error))?;
        let target = Target::Socket(path.to_owned());
        Self::over(stream, target, resolve).await.map_err(|error| not_a_manager(path, &error))
    }

    pub(crate) async fn over(
        stream: TlsStream<impl AsyncRead + AsyncWrite + Send + Unpin + 'static>,
        target: Target,
        resolve: bool,
    ) -> Result<Self, tonic::transport::Error> {
        let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let node_id = certificates.first().and_then(|one| common_name(one)).unwrap_or_default();
        let channel = channel(stream, &target).await?;
        Ok(Self {
            control: ControlClient::new(channel.clone())
                .max_decoding_message_size(ANSWER_BYTES_MAX),
            advisor: AdvisorClient::new(channel.clone())
                .max_decoding_message_size(ANSWER_BYTES_MAX),
            authority: CaClient::new(channel.clone()),
            diagnostics: DiagnosticsClient::new(channel.clone()),
            doubt: DoubtClient::new(channel.clone()),
            logs: LogsClient::new(channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX),
            networks: NetworksClient::new(channel.clone()),
            updates: UpdatesClient::new(channel.clone())
                .max_decoding_message_size(ANSWER_BYTES_MAX),
            stacks: StacksClient::new(channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX),
            summaries: SummariesClient::new(channel.clone())
                .max_decoding_message_size(ANSWER_BYTES_MAX),
            usage: UsageClient::new(channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX),
            watch: WatchClient::new(channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX),
            channel,
            node_id,
            resolve,
            target,
        })
    }

    /// Whether this client uses the control socket, and so runs on the machine of its manager.
    pub fn is_local(&self) -> bool {
        matches!(self.target, Target::Socket(_))
    }

    /// Returns a channel for a call that carries much data. On the control socket, this is a new connection without TLS.
    /// Encryption protects nothing there, and takes much of a transfer's time. SwarmKit needs TLS, but has no such calls.
    pub async fn transfer_channel(&self) -> Result<Channel, Error> {
        let Target::Socket(path) = &self.target else { return Ok(self.channel.clone()) };

        let stream = UnixStream::connect(path).await.map_err(|error| unreachable(path, &error))?;
        channel(stream, &self.target).await.map_err(|error| not_a_manager(path, &error))
    }

    /// Replaces the connection, for instance after a restart of the daemon.
    pub async fn reopen(&mut self) -> Result<(), Error> {
        *self = match self.target.clone() {
            Target::Socket(path) => Self::open(&path, self.resolve).await?,
            Target::Ssh(context) => Box::pin(Self::open_ssh(&context, self.resolve)).await?,
            Target::Context(path, context) => {
                Self::open_remote(&path, *context, self.resolve).await?
            }
        };
        Ok(())
    }

    /// Streams the changes of objects: all of a kind, or those that meet a condition. Begins now, or
    /// after the version `resume_from`. Then it contains the old objects, if the manager has them.
    /// Also returns the version after which it begins, which SwarmKit does not say.
    pub async fn changes(
        &mut self,
        kinds: impl IntoIterator<Item = (&'static str, Option<By>)>,
        resume_from: Option<u64>,
    ) -> Result<(Streaming<WatchMessage>, Option<u64>), Status> {
        let entry = |(kind, by): (&str, Option<By>)| WatchEntry {
            kind: kind.to_owned(),
            action: ALL_ACTIONS,
            filters: by.map(|by| SelectBy { by: Some(by) }).into_iter().collect(),
        };
        let request = WatchRequest {
            entries: kinds.into_iter().map(entry).collect(),
            resume_from: resume_from.map(|index| Version { index }),
            include_old_object: resume_from.is_some(),
        };
        let mut changes = self.watch.watch(request).await?.into_inner();
        // The first message only confirms that the watch has begun.
        let first = changes.message().await?.unwrap_or_default();
        Ok((changes, first.version.map(|version| version.index)))
    }
}

/// Returns the common name of the subject, which follows that of the issuer. For the certificate of
/// a node, it is the ID.
pub(crate) fn common_name(certificate: &[u8]) -> Option<String> {
    subject_attribute(certificate, &COMMON_NAME)
}

/// Returns the organization of the subject. For the certificate of a node, it is the ID of the cluster.
pub(crate) fn organization(certificate: &[u8]) -> Option<String> {
    /// The object identifier 2.5.4.10, with its type and length.
    const ORGANIZATION: &[u8] = &[0x06, 0x03, 0x55, 0x04, 0x0a];

    subject_attribute(certificate, ORGANIZATION)
}

fn subject_attribute(certificate: &[u8], identifier: &[u8]) -> Option<String> {
    let size = identifier.len();
    let found = certificate.windows(size).rposition(|part| part == identifier)?;
    // The type of the text, its length, and the text.
    let (_, rest) = certificate.get(found + size..)?.split_first()?;
    let (length, rest) = rest.split_first()?;
    String::from_utf8(rest.get(..usize::from(*length))?.to_vec()).ok()
}

pub(crate) fn unverified() -> io::Result<ClientConfig> {
    let provider = crate::crypto::provider();
    Ok(ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Unverified(provider)))
        .with_no_client_auth())
}

pub(crate) async fn secure<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    mut config: ClientConfig,
) -> io::Result<TlsStream<BufReader<S>>> {
    // Any command may push an image or import a volume, and no heartbeat shares its connection.
    config.alpn_protocols = vec![protocol::bulk::PROTOCOL.to_vec(), b"h2".to_vec()];
    let name = ServerName::try_from("swarm-manager").map_err(io::Error::other)?;
    let stream = BufReader::with_capacity(protocol::bulk::READ_BUFFER_BYTES, stream);
    TlsConnector::from(Arc::new(config)).connect(name, stream).await
}

/// Wraps a connection that is already open; the channel never opens another.
async fn channel(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    target: &Target,
) -> Result<Channel, tonic::transport::Error> {
    let mut stream = Some(TokioIo::new(stream));
    let connector = tower::service_fn(move |_| {
        let stream = stream.take();
        async move { stream.ok_or_else(|| io::Error::other("the manager closed the connection")) }
    });

    // The user agent tells the leader that a setting which this client omits is to be removed.
    let endpoint = Endpoint::from_static("http://swarm-manager")
        .user_agent(protocol::release::USER_AGENT)?
        .max_frame_size(protocol::bulk::FRAME_BYTES_MAX);
    let endpoint = match target {
        Target::Socket(_) => endpoint,
        Target::Context(..) | Target::Ssh(_) => endpoint
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT),
    };
    endpoint.connect_with_connector(connector).await
}

/// The error for a socket that accepts no connection, with the remedy.
fn unreachable(path: &Path, error: &io::Error) -> Error {
    let remedy = match error.kind() == io::ErrorKind::PermissionDenied {
        true => "run swarmctl as the user of swarmd, for example with sudo",
        false => {
            "start swarmd as a manager on this machine, or name its socket with --socket or SWARM_SOCKET"
        }
    };
    let (path, reason) = (path.display(), error::reason(error));
    Error::Connection(format!("cannot connect to swarmd at {path}: {reason}; {remedy}"))
}

fn silent(path: &Path) -> Error {
    let seconds = HANDSHAKE_MAX.as_secs();
    Error::Connection(format!("no answer from {} within {seconds} s", path.display()))
}

fn not_a_manager(path: &Path, error: &dyn std::error::Error) -> Error {
    Error::Connection(format!("{} is not a manager API socket: {error}", path.display()))
}

/// Accepts every certificate. Handshake signatures are still verified, so the peer must hold the
/// certificate's key.
#[derive(Debug)]
struct Unverified(Arc<CryptoProvider>);

impl ServerCertVerifier for Unverified {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, certificate, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, certificate, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denied_socket_gets_its_own_remedy() {
        assert_eq!(
            unreachable(Path::new("/s"), &io::ErrorKind::PermissionDenied.into()).to_string(),
            "cannot connect to swarmd at /s: permission denied; run swarmctl as the user of swarmd, \
             for example with sudo"
        );
    }

    #[test]
    fn last_common_name_of_a_certificate_is_the_node() {
        let name = |text: &str| {
            let head = [0x0c, u8::try_from(text.len()).unwrap()];
            [&COMMON_NAME[..], &head, text.as_bytes()].concat()
        };
        let certificate = [&[0x30][..], &name("swarm-ca"), &[0x31], &name("n1"), &[3]].concat();
        assert_eq!(common_name(&certificate).as_deref(), Some("n1"));
        assert_eq!(common_name(&name("swarm-ca")[..9]), None, "it is cut off");
        assert_eq!(common_name(b"no certificate"), None);
    }
}
