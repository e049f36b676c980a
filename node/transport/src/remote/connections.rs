//! The open connections of other nodes. Those of removed nodes and demoted managers are closed.

use std::{sync::Arc, time::Duration};

use actors_runtime::environment::Clock;
use actors_security::access::logic::{PeerCertificate, may_stay_connected};
use actors_state::{
    raft::LeaderLocation,
    store::{Store, View},
};
use prost_types::Timestamp;
use tokio::time::sleep;

use super::{MemberAddresses, peer::ClientCertificate};
use crate::incoming::{AbortableStream, ConnectionRegistry};

/// How often the certificates of open connections are checked. This is polled, because they expire
/// with time.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The open connections with a client certificate. Clones share them.
#[derive(Clone, Default)]
pub struct PeerConnections(ConnectionRegistry<Arc<ClientCertificate>>);

impl PeerConnections {
    /// Wraps the connection of a node, so that it can be closed.
    pub(super) fn track<S>(
        &self,
        shown: Arc<ClientCertificate>,
        stream: S,
    ) -> AbortableStream<S, Arc<ClientCertificate>> {
        self.0.track(shown, stream)
    }

    /// Closes every connection whose certificate is no longer accepted. Returns the number of closed
    /// connections.
    fn close_unauthorized(&self, is_authorized: impl Fn(PeerCertificate<'_>) -> bool) -> usize {
        let connections = self.0.open();
        let unauthorized: Vec<_> = connections
            .iter()
            .filter(|(_, connection)| !is_authorized(connection.client.certificate()))
            .collect();
        for (id, connection) in &unauthorized {
            let node_id = &connection.client.subject.node_id;
            tracing::info!(%node_id, "connection closed, certificate revoked or expired");
            self.0.close(**id);
        }
        unauthorized.len()
    }

    /// Closes the connections of removed nodes and demoted managers, and those whose certificate expires.
    /// Never returns.
    pub async fn watch(self, store: Store, directory: MemberAddresses, clock: Arc<dyn Clock>) {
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
    use actors_security::ca::logic::{Subject, Validity};
    use protocol::wire::NodeRole;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    const ENDS: i64 = 1000;

    fn shown(node_id: &str, role: NodeRole) -> Arc<ClientCertificate> {
        let subject = Subject { node_id: node_id.into(), role, cluster_id: "cluster".into() };
        let window = Validity { not_before_seconds: 0, not_after_seconds: ENDS };
        Arc::new(ClientCertificate { subject, window, is_early: false })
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
        assert!(connections.0.open().is_empty(), "who has gone is forgotten");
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
