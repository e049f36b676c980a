//! Every method with every kind of operator, against the last column of the table.

use protocol::{
    objects::{Kind, Resource},
    operator::{Operator, OperatorRole},
};

use super::*;
use crate::access::logic::operator::{self, KnownOperator};

const ROLES: [OperatorRole; 3] =
    [OperatorRole::Viewer, OperatorRole::Deployer, OperatorRole::Admin];

/// A cluster with an operator of each role, which is also its name, its key and the ID of its resource.
fn with_operators() -> View {
    let mut tx = Transaction::begin(&view());
    let annotations =
        Some(wire::Annotations { name: protocol::operator::KIND.into(), ..Default::default() });
    let kind = wire::Extension { id: "kind".into(), annotations, ..Default::default() };
    tx.create(protocol::objects::Extension::from(kind)).unwrap();
    for role in ROLES {
        let operator =
            Operator { name: role.to_string(), role, public_key: role.name().into(), grants: None };
        tx.create(Resource::from(wire::Resource {
            id: role.to_string(),
            ..operator.to_resource()
        }))
        .unwrap();
    }
    tx.seal(2, Timestamp { seconds: WRITTEN, nanos: 0 }).view
}

fn known(view: &View, role: OperatorRole) -> KnownOperator {
    KnownOperator::find(view, role.name(), role.name().as_bytes()).expect("it is stored")
}

/// The result on the leader, when a node forwards a call of an operator.
fn forwarded(rpc: &Rpc, by: &Subject, known: &KnownOperator, view: &View) -> &'static str {
    let (_, own, now) = world();
    let cluster = ClusterContext { own: &own, view, now: &now };
    let (certificate, named) = (Some(certificate_of(by, VALID)), known.forwarded(cluster));
    word(&authorize(
        &RpcCall { rpc, listener: ApiListener::Network, certificate, forwarded: Some(&named) },
        cluster,
    ))
}

#[test]
fn every_method_handles_every_operator_as_in_the_table() {
    let view = with_operators();
    let [manager, worker] = [("m", NodeRole::Manager), ("w", NodeRole::Worker)]
        .map(|(id, role)| subject(id, role, "ours"));
    for row in include_str!("../access.tsv").lines().skip(1) {
        let [path, _, lowest] = Vec::from_iter(row.split('\t'))[..] else { panic!("{row}") };
        let rpc = find(path).expect("a method");
        let or_stranger =
            |word| if rpc.allows_anonymous && word != "operator" { "stranger" } else { word };
        for role in ROLES {
            let expected = match OperatorRole::named(lowest) {
                None => "for nodes",
                Some(lowest) if role < lowest => "too low",
                Some(_) => "operator",
            };
            let known = known(&view, role);
            assert_eq!(
                word(&operator::authorize(rpc, Some(&known), &view)),
                expected,
                "{role}: {path}"
            );
            assert_eq!(
                forwarded(rpc, &manager, &known, &view),
                or_stranger(expected),
                "{role}: {path}"
            );
            assert_eq!(
                forwarded(rpc, &worker, &known, &view),
                or_stranger("forwarder"),
                "{role}: {path}"
            );
        }
        assert_eq!(word(&operator::authorize(rpc, None, &view)), "unknown operator", "{path}");
    }
}

#[test]
fn operator_counts_only_while_the_store_has_its_key() {
    let (view, rpc) = (with_operators(), find("/docker.swarmkit.v1.Control/ListNodes").unwrap());
    assert_eq!(KnownOperator::find(&view, "admin", b"viewer"), None, "the key of another one");
    let admin = known(&view, OperatorRole::Admin);
    let mut tx = Transaction::begin(&view);
    tx.remove(Kind::Resource, &"admin".into()).unwrap();
    // Another operator with the same name is not the same.
    tx.create(Resource::from(wire::Resource { id: "new".into(), ..admin.operator.to_resource() }))
        .unwrap();
    assert_eq!(word(&operator::authorize(rpc, Some(&admin), &tx)), "unknown operator");
    assert_eq!(
        forwarded(rpc, &subject("m", NodeRole::Manager, "ours"), &admin, &tx),
        "unknown operator"
    );
}
