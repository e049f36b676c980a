//! The open connections of other nodes and of operators. They are closed when their client loses its access.

use std::{io, sync::Arc, time::Duration};

use actors_runtime::environment::Clock;
use actors_security::access::logic::{
    PeerCertificate, may_stay_connected, operator::KnownOperator,
};
use actors_state::{
    raft::LeaderLocation,
    store::{Store, View},
};
use prost_types::Timestamp;
use tokio::time::sleep;

use super::{MemberAddresses, peer::ClientCertificate};
use crate::{
    identity::{CertificateChain, CommittedView},
    incoming::{AbortableStream, ConnectionRegistry},
};

/// How often the certificates of open connections are checked. This is polled, because they expire
/// with time.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The same for operators, whose streams end within a second of their removal.
const OPERATOR_POLL_INTERVAL: Duration = Duration::from_millis(250);
const _: () = assert!(OPERATOR_POLL_INTERVAL.as_millis() <= 500, "the manual promises a second");

/// The connections of one operator to one manager. Each command has one.
const OPERATOR_CONNECTIONS_MAX: usize = 64;

/// How long connections outlast the root of their certificate. Within that time, nodes move their streams to
/// new connections by themselves.
const OLD_ROOT_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// The open connections with a client certificate. Clones share them.
#[derive(Clone, Default)]
pub struct PeerConnections {
    nodes: ConnectionRegistry<Arc<ClientCertificate>>,
    operators: ConnectionRegistry<KnownOperator>,
    /// Without it, no operator is known.
    view: Option<CommittedView>,
}

impl PeerConnections {
    /// For a manager that finds operators in `view`.
    pub fn new(view: CommittedView) -> Self {
        Self { view: Some(view), ..Self::default() }
    }

    pub(super) fn view(&self) -> View {
        self.view.as_ref().map(|view| view()).unwrap_or_default()
    }

    /// Wraps the connection of an operator, unless it has too many.
    pub(super) fn track_operator<S>(
        &self,
        known: KnownOperator,
        stream: S,
    ) -> io::Result<AbortableStream<S, KnownOperator>> {
        let open = self.operators.open();
        if open.values().filter(|it| it.client.id == known.id).count() >= OPERATOR_CONNECTIONS_MAX {
            let name = known.operator.name;
            return Err(io::Error::other(format!(
                "operator {name} has {OPERATOR_CONNECTIONS_MAX} connections, the limit"
            )));
        }
        Ok(self.operators.track(known, stream))
    }

    /// Wraps the connection of a node, so that it can be closed.
    pub(super) fn track<S>(
        &self,
        shown: Arc<ClientCertificate>,
        stream: S,
    ) -> AbortableStream<S, Arc<ClientCertificate>> {
        self.nodes.track(shown, stream)
    }

    /// Closes every connection whose certificate is no longer accepted. Returns the number of closed
    /// connections.
    fn close_unauthorized(&self, is_authorized: impl Fn(PeerCertificate<'_>) -> bool) -> usize {
        let connections = self.nodes.open();
        let unauthorized: Vec<_> = connections
            .iter()
            .filter(|(_, connection)| !is_authorized(connection.client.certificate()))
            .collect();
        for (id, connection) in &unauthorized {
            let node_id = &connection.client.subject.node_id;
            tracing::info!(%node_id, "connection closed, certificate revoked or expired");
            self.nodes.close(**id);
        }
        unauthorized.len()
    }

    /// Closes the connections whose clients lose their access. Never returns.
    pub async fn watch(self, store: Store, directory: MemberAddresses, clock: Arc<dyn Clock>) {
        tokio::join!(
            self.watch_nodes(&store, &directory, &*clock),
            self.watch_operators(),
            self.watch_root(&*clock)
        );
    }

    async fn watch_operators(&self) {
        loop {
            for (id, connection) in &*self.operators.open() {
                if !connection.client.is_current(&self.view()) {
                    let operator = &connection.client.operator.name;
                    tracing::info!(operator, "connection closed, operator removed");
                    self.operators.close(*id);
                }
            }
            sleep(OPERATOR_POLL_INTERVAL).await;
        }
    }

    /// After a root rotation, closes the connections that the key of the old root may have opened.
    async fn watch_root(&self, clock: &dyn Clock) {
        let root = || self.view().default_cluster().map(|it| it.root_ca.ca_cert.clone());
        let mut checked = root();
        loop {
            sleep(POLL_INTERVAL).await;
            let Some(new) = root().filter(|new| checked.as_ref() != Some(new)) else { continue };
            sleep(OLD_ROOT_TIMEOUT).await;
            if root().as_ref() != Some(&new) {
                continue;
            }
            for (id, connection) in &*self.nodes.open() {
                let chain = CertificateChain::of(connection.client.chain.clone());
                if chain.and_then(|chain| chain.verify(&new, &clock.now())).is_err() {
                    let node_id = &connection.client.subject.node_id;
                    tracing::info!(%node_id, "connection closed, certificate of an earlier root");
                    self.nodes.close(*id);
                }
                tokio::task::yield_now().await;
            }
            checked = Some(new);
        }
    }

    /// Closes the connections of removed nodes and demoted managers, and those whose certificate expires.
    async fn watch_nodes(&self, store: &Store, directory: &MemberAddresses, clock: &dyn Clock) {
        let mut last_check = clock.now();
        loop {
            let leads = matches!(directory.group().status().leader(), LeaderLocation::Local);
            let now = clock.now();
            self.check_certificates(&store.view(), leads, [&last_check, &now]);
            last_check = now;
            sleep(POLL_INTERVAL).await;
        }
    }

    fn check_certificates(&self, view: &View, leads: bool, moments: [&Timestamp; 2]) -> usize {
        self.close_unauthorized(|certificate| may_stay_connected(certificate, view, leads, moments))
    }
}

#[cfg(test)]
mod tests {
    use actors_security::{
        bootstrap::{BootstrapConfig, create_default_objects, testing::founding},
        ca::logic::{Subject, Validity},
    };
    use actors_state::store::Transaction;
    use node_os::clock::SystemClock;
    use protocol::random::os_random;
    use protocol::{
        operator::{Operator, OperatorRole},
        wire::NodeRole,
    };
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;
    use crate::identity::Identity;

    const ENDS: i64 = 1000;

    fn shown(node_id: &str, role: NodeRole) -> Arc<ClientCertificate> {
        let subject = Subject { node_id: node_id.into(), role, cluster_id: "cluster".into() };
        let window = Validity { not_before_seconds: 0, not_after_seconds: ENDS };
        Arc::new(ClientCertificate { subject, window, is_early: false, chain: Vec::new() })
    }

    #[tokio::test]
    async fn only_connections_of_the_unauthorized_node_are_closed() {
        let connections = PeerConnections::default();
        let (mut ends, mut held) = (Vec::new(), Vec::new());
        for node_id in ["one", "two", "one"] {
            let (end, other) = duplex(64);
            ends.push(end);
            held.push(connections.track(shown(node_id, NodeRole::Manager), other));
        }
        assert_eq!(
            connections.close_unauthorized(|shown| shown.subject.node_id.as_str() != "one"),
            2
        );
        let mut byte = [0];
        for (position, is_cut) in [(0, true), (1, false), (2, true)] {
            ends[position].write_all(b"x").await.expect("it is open on this side");
            let read = held[position].read(&mut byte).await;
            assert_eq!(read.is_err(), is_cut, "{position}");
            assert_eq!(held[position].read(&mut byte[..0]).await.is_err(), is_cut);
        }
        drop(held);
        assert!(connections.nodes.open().is_empty(), "who has gone is forgotten");
    }

    #[test]
    fn each_operator_has_its_own_limit_of_connections() {
        let known = |id: &str| {
            let operator = Operator {
                name: id.into(),
                role: OperatorRole::Viewer,
                public_key: "k".into(),
                grants: None,
            };
            KnownOperator { id: id.into(), operator }
        };
        let connections = PeerConnections::default();
        let open = |id| connections.track_operator(known(id), ());
        let mut held = Vec::from_iter((0..OPERATOR_CONNECTIONS_MAX).map(|_| open("a").unwrap()));
        assert!(open("a").is_err() && open("b").is_ok());
        held.pop();
        assert!(open("a").is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn connection_of_a_removed_operator_is_closed_within_a_second() {
        let connections = PeerConnections::default();
        let mut watching = std::pin::pin!(connections.watch_operators());
        tokio::time::timeout(Duration::from_millis(1), &mut watching).await.ok();
        let operator = Operator {
            name: "a".into(),
            role: OperatorRole::Viewer,
            public_key: "k".into(),
            grants: None,
        };
        let _held =
            connections.track_operator(KnownOperator { id: "a".into(), operator }, ()).unwrap();
        tokio::time::timeout(Duration::from_millis(900), watching).await.ok();
        assert!(connections.operators.open().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn connections_of_an_earlier_root_are_closed_five_minutes_after_the_rotation() {
        let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [old, new] =
            folders.each_ref().map(|it| Identity::open(it.path(), &SystemClock.now()).unwrap());
        let root = tokio::sync::watch::Sender::new(old.root_pem.clone());
        let current = root.subscribe();
        let connections = PeerConnections::new(Arc::new(move || {
            let config =
                BootstrapConfig { root_pem: current.borrow().clone().into(), ..founding() };
            let mut tx = Transaction::begin(&View::default());
            create_default_objects(&mut tx, &"n".into(), Some(&config), &mut os_random()).unwrap();
            tx.seal(1, Timestamp::default()).view
        }));
        let _held = [("old", &old), ("new", &new)].map(|(name, identity)| {
            let chain = identity.chain.certificates.clone();
            connections.track(
                ClientCertificate { chain, ..(*shown(name, NodeRole::Worker)).clone() }.into(),
                (),
            )
        });
        let open = || {
            Vec::from_iter(
                connections.nodes.open().values().map(|it| it.client.subject.node_id.to_string()),
            )
        };
        let test = async {
            sleep(2 * OLD_ROOT_TIMEOUT).await;
            root.send_replace(new.root_pem.clone());
            sleep(OLD_ROOT_TIMEOUT - POLL_INTERVAL).await;
            assert_eq!(open(), ["old", "new"]);
            sleep(3 * POLL_INTERVAL).await;
            assert_eq!(open(), ["new"]);
        };
        tokio::select! {
            biased;
            () = connections.watch_root(&SystemClock) => unreachable!(),
            () = test => {}
        }
    }

    #[tokio::test]
    async fn pending_read_fails_when_its_connection_is_closed() {
        let connections = PeerConnections::default();
        let (_end, other) = duplex(64);
        let mut connection = connections.track(shown("one", NodeRole::Worker), other);
        let mut byte = [0];
        let (read, count) = tokio::join!(connection.read(&mut byte), async {
            tokio::task::yield_now().await;
            connections.close_unauthorized(|_| false)
        });
        assert_eq!((read.is_err(), count), (true, 1));
    }

    #[tokio::test]
    async fn certificate_expiry_closes_only_older_connections() {
        let (connections, view) = (PeerConnections::default(), View::default());
        let at = |seconds| Timestamp { seconds, nanos: 0 };
        let (_end, other) = duplex(64);
        let mut connection = connections.track(shown("one", NodeRole::Worker), other);
        assert_eq!(connections.check_certificates(&view, true, [&at(ENDS - 1), &at(ENDS)]), 0);
        assert_eq!(connections.check_certificates(&view, true, [&at(ENDS), &at(ENDS + 1)]), 1);
        assert!(connection.read(&mut [0]).await.is_err(), "it is cut");
        let (_end, other) = duplex(64);
        let _renews = connections.track(shown("one", NodeRole::Worker), other);
        assert_eq!(connections.check_certificates(&view, true, [&at(ENDS + 1), &at(ENDS + 2)]), 0);
    }
}
