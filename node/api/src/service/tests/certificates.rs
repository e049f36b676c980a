//! Root and node certificates over the control socket.

use std::{future::pending, pin::pin, time::Duration};

use actors_state::store::{NotWritten, TransactError, Transaction, View};
use futures_util::FutureExt;
use node_transport::identity::Issuer;
use prost_types::Timestamp;
use protocol::{
    objects::{Cluster, Node},
    wire::{
        self, GetRootCaCertificateRequest, GetUnlockKeyRequest, IssueNodeCertificateRequest,
        NodeCertificateStatusRequest, ca_client::CaClient, issuance_status::State,
        node_ca_client::NodeCaClient,
    },
};
use tokio::time::timeout;
use tonic::Code;

use super::{CaService, World, check, run};
use crate::service::ca::issuance_error;

/// A cluster with this node.
fn view() -> View {
    let mut tx = Transaction::begin(&View::default());
    let annotations = wire::Annotations { name: "default".to_owned(), ..Default::default() };
    let cluster = wire::Cluster {
        id: "c".to_owned(),
        spec: Some(wire::ClusterSpec { annotations: Some(annotations), ..Default::default() }),
        root_ca: Some(wire::RootCa { ca_cert: "root".into(), ..Default::default() }),
        ..Default::default()
    };
    tx.create(Cluster::from(cluster)).expect("created");
    tx.create(Node::from(wire::Node { id: "n1".to_owned(), ..Default::default() }))
        .expect("created");
    tx.seal(1, Timestamp::default()).view
}

fn ca(world: &World) -> CaClient<tonic::transport::Channel> {
    CaClient::new(world.channel.clone())
}

fn node_ca(world: &World) -> NodeCaClient<tonic::transport::Channel> {
    NodeCaClient::new(world.channel.clone())
}

#[test]
fn root_certificate_and_unlock_key_are_returned() {
    run(&view(), async |world| {
        let root = ca(world).get_root_ca_certificate(GetRootCaCertificateRequest {}).await;
        assert_eq!(root.expect("given").into_inner().certificate, "root");
        let key = ca(world).get_unlock_key(GetUnlockKeyRequest {}).await;
        let key = key.expect("given").into_inner();
        assert!(key.unlock_key.is_empty(), "managers are not locked");
        assert_eq!(key.version.expect("a version").index, 1);
        world.leads.set(false);
        let root = ca(world).get_root_ca_certificate(GetRootCaCertificateRequest {}).await;
        check(root, Code::Unavailable, "raft: no elected cluster leader");
    });
}

#[test]
fn client_of_the_socket_renews_the_certificate_of_this_node() {
    run(&view(), async |world| {
        let request = IssueNodeCertificateRequest { csr: "csr".into(), ..Default::default() };
        let asked = node_ca(world).issue_node_certificate(request).await;
        assert_eq!(asked.expect("asked").into_inner().node_id, "n1");
        let node = world.store.view().node(&"n1".into()).expect("there").clone();
        let state = node.certificate.status.as_ref().map(wire::IssuanceStatus::state);
        assert_eq!((state, &*node.certificate.csr), (Some(State::Renew), &b"csr"[..]));

        // The call waits until the certificate is signed.
        let request = NodeCertificateStatusRequest { node_id: "n1".to_owned() };
        let mut client = node_ca(world);
        let mut waits = pin!(client.node_certificate_status(request));
        assert!(timeout(Duration::from_millis(100), &mut waits).await.is_err(), "not signed yet");
        sign(world, "csr").await;
        let answer = waits.await.expect("answered").into_inner();
        assert_eq!(answer.certificate.expect("a certificate").certificate, "signed");
    });
}

/// Answers the last certificate request of the node, as if it had contained `csr`.
async fn sign(world: &World, csr: &'static str) {
    let signed = world.store.transact(move |tx| {
        let node = tx.node(&"n1".into()).expect("there").clone();
        let status = wire::IssuanceStatus { state: State::Issued.into(), ..Default::default() };
        let certificate = wire::Certificate {
            csr: csr.into(),
            status: Some(status),
            certificate: "signed".into(),
            ..(*node.certificate).clone()
        };
        tx.update(Node { certificate: certificate.into(), ..(*node).clone() })
    });
    signed.await.expect("written");
}

#[test]
fn renewal_ignores_answers_to_other_requests() {
    run(&view(), async |world| {
        let leadership = world.leadership.clone();
        let certificates = CaService::new(leadership, "n1".into(), pending().boxed().shared());
        let mut issued = certificates.issue("mine".to_owned());
        let a_moment = Duration::from_millis(100);
        assert!(timeout(a_moment, &mut issued).await.is_err());
        sign(world, "another's").await;
        assert!(timeout(a_moment, &mut issued).await.is_err(), "another request came meanwhile");
        sign(world, "mine").await;
        assert_eq!(issued.await.expect("issued"), "signed");
    });
}

#[test]
fn waiting_call_does_not_delay_the_shutdown() {
    run(&view(), async |world| {
        let mut client = node_ca(world);
        let request = NodeCertificateStatusRequest { node_id: "n1".to_owned() };
        let mut waits = pin!(client.node_certificate_status(request));
        assert!(timeout(Duration::from_millis(100), &mut waits).await.is_err());
        world.stop.take().expect("it runs").send(()).expect("it listens");
        check(waits.await, Code::Unavailable, "the manager is stopping");
    });
}

#[test]
fn manager_that_does_not_lead_signs_no_certificate() {
    let rows = [
        (NotWritten::NotLeader, Code::Aborted, "CA signer is stopped"),
        (
            NotWritten::Busy,
            Code::Unavailable,
            "too many changes are in flight: nothing was written; try again",
        ),
    ];
    for (reason, code, text) in rows {
        let refused = issuance_error(&TransactError::NotWritten(reason));
        check::<()>(Err(refused), code, text);
    }
}

#[test]
fn refused_certificate_requests_have_swarmkit_codes() {
    run(&view(), async |world| {
        let asked =
            node_ca(world).issue_node_certificate(IssueNodeCertificateRequest::default()).await;
        check(asked, Code::InvalidArgument, "InvalidArgument");
        for (node_id, code, text) in
            [("", Code::InvalidArgument, "InvalidArgument"), ("n2", Code::NotFound, "NotFound")]
        {
            let request = NodeCertificateStatusRequest { node_id: node_id.to_owned() };
            check(node_ca(world).node_certificate_status(request).await, code, text);
        }
    });
}
