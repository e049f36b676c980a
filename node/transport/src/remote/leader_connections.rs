//! Cached connections to the leader, for the calls that this manager forwards.

use std::sync::Arc;

use futures_util::{FutureExt, future::BoxFuture};
use rustls::ClientConfig;
use tokio::sync::{Mutex, oneshot::error::TryRecvError};
use tonic::transport::Channel;

use super::{
    dial::{Error, ExpectedPeer, ManagerConnection, dial, dial_bulk},
    presented_certificate::PresentedCertificate,
};

/// Opens a connection to an address.
pub type Dial =
    Arc<dyn Fn(String) -> BoxFuture<'static, Result<ManagerConnection, Error>> + Send + Sync>;

/// The use of a connection. Long streams must not delay short calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionKind {
    /// Streaming calls.
    Streams,
    /// Unary calls, such as heartbeats.
    Unary,
    /// Volumes and images.
    Bulk,
}

/// One connection to the leader for each [`ConnectionKind`]. Clones share them.
#[derive(Clone)]
pub struct LeaderConnections {
    dial: Dial,
    dial_bulk: Dial,
    bulk: Arc<Mutex<Option<CachedConnection>>>,
    streams: Arc<Mutex<Option<CachedConnection>>>,
    calls: Arc<Mutex<Option<CachedConnection>>>,
}

struct CachedConnection {
    address: String,
    connection: ManagerConnection,
}

impl LeaderConnections {
    /// Opens connections with `dial`.
    pub fn new(dial: Dial) -> Self {
        Self {
            dial_bulk: dial.clone(),
            dial,
            bulk: Arc::default(),
            streams: Arc::default(),
            calls: Arc::default(),
        }
    }

    /// Opens connections with this node's certificate.
    pub fn with_tls(tls: Arc<ClientConfig>) -> Self {
        let bulk_tls = tls.clone();
        let ordinary: Dial = Arc::new(move |address| {
            let tls = tls.clone();
            async move { dial(&address, ExpectedPeer::Manager, tls).await }.boxed()
        });
        let bulk: Dial = Arc::new(move |address| {
            let tls = bulk_tls.clone();
            async move { dial_bulk(&address, tls).await }.boxed()
        });

        Self { dial_bulk: bulk, ..Self::new(ordinary) }
    }

    /// Returns the connection to an address, and the certificate that this node has presented on it.
    ///
    /// Opens a new connection if there is none, if it has ended or leads to another address, or if this node
    /// has a new certificate: the leader checks calls against the certificate of their connection. Calls in
    /// progress continue on the old connection.
    pub async fn get(
        &self,
        address: &str,
        kind: ConnectionKind,
    ) -> Result<(Channel, PresentedCertificate), Error> {
        let (kept, dial) = match kind {
            ConnectionKind::Streams => (&self.streams, &self.dial),
            ConnectionKind::Unary => (&self.calls, &self.dial),
            ConnectionKind::Bulk => (&self.bulk, &self.dial_bulk),
        };
        // Concurrent callers wait for the same new connection.
        let mut kept = kept.lock().await;
        if let Some(CachedConnection { address: known, connection }) = kept.as_mut()
            && known == address
            && !connection.shown.is_outdated()
            && connection.ended.try_recv() == Err(TryRecvError::Empty)
        {
            return Ok((connection.channel.clone(), connection.shown.clone()));
        }
        let connection = dial(address.to_owned()).await?;
        let found = (connection.channel.clone(), connection.shown.clone());
        *kept = Some(CachedConnection { address: address.to_owned(), connection });
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use http::Uri;
    use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
    use tokio::{io::duplex, sync::mpsc};

    use super::*;
    use crate::{identity::Credentials, remote::start_http2};

    fn pair() -> (Vec<CertificateDer<'static>>, PrivatePkcs8KeyDer<'static>) {
        let key = rcgen::KeyPair::generate().expect("a key");
        let params = rcgen::CertificateParams::new(vec!["swarm-manager".to_owned()]);
        let certificate = params.expect("a name").self_signed(&key).expect("a certificate");
        (vec![certificate.der().clone()], key.into())
    }

    #[tokio::test]
    async fn a_new_certificate_is_shown_to_the_leader_on_a_new_connection() {
        let (chain, key) = pair();
        let credentials = Credentials::new(&chain, &key, &chain).expect("credentials");
        let tls = credentials.client_config().expect("a configuration");
        let dialed = Arc::new(AtomicUsize::new(0));
        let (ends, _held) = mpsc::unbounded_channel();
        let counter = dialed.clone();
        let connections = LeaderConnections::new(Arc::new(move |address| {
            let (tls, ends) = (tls.clone(), ends.clone());
            counter.fetch_add(1, Ordering::Relaxed);
            async move {
                let shown = PresentedCertificate::current(&tls);
                let (end, other) = duplex(1 << 16);
                ends.send(other).expect("they are held open");
                let connection =
                    start_http2(&address, Uri::from_static("http://leader:1"), end).await?;
                Ok(ManagerConnection { shown, ..connection })
            }
            .boxed()
        }));
        for _ in 0..2 {
            connections.get("leader:1", ConnectionKind::Unary).await.expect("connected");
        }
        assert_eq!(dialed.load(Ordering::Relaxed), 1, "it is kept");
        let (chain, key) = pair();
        credentials.replace(&chain, &key).expect("replaced");
        for _ in 0..2 {
            connections.get("leader:1", ConnectionKind::Unary).await.expect("connected");
        }
        assert_eq!(dialed.load(Ordering::Relaxed), 2, "once for each certificate");
    }
}
