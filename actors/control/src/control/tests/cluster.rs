//! Cluster settings.

use std::sync::Arc;

use actors_state::store::Transaction;
use prost_types::{Duration, Timestamp};
use protocol::{
    objects::{Cluster, Node},
    token::{JoinToken, RootDigest},
    wire::{
        self, BlacklistedCertificate, CaConfig, ClusterSpec, DispatcherConfig, EncryptionConfig,
        EncryptionKey, JoinTokens, KeyRotation, NodeRole, RootCa, RootRotation,
    },
};
use rand::{SeedableRng, rngs::StdRng};

use super::{NOW, View, named, refusal, write};
use crate::control::{Error, logic::cluster, validate::ValidCluster};

fn spec(change: impl FnOnce(&mut ClusterSpec)) -> ClusterSpec {
    let mut spec = ClusterSpec { annotations: Some(named("default")), ..ClusterSpec::default() };
    change(&mut spec);
    spec
}

fn authority(change: impl FnOnce(&mut CaConfig)) -> ClusterSpec {
    spec(|spec| change(spec.ca_config.get_or_insert_default()))
}

fn tokens() -> JoinTokens {
    let mut random = StdRng::seed_from_u64(1);
    let mut token = || JoinToken::generate(RootDigest([7; 32]), &mut random).to_string();
    JoinTokens { worker: token(), manager: token() }
}

/// The entry of a removed node whose certificate expired `days` ago.
fn ended(days: i64) -> BlacklistedCertificate {
    let seconds = NOW.seconds - days * 24 * 60 * 60;
    BlacklistedCertificate { expiry: Some(Timestamp { seconds, nanos: 0 }) }
}

/// A cluster whose operator provided the root certificate.
pub(super) fn stored() -> View {
    let cluster = wire::Cluster {
        id: "c1".to_owned(),
        spec: Some(authority(|config| {
            config.signing_ca_cert = "-----BEGIN CERTIFICATE-----".into();
            config.signing_ca_key = "key".into();
        })),
        root_ca: Some(RootCa {
            ca_key: "key".into(),
            ca_cert: "certificate".into(),
            join_tokens: Some(tokens()),
            root_rotation: Some(RootRotation { ca_key: "key".into(), ..Default::default() }),
            ..RootCa::default()
        }),
        blacklisted_certificates: [("old".to_owned(), ended(8)), ("recent".to_owned(), ended(6))]
            .into(),
        network_bootstrap_keys: vec![EncryptionKey::default()],
        unlock_keys: vec![EncryptionKey::default()],
        encryption_key_lamport_clock: 7,
        fips: true,
        ..wire::Cluster::default()
    };
    write(&View::default(), |transaction| transaction.create(Cluster::from(cluster))).unwrap()
}

pub(super) fn update(
    view: &View,
    version: u64,
    spec: ClusterSpec,
    rotation: KeyRotation,
) -> Result<View, Error> {
    let valid = ValidCluster::try_from(Some(spec))?;
    let mut random = StdRng::seed_from_u64(2);
    write(view, |transaction| {
        cluster::update(transaction, "c1", version, valid, rotation, NOW, &mut random)
    })
}

fn found(view: &View) -> &Cluster {
    cluster::get(view, "c1").expect("it is stored")
}

#[track_caller]
fn check(spec: ClusterSpec, expected: &str) {
    let outcome = update(&stored(), 1, spec, KeyRotation::default());
    assert_eq!(outcome.map_or_else(|error| refusal(&error), |_| "done".to_owned()), expected);
}

#[test]
fn specs_are_checked() {
    let expiry = |seconds, nanos, expected: &str| {
        let expiry = Some(Duration { seconds, nanos });
        check(authority(|config| config.node_cert_expiry = expiry), expected);
    };
    check(spec(|_| {}), "done");
    expiry(1800, 0, "done");
    expiry(1799, 999_999_999, "IA: minimum certificate expiry time is: 30m0s");
    expiry(0, 0, "IA: minimum certificate expiry time is: 30m0s");
    expiry(-3600, 0, "IA: minimum certificate expiry time is: 30m0s");
    expiry(i64::MAX, 0, "IA: invalid argument");
    let heartbeat = |nanos, expected: &str| {
        let heartbeat_period = Some(Duration { seconds: 0, nanos });
        check(spec(|spec| spec.dispatcher = Some(DispatcherConfig { heartbeat_period })), expected);
    };
    heartbeat(-1, "IA: heartbeat time period cannot be a negative duration");
    heartbeat(1, "done");
    check(
        spec(|spec| spec.annotations = Some(named("other"))),
        "IA: modification of cluster name is not allowed",
    );
    check(spec(|spec| spec.annotations = None), "IA: modification of cluster name is not allowed");
    check(
        authority(|config| config.signing_ca_key = "key".into()),
        "IA: if a signing CA key is provided, the signing CA cert must also be provided",
    );
    let missing = ValidCluster::try_from(None).expect_err("there is no spec");
    assert_eq!(refusal(&missing), "IA: invalid argument");
}

#[test]
#[expect(deprecated, reason = "old clients set it")]
fn acceptance_policy_allows_only_bcrypt() {
    use wire::acceptance_policy::{RoleAdmissionPolicy, role_admission_policy::Secret};
    let hashed = |algorithm: &str| {
        let secret = Some(Secret { alg: algorithm.to_owned(), ..Secret::default() });
        let policies = vec![RoleAdmissionPolicy { secret, ..RoleAdmissionPolicy::default() }];
        spec(|spec| spec.acceptance_policy = Some(wire::AcceptancePolicy { policies }))
    };
    check(hashed("BCrypt"), "done");
    check(hashed("md5"), "IA: hashing algorithm is not supported: md5");
}

#[test]
fn unlock_key_is_created_kept_and_rotated() {
    let locked =
        spec(|spec| spec.encryption_config = Some(EncryptionConfig { auto_lock_managers: true }));
    let key = |view: &View| actors_security::ca::logic::calls::unlock_key(view).unwrap().unlock_key;
    let version = |view: &View| found(view).meta.version;
    let first = update(&stored(), 1, locked.clone(), KeyRotation::default()).unwrap();
    assert_eq!(key(&first).len(), 32);
    let mut cluster = found(&first).clone();
    Arc::make_mut(&mut cluster.rest).unlock_keys[1].key = vec![7; 32].into();
    let view = write(&first, |transaction| transaction.update(cluster)).unwrap();
    for rotates in [false, true] {
        let rotation = KeyRotation { manager_unlock_key: rotates, ..KeyRotation::default() };
        let next = update(&view, version(&view), locked.clone(), rotation).unwrap();
        assert_eq!((key(&next).len(), key(&next) != key(&view)), (32, rotates));
    }
}

#[test]
fn cluster_with_locked_managers_can_be_updated_and_unlocked() {
    let mut cluster = found(&stored()).clone();
    let locked = |locks| {
        spec(|spec| spec.encryption_config = Some(EncryptionConfig { auto_lock_managers: locks }))
    };
    cluster.spec = Arc::new(locked(true));
    let key = |subsystem: &str| EncryptionKey { subsystem: subsystem.into(), ..Default::default() };
    Arc::make_mut(&mut cluster.rest).unlock_keys = vec![key("other"), key("swarm-manager")];
    let view = write(&View::default(), |transaction| transaction.create(cluster)).unwrap();
    let keys = |spec| {
        let view = update(&view, 1, spec, KeyRotation::default()).unwrap();
        found(&view).rest.unlock_keys.len()
    };
    let mut other = locked(true);
    other.orchestration = Some(wire::OrchestrationConfig::default());
    assert_eq!(keys(other), 2);
    assert_eq!(keys(locked(false)), 1);
}

/// SwarmKit's managers would reject every later update.
#[test]
fn engine_managers_require_a_certificate_validity_of_an_hour() {
    let plugin =
        |name: &str| wire::PluginDescription { r#type: name.into(), name: "process".into() };
    for (role, plugins, expected) in [
        (NodeRole::Manager, vec![plugin("Runtime")], "done"),
        // It runs containers in an engine, and is not one.
        (NodeRole::Manager, vec![plugin("Network"), plugin("Runtime")], "done"),
        (NodeRole::Worker, vec![], "done"),
        (
            NodeRole::Manager,
            vec![],
            "FP: minimum certificate expiry time is 1h0m0s in a cluster with managers of Docker or SwarmKit",
        ),
    ] {
        let engine = Some(wire::EngineDescription { plugins, ..Default::default() });
        let node = wire::Node {
            id: "n1".to_owned(),
            spec: Some(wire::NodeSpec { desired_role: role.into(), ..Default::default() }),
            description: Some(wire::NodeDescription { engine, ..Default::default() }),
            ..Default::default()
        };
        let view = write(&stored(), |transaction| transaction.create(Node::from(node))).unwrap();
        let expiry = |seconds| {
            let expiry = Some(Duration { seconds, nanos: 0 });
            let spec = authority(|config| config.node_cert_expiry = expiry);
            let outcome = update(&view, 1, spec, KeyRotation::default());
            outcome.map_or_else(|error| refusal(&error), |_| "done".to_owned())
        };
        assert_eq!(expiry(1800), expected);
        assert_eq!(expiry(3600), "done");
    }
}

#[test]
fn ids_and_versions_are_checked() {
    let text = |outcome: Result<View, Error>| refusal(&outcome.expect_err("refused"));
    let rotation = KeyRotation::default();
    assert_eq!(text(update(&stored(), 9, spec(|_| {}), rotation)), "UK: update out of sequence");
    let nowhere = View::default();
    assert_eq!(text(update(&nowhere, 1, spec(|_| {}), rotation)), "NF: cluster c1 not found");
    let unnamed = cluster::get(&nowhere, "").expect_err("no id");
    assert_eq!(refusal(&unnamed), "IA: invalid argument");
}

#[test]
fn tokens_change_only_when_asked() {
    let old = tokens();
    let rotated = |worker_join_token, manager_join_token| {
        let rotation =
            KeyRotation { worker_join_token, manager_join_token, manager_unlock_key: false };
        let view = update(&stored(), 1, spec(|_| {}), rotation).unwrap();
        let new = found(&view).root_ca.join_tokens.clone().unwrap();
        for token in [&new.worker, &new.manager] {
            let token: JoinToken = token.parse().expect("a token");
            assert_eq!(token.digest, RootDigest([7; 32]));
        }
        (new.worker != old.worker, new.manager != old.manager)
    };
    assert_eq!(rotated(false, false), (false, false));
    assert_eq!(rotated(true, false), (true, false));
    assert_eq!(rotated(false, true), (false, true));
}

#[test]
fn responses_contain_no_keys() {
    let view = stored();
    let shown = cluster::to_response(found(&view));
    let config = shown.spec.and_then(|spec| spec.ca_config).unwrap();
    assert!(config.signing_ca_cert.is_empty() && config.signing_ca_key.is_empty());
    let root = shown.root_ca.unwrap();
    assert!(root.ca_key.is_empty() && root.root_rotation.unwrap().ca_key.is_empty());
    assert_eq!(root.ca_cert, "certificate");
    assert_eq!(root.join_tokens, Some(tokens()));
    assert!(shown.network_bootstrap_keys.is_empty() && shown.unlock_keys.is_empty());
    assert_eq!((shown.encryption_key_lamport_clock, shown.fips), (0, false));
    assert_eq!(shown.default_address_pool, ["10.0.0.0/8"]);
    assert_eq!((shown.subnet_size, shown.vxlanudp_port), (24, 4789));
}

#[test]
fn update_drops_certificates_that_expired_long_ago() {
    let view = update(&stored(), 1, spec(|_| {}), KeyRotation::default()).unwrap();
    let kept_out: Vec<_> = found(&view).rest.blacklisted_certificates.keys().collect();
    assert_eq!(kept_out, ["recent"]);
}

#[test]
fn root_key_survives_an_update_and_the_spec_keeps_no_copy() {
    let view = stored();
    let shown = cluster::to_response(found(&view)).spec.unwrap();
    let view = update(&view, 1, shown, KeyRotation::default()).unwrap();
    let config = found(&view).spec.ca_config.clone().unwrap();
    assert!(config.signing_ca_key.is_empty() && config.signing_ca_cert.is_empty());
    assert_eq!(found(&view).root_ca.ca_key, "key");
}

#[test]
fn update_without_the_exec_setting_keeps_it() {
    let mut view = stored();
    for (sent, expected) in [(Some(false), false), (None, false), (Some(true), true)] {
        let version = cluster::get(&view, "c1").unwrap().meta.version;
        let spec = spec(|spec| spec.exec = sent);
        view = update(&view, version, spec, KeyRotation::default()).unwrap();
        assert_eq!(cluster::get(&view, "c1").unwrap().spec.exec, Some(expected));
    }
}

/// Updates the cluster with this value of `encrypt_networks`. Docker's clients send `None`.
fn send_encryption(view: &View, sent: Option<bool>) -> Result<View, Error> {
    let spec = spec(|spec| spec.encrypt_networks = sent);
    update(view, found(view).meta.version, spec, KeyRotation::default())
}

#[test]
fn encryption_ends_only_on_request() {
    let mut view = stored();
    // Three updates in a row: one turns encryption on, Docker's client omits the field, and one turns it off.
    for (sent, expected) in [(Some(true), true), (None, true), (Some(false), false)] {
        view = send_encryption(&view, sent).unwrap();
        assert_eq!(found(&view).spec.encrypt_networks, Some(expected));
    }
}

#[test]
fn encryption_is_refused_while_a_node_that_cannot_encrypt_has_containers_in_networks() {
    // A node that has reported no description has no tunnel key, so it cannot encrypt.
    let node_without_key = wire::Node { id: "n".into(), ..Default::default() };
    // A network without a driver counts as an overlay network, and is not encrypted.
    let network = Some(wire::Network::default());
    let running = wire::TaskStatus { state: wire::TaskState::Running.into(), ..Default::default() };
    let task = wire::Task {
        id: "t".into(),
        node_id: "n".into(),
        networks: vec![wire::NetworkAttachment { network, ..Default::default() }],
        status: Some(running),
        ..Default::default()
    };
    let mut tx = Transaction::begin(&stored());
    tx.create(Node::from(node_without_key)).unwrap();
    tx.create(protocol::objects::Task::from(task)).unwrap();

    let refusal = send_encryption(&tx, Some(true)).unwrap_err().to_string();

    assert!(refusal.starts_with("node n has containers in overlay networks"), "{refusal}");
}
