//! Every method with every kind of caller, against a table that was written from the wire protocol
//! and does not use `protocol::rpc`.

mod deployer;
mod inputs;
mod operators;

use std::collections::BTreeMap;

use actors_state::store::{Transaction, View};
use prost_types::Timestamp;
use protocol::{
    objects::{Cluster as Settings, Node},
    rpc::{RPCS, Rpc, find},
    wire::{self, BlacklistedCertificate, NodeRole},
};

use crate::{
    access::logic::{
        AccessDenied, ApiListener, Caller, CertificateRejected, ClusterContext, ForwardedIdentity,
        PeerCertificate, RENEWABLE_SECONDS, RpcCall, authorize, forwarded_subject, may_forward,
        may_stay_connected,
    },
    ca::logic::{Subject, Validity, is_early},
};

const NOW: i64 = 1_000_000_000;
const VALID: Validity = Validity { not_before_seconds: NOW - 10, not_after_seconds: NOW };
/// When the store was last written.
const WRITTEN: i64 = NOW - 100_000;
/// Valid for ten days, as the CA issues them, and created before or after the store was written.
const OLDER: Validity = made(WRITTEN - 61);
const BARELY_OLDER: Validity = made(WRITTEN - 60);
const NEWER: Validity = made(WRITTEN + 1);
const EXPIRED: Validity =
    Validity { not_before_seconds: 0, not_after_seconds: NOW - RENEWABLE_SECONDS };
/// Issued by a leader whose clock was ahead.
const EARLY: Validity = made(NOW + 2 * 60 * 60);
const ENDED: Validity =
    Validity { not_before_seconds: 0, not_after_seconds: NOW - RENEWABLE_SECONDS - 1 };

/// The result of each kind of caller for each kind of method.
#[rustfmt::skip]
const TABLE: &[(&str, [&str; 6])] = &[
    // caller                       root                   open                   nodes                  managers               managers here          members
    ("anonymous",                   ["stranger",            "stranger",            "no certificate",      "no certificate",      "no certificate",      "no certificate"]),
    ("worker",                      ["worker",              "worker",              "worker",              "no role",             "no role",             "no role"]),
    ("manager",                     ["manager",             "manager",             "manager",             "manager",             "manager",             "manager"]),
    ("demoted manager",             ["manager",             "manager",             "manager",             "demoted",             "demoted",             "manager"]),
    ("promoted since",              ["manager",             "manager",             "manager",             "demoted",             "demoted",             "manager"]),
    ("demoted, barely older",       ["manager",             "manager",             "manager",             "demoted",             "demoted",             "manager"]),
    ("founder of another make",     ["manager",             "manager",             "manager",             "manager",             "manager",             "manager"]),
    ("manager not in the store",    ["manager",             "manager",             "manager",             "manager",             "manager",             "manager"]),
    ("manager removed long ago",    ["manager",             "manager",             "manager",             "demoted",             "demoted",             "manager"]),
    ("other cluster",               ["stranger",            "stranger",            "organization",        "organization",        "organization",        "organization"]),
    ("removed worker",              ["stranger",            "stranger",            "removed",             "removed",             "removed",             "removed"]),
    ("removed manager",             ["stranger",            "stranger",            "removed",             "removed",             "removed",             "removed"]),
    ("expired worker",              ["stranger",            "renewal",             "expired",             "expired",             "expired",             "expired"]),
    ("expired manager",             ["stranger",            "renewal",             "expired",             "expired",             "expired",             "manager"]),
    ("expired, demoted",            ["stranger",            "renewal",             "expired",             "expired",             "expired",             "expired"]),
    ("expired long ago",            ["stranger",            "ended",               "ended",               "ended",               "ended",               "ended"]),
    ("expired, removed",            ["stranger",            "removed",             "removed",             "removed",             "removed",             "removed"]),
    ("expired, not in the store",   ["stranger",            "unknown",             "unknown",             "unknown",             "unknown",             "unknown"]),
    ("expired, other cluster",      ["stranger",            "organization",        "organization",        "organization",        "organization",        "organization"]),
    ("early worker",                ["stranger",            "renewal",             "early",               "early",               "early",               "early"]),
    ("early manager",               ["stranger",            "renewal",             "early",               "early",               "early",               "manager"]),
    ("early, removed",              ["stranger",            "removed",             "removed",             "removed",             "removed",             "removed"]),
    ("anonymous, forwarded",        ["stranger",            "stranger",            "blank",               "blank",               "blank",               "blank"]),
    ("half a name, forwarded",      ["stranger",            "stranger",            "blank",               "blank",               "blank",               "blank"]),
    ("worker, forwarded",           ["worker",              "worker",              "worker",              "named role",          "named role",          "named role"]),
    ("manager, forwarded",          ["manager",             "manager",             "manager",             "manager",             "manager",             "manager"]),
    ("odd role, forwarded",         ["stranger",            "stranger",            "named role",          "named role",          "named role",          "named role"]),
    ("demoted manager, forwarded",  ["manager",             "manager",             "manager",             "demoted",             "demoted",             "demoted"]),
    ("unknown manager, forwarded",  ["manager",             "manager",             "manager",             "demoted",             "demoted",             "demoted"]),
    ("other cluster, forwarded",    ["stranger",            "stranger",            "named organization",  "named organization",  "named organization",  "named organization"]),
    ("removed manager, forwarded",  ["stranger",            "stranger",            "removed",             "removed",             "removed",             "removed"]),
    ("manager, worker's claim", ["stranger",            "stranger",            "forwarder",           "forwarder",           "forwarder",           "forwarder"]),
    ("manager, expired worker's claim", ["stranger",            "stranger",            "forwarder",           "forwarder",           "forwarder",           "forwarder"]),
    ("manager, other cluster's claim", ["stranger",            "stranger",            "forwarder",           "forwarder",           "forwarder",           "forwarder"]),
    ("worker, removed manager's word", ["stranger",            "stranger",            "forwarder removed",   "forwarder removed",   "forwarder removed",   "forwarder removed"]),
    ("worker, demoted manager's word", ["stranger",            "stranger",            "forwarder demoted",   "forwarder demoted",   "forwarder demoted",   "named role"]),
    ("worker, expired manager's word", ["stranger",            "expired",             "expired",             "expired",             "expired",             "expired"]),
    ("worker, early manager's word", ["stranger",            "early",               "early",               "early",               "early",               "early"]),
];

const KINDS: [&str; 7] =
    ["root", "open", "nodes", "managers", "managers here", "members", "viewers"];

/// No node has a viewer, so these methods are like those for nodes, but only for the managers in the store.
fn outcome_for_viewers(caller: &str, for_nodes: &'static str) -> &'static str {
    let managers = ["manager", "manager, forwarded"];
    let is_node = ["worker", "manager"].contains(&for_nodes);
    if is_node && !managers.contains(&caller) { "no viewer" } else { for_nodes }
}

/// A certificate on a connection that is made now.
fn certificate_of(subject: &Subject, window: Validity) -> PeerCertificate<'_> {
    PeerCertificate {
        subject,
        window,
        is_early: is_early(window, &Timestamp { seconds: NOW, nanos: 0 }),
    }
}

const fn made(seconds: i64) -> Validity {
    Validity {
        not_before_seconds: seconds - 60 * 60,
        not_after_seconds: seconds + 10 * 24 * 60 * 60,
    }
}

fn subject(node: &str, role: NodeRole, cluster: &str) -> Subject {
    Subject { node_id: node.into(), role, cluster_id: cluster.into() }
}

fn named(node: &str, unit: &str, cluster: &str) -> ForwardedIdentity {
    ForwardedIdentity {
        common_name: node.to_owned(),
        organization: cluster.to_owned(),
        units: vec![unit.to_owned()],
    }
}

/// A cluster with a worker, two managers, the founder of another implementation, a former manager,
/// and two removed nodes.
fn view() -> View {
    let mut tx = Transaction::begin(&View::default());
    let annotations = wire::Annotations { name: "default".to_owned(), ..Default::default() };
    let removed = |id: &str| (id.to_owned(), BlacklistedCertificate::default());
    let cluster = wire::Cluster {
        id: "ours".to_owned(),
        spec: Some(wire::ClusterSpec { annotations: Some(annotations), ..Default::default() }),
        blacklisted_certificates: ["gone-w", "gone-m"].map(removed).into(),
        ..Default::default()
    };
    tx.create(Settings::from(cluster)).expect("created");
    for (id, role, desired_role) in [
        ("w", NodeRole::Worker, NodeRole::Worker),
        ("m", NodeRole::Manager, NodeRole::Manager),
        // It is about to be demoted, and still a manager.
        ("m2", NodeRole::Manager, NodeRole::Worker),
        // SwarmKit creates the first node with these roles.
        ("founder", NodeRole::Worker, NodeRole::Manager),
        ("was-m", NodeRole::Worker, NodeRole::Worker),
    ] {
        let spec = wire::NodeSpec { desired_role: desired_role.into(), ..Default::default() };
        let role = role.into();
        let node = wire::Node { id: id.to_owned(), role, spec: Some(spec), ..Default::default() };
        tx.create(Node::from(node)).expect("created");
    }
    tx.seal(1, Timestamp { seconds: WRITTEN, nanos: 0 }).view
}

/// Returns the certificate that a caller presents, and the caller that it names.
fn shown(caller: &str) -> (Option<(Subject, Validity)>, Option<ForwardedIdentity>) {
    use NodeRole::{Manager, Worker};
    let (manager, worker) = (subject("m", Manager, "ours"), subject("w", Worker, "ours"));
    let of_manager = named("m2", "swarm-manager", "ours");
    let of_worker = named("w", "swarm-worker", "ours");
    let passed_on = |forwarded| (Some((manager.clone(), VALID)), Some(forwarded));
    let alone = |subject, window| (Some((subject, window)), None);
    let claimed = |subject, window, claim| (Some((subject, window)), Some(claim));
    match caller {
        "anonymous" => (None, None),
        "worker" => alone(worker, VALID),
        "manager" => alone(manager, VALID),
        "demoted manager" => alone(subject("was-m", Manager, "ours"), OLDER),
        "promoted since" => alone(subject("was-m", Manager, "ours"), NEWER),
        "demoted, barely older" => alone(subject("was-m", Manager, "ours"), BARELY_OLDER),
        "founder of another make" => alone(subject("founder", Manager, "ours"), VALID),
        "manager not in the store" => alone(subject("m9", Manager, "ours"), VALID),
        "manager removed long ago" => alone(subject("m9", Manager, "ours"), OLDER),
        "other cluster" => alone(subject("m", Manager, "theirs"), VALID),
        "removed worker" => alone(subject("gone-w", Worker, "ours"), VALID),
        "removed manager" => alone(subject("gone-m", Manager, "ours"), VALID),
        "expired worker" => alone(worker, EXPIRED),
        "expired manager" => alone(manager, EXPIRED),
        "expired, demoted" => alone(subject("was-m", Manager, "ours"), EXPIRED),
        "expired long ago" => alone(worker, ENDED),
        "expired, removed" => alone(subject("gone-w", Worker, "ours"), EXPIRED),
        "expired, not in the store" => alone(subject("w9", Worker, "ours"), EXPIRED),
        "expired, other cluster" => alone(subject("w", Worker, "theirs"), EXPIRED),
        "early worker" => alone(worker, EARLY),
        "early manager" => alone(manager, EARLY),
        "early, removed" => alone(subject("gone-w", Worker, "ours"), EARLY),
        "anonymous, forwarded" => passed_on(ForwardedIdentity::default()),
        "half a name, forwarded" => passed_on(named("m2", "", "ours")),
        "worker, forwarded" => passed_on(of_worker),
        "manager, forwarded" => passed_on(of_manager),
        "odd role, forwarded" => passed_on(named("m2", "swarm-ca", "ours")),
        "demoted manager, forwarded" => passed_on(named("was-m", "swarm-manager", "ours")),
        "unknown manager, forwarded" => passed_on(named("m9", "swarm-manager", "ours")),
        "other cluster, forwarded" => passed_on(named("m2", "swarm-manager", "theirs")),
        "removed manager, forwarded" => passed_on(named("gone-m", "swarm-manager", "ours")),
        "manager, worker's claim" => claimed(worker, VALID, of_manager),
        "manager, expired worker's claim" => claimed(worker, EXPIRED, of_manager),
        "manager, other cluster's claim" => {
            claimed(subject("m", Manager, "theirs"), VALID, of_manager)
        }
        "worker, removed manager's word" => {
            claimed(subject("gone-m", Manager, "ours"), VALID, of_worker)
        }
        "worker, demoted manager's word" => {
            claimed(subject("was-m", Manager, "ours"), OLDER, of_worker)
        }
        "worker, expired manager's word" => claimed(manager, EXPIRED, of_worker),
        "worker, early manager's word" => claimed(manager, EARLY, of_worker),
        other => panic!("no caller is named {other}"),
    }
}

/// Authorizes a caller of the table on a listener.
fn judged(rpc: &Rpc, listener: ApiListener, caller: &str) -> Result<Caller, AccessDenied> {
    let (view, own, now) = world();
    let (certificate, forwarded) = shown(caller);
    let certificate =
        certificate.as_ref().map(|(subject, window)| certificate_of(subject, *window));
    let call = RpcCall { rpc, listener, certificate, forwarded: forwarded.as_ref() };
    authorize(&call, ClusterContext { own: &own, view: &view, now: &now })
}

fn world() -> (View, Subject, Timestamp) {
    let own = subject("me", NodeRole::Manager, "ours");
    (view(), own, Timestamp { seconds: NOW, nanos: 0 })
}

fn word(judged: &Result<Caller, AccessDenied>) -> &'static str {
    match judged {
        Ok(Caller::LocalNode(_)) => "own",
        Ok(Caller::Node { role: NodeRole::Worker, .. }) => "worker",
        Ok(Caller::Node { role: NodeRole::Manager, .. }) => "manager",
        Ok(Caller::Expired(_)) => "renewal",
        Ok(Caller::Anonymous) => "stranger",
        Err(AccessDenied::Peer(CertificateRejected::NoCertificate)) => "no certificate",
        Err(AccessDenied::Peer(CertificateRejected::Removed(_))) => "removed",
        Err(AccessDenied::Peer(CertificateRejected::Unknown(_))) => "unknown",
        Err(AccessDenied::Peer(CertificateRejected::Organization(_))) => "organization",
        Err(AccessDenied::Peer(CertificateRejected::Role(_))) => "no role",
        Err(AccessDenied::Peer(CertificateRejected::Demoted(_))) => "demoted",
        Err(AccessDenied::Peer(CertificateRejected::NoViewer(_))) => "no viewer",
        Err(AccessDenied::Forwarder(CertificateRejected::Removed(_))) => "forwarder removed",
        Err(AccessDenied::Forwarder(CertificateRejected::Demoted(_))) => "forwarder demoted",
        Err(AccessDenied::Forwarder(_)) => "forwarder",
        Err(AccessDenied::Blank) => "blank",
        Err(AccessDenied::ForwardedRole(_)) => "named role",
        Err(AccessDenied::ForwardedOrganization(_)) => "named organization",
        Err(AccessDenied::Expired(_)) => "expired",
        Err(AccessDenied::Early(_)) => "early",
        Err(AccessDenied::Ended { .. }) => "ended",
        Ok(Caller::Operator { .. }) => "operator",
        Err(AccessDenied::UnknownOperator) => "unknown operator",
        Err(AccessDenied::OperatorRole { .. }) => "too low",
        Err(AccessDenied::ForNodes) => "for nodes",
    }
}

/// The kind of each method, by its path.
fn kinds() -> BTreeMap<&'static str, usize> {
    let rows = include_str!("../access.tsv").lines().skip(1);
    rows.map(|row| {
        let (path, kind) = row.split_once('\t').expect("two columns");
        let (kind, _) = kind.split_once('\t').expect("three columns");
        (path, KINDS.iter().position(|known| *known == kind).expect("a kind"))
    })
    .collect()
}

#[test]
fn every_method_handles_every_caller_as_in_the_table() {
    let kinds = kinds();
    let paths: Vec<_> = RPCS.iter().map(|rpc| rpc.path).collect();
    assert_eq!(paths.len(), kinds.len(), "the table has as many rows");
    for rpc in RPCS {
        let kind = *kinds.get(rpc.path).expect("the table has every method");
        for (caller, outcomes) in TABLE {
            let found = word(&judged(rpc, ApiListener::Network, caller));
            let expected = outcomes.get(kind).copied();
            let expected = expected.unwrap_or_else(|| outcome_for_viewers(caller, outcomes[2]));
            assert_eq!(found, expected, "{caller} calls {}", rpc.path);
        }
    }
}

#[test]
fn caller_on_the_control_socket_is_this_node() {
    for rpc in RPCS {
        for (caller, _) in TABLE {
            let judged = judged(rpc, ApiListener::Socket, caller);
            assert_eq!(judged, Ok(Caller::LocalNode("me".into())), "{caller} calls {}", rpc.path);
        }
    }
}

#[test]
fn caller_is_identified_by_its_certificate_or_a_manager() {
    let renew = find("/docker.swarmkit.v1.NodeCA/IssueNodeCertificate").expect("a method");
    for (caller, node) in [
        ("worker", Some("w")),
        ("worker, forwarded", Some("w")),
        ("manager, forwarded", Some("m2")),
        ("manager, worker's claim", None),
        ("manager, expired worker's claim", None),
        ("expired worker", Some("w")),
        ("anonymous, forwarded", None),
        ("worker, removed manager's word", None),
    ] {
        let judged = judged(renew, ApiListener::Network, caller).expect("it may ask");
        assert_eq!(judged.node(), node.map(Into::into).as_ref(), "{caller}");
    }
}

/// The manager that brings a new member up to date may have to renew its own certificate first.
#[test]
fn member_with_an_empty_store_rejects_no_unknown_node() {
    let (_, own, now) = world();
    for (method, role, expected) in [
        ("Raft/StreamRaftMessage", NodeRole::Manager, "manager"),
        ("Raft/StreamRaftMessage", NodeRole::Worker, "expired"),
        ("NodeCA/IssueNodeCertificate", NodeRole::Manager, "renewal"),
        ("Control/ListNodes", NodeRole::Manager, "expired"),
    ] {
        let rpc = find(&format!("/docker.swarmkit.v1.{method}")).expect("a method");
        let subject = subject("m", role, "ours");
        let certificate = Some(certificate_of(&subject, EXPIRED));
        let call = RpcCall { rpc, listener: ApiListener::Network, certificate, forwarded: None };
        let judged =
            authorize(&call, ClusterContext { own: &own, view: &View::default(), now: &now });
        assert_eq!(word(&judged), expected, "{method}");
    }
}

#[test]
fn denied_calls_have_the_texts_of_swarmkit() {
    const DENIED: &str = "Permission denied: ";
    const PEER: &str = "Permission denied: unauthorized peer role: rpc error: code = \
                        PermissionDenied desc = ";
    const FORWARDER: &str = "Permission denied: unauthorized forwarder role: rpc error: code = \
                             PermissionDenied desc = ";
    // The text is the same for a removed caller and for a removed manager that forwards a call.
    const REMOVED: &str = "Permission denied: node gone-m was removed from swarm";
    #[rustfmt::skip]
    let rows = [
        ("Dispatcher/Session", "anonymous", PEER, "no client certificates in request"),
        ("Dispatcher/Session", "removed manager", PEER, REMOVED),
        ("Control/ListNodes", "removed manager, forwarded", PEER, REMOVED),
        ("Control/ListNodes", "worker, removed manager's word", FORWARDER, REMOVED),
        ("Dispatcher/Session", "other cluster", PEER,
            "Permission denied: remote certificate not part of organization: ours"),
        ("Control/ListNodes", "worker", PEER,
            "Permission denied: remote certificate not part of OUs: [swarm-manager]"),
        ("Control/ListNodes", "demoted manager", PEER,
            "Permission denied: node was-m is no longer a manager"),
        ("Control/ListNodes", "anonymous, forwarded", DENIED,
            "missing information in forwarded request"),
        ("Control/ListNodes", "worker, forwarded", DENIED,
            "unauthorized forwarded role, expecting: [swarm-manager]"),
        ("Dispatcher/Session", "odd role, forwarded", DENIED,
            "unauthorized forwarded role, expecting: [swarm-worker swarm-manager]"),
        ("Control/ListNodes", "other cluster, forwarded", DENIED,
            "organization mismatch, expecting: ours"),
        ("Dispatcher/Session", "expired worker", DENIED,
            "the certificate of node w has expired and can only be renewed"),
        ("Dispatcher/Session", "early worker", DENIED,
            "the certificate of node w is not valid yet: it is good for its renewal and nothing else; \
             check the clocks of that node and of the managers"),
        ("Dispatcher/Session", "expired long ago", DENIED,
            "the clock of this manager says 2001-09-09T01:46:40Z, more than a year after the certificate of node w \
             expired: if that date is wrong, correct the clock; otherwise the node has to join again, \
             with a token"),
    ];
    for (method, caller, before, text) in rows {
        let rpc = find(&format!("/docker.swarmkit.v1.{method}")).expect("a method");
        let refused =
            judged(rpc, ApiListener::Network, caller).expect_err("it is refused").to_string();
        assert_eq!(refused, format!("{before}{text}"), "{caller} calls {method}");
    }
}

#[test]
fn only_a_manager_of_this_cluster_can_forward_calls() {
    let own = subject("me", NodeRole::Manager, "ours");
    for (node, role, cluster, expected) in [
        ("m", NodeRole::Manager, "ours", true),
        ("w", NodeRole::Worker, "ours", false),
        ("m", NodeRole::Manager, "theirs", false),
    ] {
        let subject = subject(node, role, cluster);
        let certificate = certificate_of(&subject, VALID);
        assert_eq!(may_forward(certificate, &own), expected, "{node} {cluster}");
    }
}

/// What a follower tells the leader about a caller: its node ID, that it has no certificate, or
/// nothing because the call is denied.
#[test]
fn forwarding_does_not_make_an_expired_certificate_valid() {
    let (view, own, now) = world();
    let forwarded_as = |path: &str, caller: &str| {
        let (certificate, _) = shown(caller);
        let certificate =
            certificate.as_ref().map(|(subject, window)| certificate_of(subject, *window));
        let rpc = find(path).expect("a method");
        let call = RpcCall { rpc, listener: ApiListener::Network, certificate, forwarded: None };
        let cluster = ClusterContext { own: &own, view: &view, now: &now };
        match forwarded_subject(&call, cluster) {
            Ok(subject) => subject.map_or("anonymous".to_owned(), |one| one.node_id.to_string()),
            Err(denied) => word(&Err(denied)).to_owned(),
        }
    };
    let renew = "/docker.swarmkit.v1.NodeCA/IssueNodeCertificate";
    let root = "/docker.swarmkit.v1.CA/GetRootCACertificate";
    let session = "/docker.swarmkit.v1.Dispatcher/Session";
    let control = "/docker.swarmkit.v1.Control/ListNodes";
    for (path, caller, expected) in [
        // Callers that the leader would reject anyway are rejected here.
        (session, "anonymous", "no certificate"),
        (renew, "anonymous", "anonymous"),
        (session, "worker", "w"),
        // The leader has the newer list of removed nodes, and rejects them itself.
        (session, "removed worker", "gone-w"),
        (session, "manager removed long ago", "m9"),
        (control, "manager not in the store", "m9"),
        (control, "manager removed long ago", "demoted"),
        (session, "other cluster", "m"),
        (session, "expired worker", "expired"),
        (session, "expired, removed", "removed"),
        (renew, "expired worker", "w"),
        (renew, "expired long ago", "ended"),
        (session, "early worker", "early"),
        (renew, "early worker", "w"),
        (renew, "expired, removed", "removed"),
        (renew, "expired, other cluster", "organization"),
        (root, "expired worker", "anonymous"),
        (root, "expired, removed", "anonymous"),
    ] {
        assert_eq!(forwarded_as(path, caller), expected, "{caller} calls {path}");
    }
}

#[test]
fn connections_stay_open_while_their_certificates_are_accepted() {
    let (view, ..) = world();
    for (caller, on_leader, on_others) in [
        ("worker", true, true),
        ("manager", true, true),
        ("manager not in the store", true, true),
        ("founder of another make", true, true),
        ("demoted manager", false, false),
        // A manager that is behind trusts certificates that are newer than its data.
        ("promoted since", false, true),
        ("removed worker", false, false),
        ("removed manager", false, false),
        // These connections were made for a renewal, or by a member of the raft group.
        ("expired worker", true, true),
        ("expired manager", true, true),
        ("early worker", true, true),
        ("expired, demoted", false, false),
        ("expired, removed", false, false),
    ] {
        let (certificate, _) = shown(caller);
        let (subject, window) = certificate.expect("it has one");
        let certificate = certificate_of(&subject, window);
        let at = |seconds| Timestamp { seconds, nanos: 0 };
        for (leads, expected) in [(true, on_leader), (false, on_others)] {
            let stays = may_stay_connected(certificate, &view, leads, [&at(NOW - 1), &at(NOW)]);
            assert_eq!(stays, expected, "{caller}, leads: {leads}");
        }
        let ends = window.not_after_seconds;
        let stays = may_stay_connected(certificate, &view, true, [&at(ends), &at(ends + 1)]);
        assert!(!stays, "{caller} at the end");
    }
}
