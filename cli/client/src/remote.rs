//! The connection of an operator: mutual TLS to the first manager that answers. Also checks whether the operator's
//! role may read the values in specs.

use std::{io, path::Path, time::Duration};

use futures_util::{FutureExt, StreamExt, future::select_ok, stream::FuturesUnordered};
use protocol::{swarm::HistoryRequest, wire::ListClustersRequest};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use tokio::{
    net::{TcpStream, lookup_host},
    time::{sleep, timeout},
};
use tonic::Code;

use crate::{
    Client,
    connect::{Target, secure},
    context::{OperatorContext, unusable},
    error::{Error, reason},
};

/// How long a manager may take before the next one is tried as well.
const HEAD_START: Duration = Duration::from_millis(300);

/// How long it may take at all. One that has no leader says so earlier.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// The end of the error of Docker as the leader, which knows no operators.
const DOCKER_LEADER: &str = "unauthorized forwarded role, expecting: [swarm-manager]";

impl Client {
    /// Connects with the credential file of an operator to a manager that has a leader. After a root rotation,
    /// this writes the new root into the file.
    pub async fn open_context(path: &Path, resolve: bool) -> Result<Self, Error> {
        Self::open_remote(path, OperatorContext::read(path)?, resolve).await
    }

    /// Fails if the operator's role is viewer. Managers hide values, such as those of environment variables, in the
    /// specs that they send to viewers, so a comparison with a stored spec would show false changes.
    pub async fn check_reads_values(&mut self) -> Result<(), Error> {
        // Roles apply only to remote operators, not to the control socket.
        if self.is_local() {
            return Ok(());
        }

        // Only roles that see values may read the history of a service, so an empty request for a history tests the
        // role. Errors other than a denial say nothing about the role.
        match self.updates.history(HistoryRequest::default()).await {
            Err(status) if status.code() == Code::PermissionDenied => Err(status.into()),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    pub(crate) async fn open_remote(
        path: &Path,
        mut context: OperatorContext,
        resolve: bool,
    ) -> Result<Self, Error> {
        let tls = tls_config(&context).map_err(|error| unusable(path, error))?;
        let target = Target::Context(path.to_owned(), Box::new(context.clone()));
        let (mut client, root) = first_answer(&context.managers, &tls, &target, resolve).await?;
        if root != context.root && !root.is_empty() {
            context.root = root;
            // A file that cannot be written goes on trusting the old root, which leads to the new one.
            context.replace(path).ok();
            client.target = Target::Context(path.to_owned(), Box::new(context));
        }
        Ok(client)
    }
}

async fn first_answer(
    managers: &[String],
    tls: &ClientConfig,
    target: &Target,
    resolve: bool,
) -> Result<(Client, String), Error> {
    let mut attempts =
        FuturesUnordered::from_iter((0..).zip(managers).map(|(position, address)| async move {
            sleep(HEAD_START * position).await;
            let answer =
                timeout(ANSWER_TIMEOUT, attempt(address, tls.clone(), target.clone(), resolve))
                    .await;
            let late = |_| {
                Err(Error::Connection(format!("no answer within {} s", ANSWER_TIMEOUT.as_secs())))
            };
            (address, answer.unwrap_or_else(late))
        }));
    let (mut reasons, mut denial) = (Vec::new(), None);
    while let Some((address, answer)) = attempts.next().await {
        match answer {
            Ok(found) => return Ok(found),
            // A manager may be behind, so the others are asked, too.
            Err(Error::Status(status)) if status.code() == Code::PermissionDenied => {
                denial = Some(status)
            }
            Err(error) => reasons.push(format!("{address}: {error}")),
        }
    }
    Err(match denial {
        Some(status) if status.message().ends_with(DOCKER_LEADER) => Error::Failed(
            "the leader is a Docker engine, which refuses operators: use the control socket of a manager".to_owned(),
        ),
        Some(status) => Error::Status(status),
        None if reasons.is_empty() => Error::Failed("the context names no managers".to_owned()),
        None => Error::Connection(format!(
            "cannot reach a manager: {}; if the cluster has other managers now, add their \
             addresses to `managers` in the file of the context",
            reasons.join("; ")
        )),
    })
}

/// Connects to one manager, and returns the root that its leader has.
async fn attempt(
    address: &str,
    tls: ClientConfig,
    target: Target,
    resolve: bool,
) -> Result<(Client, String), Error> {
    let failed = |error: io::Error| Error::Connection(reason(&error));
    let stream = connect(address).await.map_err(failed)?;
    stream.set_nodelay(true).map_err(failed)?;
    let stream = secure(stream, tls).await.map_err(|error| {
        Error::Connection(format!(
            "it is not a manager of this cluster, or the context is older than the cluster's last \
             root rotations ({error})"
        ))
    })?;
    let mut client = Client::over(stream, target, resolve)
        .await
        .map_err(|error| failed(io::Error::other(error)))?;
    let clusters = client
        .control
        .list_clusters(ListClustersRequest::default())
        .await
        .map_err(first_call_error)?;
    let root = clusters.into_inner().clusters.into_iter().find_map(|cluster| cluster.root_ca);
    Ok((client, String::from_utf8_lossy(&root.unwrap_or_default().ca_cert).into_owned()))
}

/// Explains why the first call on a new connection has failed. Only an error of the connection has a source.
fn first_call_error(status: tonic::Status) -> Error {
    if std::error::Error::source(&status).is_none() {
        return status.into();
    }

    let text = "it has closed the connection: it does not support operators, or this operator has \
                too many connections";
    Error::Connection(text.to_owned())
}

/// Resolves `HOST:PORT`, and connects to whichever of its IP addresses answers first. The attempts start
/// `HEAD_START` apart and overlap, so that an unreachable IP address does not hold up the others.
async fn connect(address: &str) -> io::Result<TcpStream> {
    let mut attempts = Vec::new();
    for (position, ip) in (0..).zip(lookup_host(address).await?) {
        let delay = sleep(HEAD_START * position);
        attempts.push(Box::pin(delay.then(move |()| TcpStream::connect(ip))));
    }
    if attempts.is_empty() {
        return Err(io::ErrorKind::NotFound.into());
    }

    let (stream, _slower_attempts) = select_ok(attempts).await?;
    Ok(stream)
}

fn tls_config(context: &OperatorContext) -> Result<ClientConfig, Box<dyn std::error::Error>> {
    let mut roots = RootCertStore::empty();
    for root in CertificateDer::pem_slice_iter(context.root.as_bytes()) {
        roots.add(root?)?;
    }
    let certificate = CertificateDer::from_pem_slice(context.certificate.as_bytes())?;
    let key = PrivateKeyDer::from_pem_slice(context.key.as_bytes())
        .map_err(|_| "its key is not valid PEM")?;
    Ok(ClientConfig::builder_with_provider(crate::crypto::provider())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![certificate], key)?)
}
