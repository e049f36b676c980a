//! The calls of the gRPC services `CA` and `NodeCA`, by the rules of `docs/internals/design/ca.md`.

use actors_manager::control::{Error, logic::cluster::update, validate::ValidCluster};
use actors_state::store::{Transaction, View};
use prost_types::Timestamp;
use protocol::{
    objects::{Cluster, Node},
    token::{JoinToken, RootDigest},
    wire::{
        self, IssuanceStatus, IssueNodeCertificateRequest, JoinTokens,
        NodeCertificateStatusRequest, NodeRole,
        issuance_status::State,
        node_spec::{Availability, Membership},
    },
};
use rand::{SeedableRng, rngs::StdRng};

use crate::{access::logic::Caller, ca::logic::calls};

fn sealed(tx: Transaction, index: u64) -> View {
    tx.seal(index, Timestamp::default()).view
}

/// A cluster with two join tokens, a manager and a worker.
pub(super) fn view() -> View {
    let mut tx = Transaction::begin(&View::default());
    let annotations = wire::Annotations { name: "default".to_owned(), ..Default::default() };
    let tokens = JoinTokens { worker: "token-w".to_owned(), manager: "token-m".to_owned() };
    let cluster = wire::Cluster {
        id: "c".to_owned(),
        spec: Some(wire::ClusterSpec { annotations: Some(annotations), ..Default::default() }),
        root_ca: Some(wire::RootCa {
            ca_cert: "root".into(),
            ca_key: "key".into(),
            join_tokens: Some(tokens),
            ..Default::default()
        }),
        vxlanudp_port: 4800,
        ..Default::default()
    };
    tx.create(Cluster::from(cluster)).expect("created");
    for (id, role) in [("m", NodeRole::Manager), ("w", NodeRole::Worker)] {
        let role = role.into();
        let spec = wire::NodeSpec { membership: Membership::Accepted.into(), ..Default::default() };
        let node = wire::Node { id: id.to_owned(), role, spec: Some(spec), ..Default::default() };
        tx.create(Node::from(node)).expect("created");
    }
    sealed(tx, 1)
}

fn node(id: &str) -> Caller {
    Caller::Node { id: id.into(), role: NodeRole::Worker }
}

fn request(token: &str) -> IssueNodeCertificateRequest {
    IssueNodeCertificateRequest {
        csr: "csr".into(),
        token: token.to_owned(),
        availability: Availability::Pause.into(),
        ..Default::default()
    }
}

/// Returns the node object after a request.
fn issued(caller: &Caller, request: &IssueNodeCertificateRequest) -> Result<Node, Error> {
    let mut tx = Transaction::begin(&view());
    let answer = calls::issue(&mut tx, caller, request, &mut StdRng::seed_from_u64(1))?;
    assert_eq!(answer.node_membership(), Membership::Accepted);
    let view = sealed(tx, 2);
    Ok(view.node(&answer.node_id.as_str().into()).expect("it has an object").as_ref().clone())
}

fn state(node: &Node) -> State {
    node.certificate.status.as_ref().map(IssuanceStatus::state).unwrap_or_default()
}

#[test]
fn a_node_renews_in_the_role_that_it_has() {
    for (id, role) in [("m", NodeRole::Manager), ("w", NodeRole::Worker)] {
        // The token has no effect on a renewal.
        let asks = request("token-m");
        let node = issued(&node(id), &asks).expect("asked");
        assert_eq!(node.id.as_str(), id);
        assert_eq!(state(&node), State::Renew);
        assert_eq!((&*node.certificate.csr, &*node.certificate.cn), (&b"csr"[..], id));
        assert_eq!(node.certificate.role(), role);
    }
    let gone = issued(&node("gone"), &request(""));
    let text = "node gone not found when attempting to renew certificate";
    assert!(matches!(gone, Err(Error::NotFound(found)) if found == text));
}

#[test]
fn join_token_decides_the_role_of_a_new_node() {
    for (token, role) in [("token-m", NodeRole::Manager), ("token-w", NodeRole::Worker)] {
        let node = issued(&Caller::Anonymous, &request(token)).expect("let in");
        assert_eq!(state(&node), State::Pending, "{token}");
        assert_eq!((node.role, node.certificate.role()), (role.into(), role));
        assert_eq!(node.spec.desired_role(), role);
        assert_eq!(node.spec.membership(), Membership::Accepted);
        assert_eq!(node.spec.availability(), Availability::Pause);
        assert_eq!(node.certificate.cn, node.id.as_str());
        assert_eq!(node.rest.vxlanudp_port, 4800);
        assert!(!["m", "w"].contains(&node.id.as_str()));
    }
}

#[test]
fn repeated_join_returns_the_same_node() {
    let (view, tokens) = with_tokens();
    let mut tx = Transaction::begin(&view);
    let random = &mut StdRng::seed_from_u64(3);
    let token = tokens.worker;
    let mut ask = |csr: &'static str| {
        let request = IssueNodeCertificateRequest { csr: csr.into(), ..request(&token) };
        calls::issue(&mut tx, &Caller::Anonymous, &request, random).expect("let in").node_id
    };
    let first = ask("one");
    assert_eq!(ask("one"), first, "its first answer got lost");
    assert_ne!(ask("other"), first);
}

#[test]
fn join_without_a_valid_token_or_request_is_refused() {
    for token in ["", "token", "token-", "token-x", "token-mm", "TOKEN-M"] {
        let refused = issued(&Caller::Anonymous, &request(token));
        let text = "A valid join token is necessary to join this cluster";
        assert!(
            matches!(&refused, Err(Error::InvalidArgument(found)) if found == text),
            "{token}: {refused:?}"
        );
    }
    let empty = IssueNodeCertificateRequest { csr: "".into(), ..request("token-m") };
    for caller in [Caller::Anonymous, node("m")] {
        let refused = issued(&caller, &empty);
        assert!(matches!(refused, Err(Error::InvalidArgument(text)) if text == "InvalidArgument"));
    }
}

/// A cluster with generated join tokens, and these tokens.
fn with_tokens() -> (View, JoinTokens) {
    let mut random = StdRng::seed_from_u64(3);
    let mut token = || JoinToken::generate(RootDigest([7; 32]), &mut random).to_string();
    let tokens = JoinTokens { worker: token(), manager: token() };
    let mut tx = Transaction::begin(&view());
    let cluster = tx.default_cluster().expect("there").as_ref().clone();
    let root_ca = wire::RootCa { join_tokens: Some(tokens.clone()), ..(*cluster.root_ca).clone() };
    tx.update(Cluster { root_ca: root_ca.into(), ..cluster }).expect("updated");
    (sealed(tx, 2), tokens)
}

/// Returns the role of a node that joins with a token.
fn joins(view: &View, token: &str) -> Option<i32> {
    let mut tx = Transaction::begin(view);
    let random = &mut StdRng::seed_from_u64(1);
    let answer = calls::issue(&mut tx, &Caller::Anonymous, &request(token), random).ok()?;
    Some(tx.node(&answer.node_id.as_str().into()).expect("it has an object").role)
}

#[test]
fn rotated_join_token_is_no_longer_valid() {
    let (view, old) = with_tokens();
    let (worker, manager) = (i32::from(NodeRole::Worker), i32::from(NodeRole::Manager));
    for (of_workers, of_managers) in [(true, false), (false, true), (true, true)] {
        let rotation = wire::KeyRotation {
            worker_join_token: of_workers,
            manager_join_token: of_managers,
            manager_unlock_key: false,
        };
        let cluster = view.default_cluster().expect("there");
        let spec = ValidCluster::try_from(Some((*cluster.spec).clone())).expect("valid");
        let mut tx = Transaction::begin(&view);
        let random = &mut StdRng::seed_from_u64(2);
        let (version, now) = (cluster.meta.version, Timestamp::default());
        update(&mut tx, cluster.id.as_str(), version, spec, rotation, now, random)
            .expect("rotated");
        let view = sealed(tx, 3);
        let root = &view.default_cluster().expect("there").root_ca;
        let new = root.join_tokens.clone().expect("tokens");
        assert_eq!(joins(&view, &old.worker), (!of_workers).then_some(worker));
        assert_eq!(joins(&view, &old.manager), (!of_managers).then_some(manager));
        assert_eq!(joins(&view, &new.worker), Some(worker));
        assert_eq!(joins(&view, &new.manager), Some(manager));
        for (old, new) in [(&old.worker, &new.worker), (&old.manager, &new.manager)] {
            let token = |text: &str| text.parse::<JoinToken>().expect("a token");
            assert_eq!(token(old).digest, token(new).digest, "the root is the same");
        }
    }
    assert_eq!(joins(&view, &old.worker), Some(worker), "before");
}

#[test]
fn signing_request_has_a_size_limit() {
    let sized =
        |bytes| IssueNodeCertificateRequest { csr: vec![b'x'; bytes].into(), ..request("") };
    let caller = node("w");
    issued(&caller, &sized(64 << 10)).expect("taken");
    let refused = issued(&caller, &sized((64 << 10) + 1));
    let expected = "the signing request has 65537 bytes, and at most 65536 are taken";
    assert!(matches!(refused, Err(Error::InvalidArgument(text)) if text == expected));
}

#[test]
fn cluster_without_tokens_refuses_every_join() {
    let mut tx = Transaction::begin(&view());
    let mut cluster = tx.default_cluster().expect("there").as_ref().clone();
    cluster.root_ca =
        wire::RootCa { join_tokens: Some(JoinTokens::default()), ..(*cluster.root_ca).clone() }
            .into();
    tx.update(cluster).expect("updated");
    let random = &mut StdRng::seed_from_u64(1);
    let refused = calls::issue(&mut tx, &Caller::Anonymous, &request(""), random);
    assert!(matches!(refused, Err(Error::InvalidArgument(_))), "{refused:?}");
}

#[test]
fn status_is_returned_only_when_it_is_final_or_has_a_reason() {
    let rows = [
        (State::Unknown, false),
        (State::Renew, false),
        (State::Pending, false),
        (State::Issued, true),
        (State::Failed, true),
        (State::Rotate, true),
    ];
    for ((state, is_final), err) in rows.into_iter().flat_map(|row| [(row, ""), (row, "why")]) {
        let mut tx = Transaction::begin(&view());
        let node = tx.node(&"w".into()).expect("there").as_ref().clone();
        let status = IssuanceStatus { state: state.into(), err: err.to_owned() };
        let certificate = wire::Certificate { status: Some(status), ..Default::default() };
        tx.update(Node { certificate: certificate.into(), ..node }).expect("updated");
        let view = sealed(tx, 2);
        let request = NodeCertificateStatusRequest { node_id: "w".to_owned() };
        let answer = calls::status(&view, &request).expect("the node exists");
        assert_eq!(answer.is_some(), is_final || !err.is_empty(), "{state:?}");
        let status = answer.and_then(|answer| answer.status);
        assert!(status.is_none_or(|status| status.state() == state && status.err == err));
    }
}

#[test]
fn unlock_key_is_returned_while_autolock_is_on() {
    for auto_lock_managers in [true, false] {
        let mut tx = Transaction::begin(&view());
        let mut cluster = tx.default_cluster().expect("there").as_ref().clone();
        let config = wire::EncryptionConfig { auto_lock_managers };
        cluster.spec =
            wire::ClusterSpec { encryption_config: Some(config), ..(*cluster.spec).clone() }.into();
        let key = |subsystem: &str, key: &'static str| wire::EncryptionKey {
            subsystem: subsystem.to_owned(),
            key: key.into(),
            ..Default::default()
        };
        cluster.rest = wire::Cluster {
            unlock_keys: vec![key("other", "no"), key("swarm-manager", "yes")],
            ..(*cluster.rest).clone()
        }
        .into();
        tx.update(cluster).expect("updated");
        let answer = calls::unlock_key(&sealed(tx, 2)).expect("given");
        let expected = if auto_lock_managers { &b"yes"[..] } else { b"" };
        assert_eq!((&*answer.unlock_key, answer.version.expect("one").index), (expected, 2));
    }
}

/// Joins with a data path address. `present` is the address of a Docker engine that is a node already.
fn join_from(address: &str, encryption: Option<bool>, present: &str) -> Result<(), Error> {
    let mut tx = Transaction::begin(&view());
    let mut cluster = Cluster::clone(tx.default_cluster().expect("there is one"));
    std::sync::Arc::make_mut(&mut cluster.spec).encrypt_networks = encryption;
    tx.update(cluster).expect("updated");

    let mut engine = Node::clone(tx.node(&"w".into()).expect("there is one"));
    engine.description = Some(wire::NodeDescription::default().into());
    engine.status.addr = present.to_owned();
    tx.update(engine).expect("updated");

    let request =
        IssueNodeCertificateRequest { data_path_addr: address.to_owned(), ..request("token-w") };
    calls::issue(&mut tx, &Caller::Anonymous, &request, &mut StdRng::seed_from_u64(1)).map(drop)
}

#[test]
fn first_public_node_joins_only_after_a_decision_on_encryption() {
    let refusal = join_from("11.0.0.2", None, "10.0.0.1").expect_err("it would leak");
    assert!(matches!(refusal, Error::FailedPrecondition(_)), "{refusal}");

    assert_eq!(join_from("11.0.0.2", Some(true), "10.0.0.1"), Ok(()));
    assert_eq!(join_from("11.0.0.2", Some(false), "10.0.0.1"), Ok(()));
}

#[test]
fn node_that_brings_no_first_public_data_path_joins_without_encryption() {
    assert_eq!(join_from("10.0.0.2", None, "10.0.0.1"), Ok(()));
    assert_eq!(join_from("11.0.0.2", None, "11.0.0.1"), Ok(()));
    assert_eq!(join_from("", None, "10.0.0.1"), Ok(()), "a Docker engine names no address");
}
