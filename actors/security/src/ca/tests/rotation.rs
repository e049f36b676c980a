//! The steps of a root rotation.

use std::sync::Arc;

use actors_state::store::{Transaction, View};
use prost_types::Timestamp;
use protocol::{
    objects::{Cluster, Node},
    wire::{self, IssuanceStatus, RootRotation, issuance_status::State, node_status},
};
use rand::{SeedableRng, rngs::StdRng};

use crate::ca::{
    logic::{
        issuer::CurrentIssuer,
        rotation::{RotationStep, is_outdated_certificate},
        state,
    },
    traits::testing::FakeSigner,
};

/// A cluster with the nodes `m` and `w`, and its clock.
struct Rotating(View, i64);

impl Rotating {
    fn new() -> Self {
        let mut cluster = Self(super::calls::view(), 0);
        for id in ["m", "w"] {
            cluster.issue(id, id);
            cluster.report(id, "root");
        }
        cluster
    }

    fn write(&mut self, write: impl FnOnce(&mut Transaction)) {
        let mut tx = Transaction::begin(&self.0);
        write(&mut tx);
        self.0 = tx.seal(self.0.index() + 1, Timestamp { seconds: self.1, nanos: 0 }).view;
    }

    fn node(&mut self, id: &str, change: impl FnOnce(&mut Node)) {
        let mut node = Node::clone(self.0.node(&id.into()).unwrap());
        change(&mut node);
        self.write(|tx| tx.update(node).unwrap());
    }

    fn start(&mut self, name: &str, exclude_down: bool) {
        let mut cluster = Cluster::clone(self.0.default_cluster().unwrap());
        let (ca_cert, cross_signed_ca_cert) = (name.to_owned().into(), format!("<{name}>").into());
        let rotation =
            RootRotation { ca_cert, cross_signed_ca_cert, ca_key: "next".into(), exclude_down };
        Arc::make_mut(&mut cluster.root_ca).root_rotation = Some(rotation);
        self.write(|tx| tx.update(cluster).unwrap());
    }

    fn issue(&mut self, id: &str, certificate: &str) {
        let status = Some(IssuanceStatus { state: State::Issued.into(), ..Default::default() });
        let certificate = wire::Certificate {
            status,
            certificate: certificate.to_owned().into(),
            ..Default::default()
        };
        self.node(id, |node| node.certificate = certificate.into());
    }

    fn report(&mut self, id: &str, issuer: &str) {
        let info = wire::NodeTlsInfo {
            cert_issuer_subject: "root".into(),
            cert_issuer_public_key: issuer.to_owned().into(),
            ..Default::default()
        };
        let description = wire::NodeDescription { tls_info: Some(info), ..Default::default() };
        self.node(id, |node| node.description = Some(description.into()));
    }

    fn renew(&mut self, id: &str, issuer: &str) {
        self.issue(id, &format!("{id}<{issuer}>"));
        self.report(id, issuer);
    }

    fn step(&mut self) {
        let now = Timestamp { seconds: self.1, nanos: 0 };
        self.write(|tx| {
            RotationStep::of(tx, &FakeSigner, &now)
                .write(tx, &mut StdRng::seed_from_u64(1))
                .unwrap()
        });
    }

    /// Returns the root after a few steps, and the nodes that are asked to renew.
    fn settled(&mut self) -> String {
        (0..3).for_each(|_| self.step());
        let asked = self.0.nodes().filter(|node| state(&node.certificate) == State::Rotate);
        let root = String::from_utf8_lossy(&self.0.default_cluster().unwrap().root_ca.ca_cert);
        asked.fold(root.into_owned(), |text, node| format!("{text} {}", node.id))
    }

    fn accepts(&self, id: &str, certificate: &str) -> bool {
        is_outdated_certificate(&self.0, &id.into(), |pem| pem == certificate.as_bytes())
    }
}

#[test]
fn root_is_replaced_when_every_node_reports_a_certificate_of_the_newest_rotation() {
    let mut cluster = Rotating::new();
    assert_eq!(cluster.settled(), "root");
    cluster.start("first", false);
    assert_eq!(cluster.settled(), "root m w");
    cluster.renew("m", "first");
    cluster.start("second", false);
    cluster.renew("w", "second");
    assert_eq!(cluster.settled(), "root m");
    // It has received a certificate, and has crashed before it wrote it.
    cluster.issue("m", "m<second>");
    assert_eq!(cluster.settled(), "root");
    cluster.1 += 10;
    assert_eq!(cluster.settled(), "root m");
    cluster.renew("m", "second");
    assert_eq!(cluster.settled(), "second");
    let root = &cluster.0.default_cluster().unwrap().root_ca;
    assert!(root.root_rotation.is_none() && root.ca_key == "next");
    assert!(root.join_tokens.as_ref().unwrap().worker.starts_with("SWMTKN-1-"));
    assert!(!cluster.accepts("m", "m"), "its old certificate is void");
}

#[test]
fn node_that_is_down_blocks_until_it_is_excluded_and_then_keeps_its_own_certificate_until_it_renews()
 {
    let mut cluster = Rotating::new();
    cluster.node("w", |node| node.status.set_state(node_status::State::Down));
    cluster.start("new", true);
    assert_eq!(cluster.settled(), "root m w", "a node that is up is never excluded");
    cluster.start("new", false);
    cluster.renew("m", "new");
    assert_eq!(cluster.settled(), "root w");
    cluster.start("new", true);
    assert_eq!(cluster.settled(), "new w");
    assert!(
        cluster.accepts("w", "w") && !cluster.accepts("w", "forged") && !cluster.accepts("m", "w")
    );
    cluster.renew("w", "new");
    assert_eq!(cluster.settled(), "new");
    assert!(!cluster.accepts("w", "w"));
}

#[test]
fn certificates_lead_to_the_last_four_roots_unless_those_expire_earlier() {
    let mut cluster = Rotating::new();
    let mut rotate = |name| {
        cluster.start(name, false);
        ["m", "w"].into_iter().for_each(|id| cluster.renew(id, name));
        assert_eq!(cluster.settled(), name);
        String::from_utf8(
            CurrentIssuer::of(cluster.0.default_cluster().unwrap(), &FakeSigner, 1 << 31).chain,
        )
        .unwrap()
    };
    let chains = ["a", "b", "c", "d", "e", "short", "f"].map(&mut rotate);
    assert_eq!(chains[4..], ["<e><d><c><b>", "", "<f>"]);
}

#[test]
fn one_step_asks_a_hundred_nodes() {
    let mut cluster = Rotating::new();
    for number in 0..248 {
        cluster.write(|tx| {
            tx.create(Node::from(wire::Node { id: format!("n{number}"), ..Default::default() }))
                .unwrap()
        });
    }
    cluster.start("new", false);
    for expected in [100, 200, 250] {
        cluster.step();
        assert_eq!(
            cluster.0.nodes().filter(|node| state(&node.certificate) == State::Rotate).count(),
            expected
        );
    }
}
