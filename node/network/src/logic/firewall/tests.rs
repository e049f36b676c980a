//! Which traffic of containers a forward chain is reported to drop.
//!
//! `dropped_traffic` takes the policy and the rules of the chain. Its machine has the uplink
//! `eth0`, a container at 172.16.240.2, and links of ours whose names begin with `swarm`.
//! `accept_from` accepts a /12 subnet.

use serde_json::{Value, json};

use super::obstacle;

const CONTAINER: [u8; 4] = [172, 16, 240, 2];

const ALL_TRAFFIC: &str = "published ports and outgoing traffic";

/// Returns the rule `meta KEY VALUE VERDICT`.
fn meta_rule(key: &str, value: impl Into<Value>, verdict: &str) -> Value {
    json!([
        { "match": { "op": "==", "left": { "meta": { "key": key } }, "right": value.into() } },
        { verdict: null },
    ])
}

/// Returns the rule `ct state vmap { established: accept }`.
fn accept_replies() -> Value {
    json!([{ "vmap": {
        "key": { "ct": { "key": "state" } },
        "data": { "set": [["established", { "accept": null }]] },
    } }])
}

/// Returns the rule `ip saddr ADDRESS/12 accept`.
fn accept_from(address: &str) -> Value {
    let subnet = json!({ "prefix": { "addr": address, "len": 12 } });
    json!([
        { "match": { "left": { "payload": { "field": "saddr" } }, "right": subnet } },
        { "accept": null },
    ])
}

/// Returns a rule in a chain of the table `inet t`, as nft lists it.
fn listed_rule(chain: &str, statements: &Value) -> Value {
    json!({ "rule": { "family": "inet", "table": "t", "chain": chain, "expr": statements } })
}

/// Builds a forward chain, and returns which traffic the message for the operator calls dropped,
/// such as `published ports`. Returns `None` without a message. The rules can jump to the chain
/// `refuse`, which rejects everything.
fn dropped_traffic(policy: &str, rules: &[Value]) -> Option<String> {
    let mut objects = Vec::from_iter(rules.iter().map(|rule| listed_rule("c", rule)));
    objects.push(listed_rule("refuse", &json!([{ "reject": null }])));
    objects.push(json!({ "chain": {
        "family": "inet", "table": "t", "name": "c", "hook": "forward", "policy": policy,
    } }));

    let message = obstacle(&json!({ "nftables": objects }), "eth0", CONTAINER.into())?;

    let (_, rest) = message.split_once("inet t c drops ").unwrap();
    let (traffic, _) = rest.split_once(" of containers").unwrap();
    Some(traffic.to_owned())
}

#[test]
fn policy_decides_in_an_empty_chain() {
    assert_eq!(dropped_traffic("accept", &[]), None);
    assert_eq!(dropped_traffic("drop", &[]).unwrap(), ALL_TRAFFIC);
}

#[test]
fn rules_for_other_addresses_and_protocols_accept_nothing() {
    let rules = [accept_from("10.0.0.0"), meta_rule("l4proto", "icmp", "accept")];

    assert_eq!(dropped_traffic("drop", &rules).unwrap(), ALL_TRAFFIC);
}

/// A firewall that was written for Docker admits Docker's bridges, but our links have other names.
#[test]
fn rule_for_the_bridges_of_the_engine_accepts_nothing() {
    let bridges = json!({ "set": ["docker0", "br-*"] });
    let rules = [accept_replies(), meta_rule("iifname", bridges, "accept")];

    assert_eq!(dropped_traffic("drop", &rules).unwrap(), ALL_TRAFFIC);
}

/// The clients of published ports have addresses outside that subnet, so the policy still drops
/// them.
#[test]
fn rule_for_the_subnet_of_containers_accepts_only_outgoing_traffic() {
    let rules = [accept_from("172.16.0.0"), accept_replies()];

    assert_eq!(dropped_traffic("drop", &rules).unwrap(), "published ports");
}

/// The rule accepts what leaves through `eth0`, while the clients of published ports enter there.
#[test]
fn rule_for_the_uplink_accepts_only_outgoing_traffic() {
    let rules = [accept_replies(), meta_rule("oifname", "eth0", "accept")];

    assert_eq!(dropped_traffic("drop", &rules).unwrap(), "published ports");
}

#[test]
fn jump_to_a_chain_that_rejects_drops_all_traffic() {
    let jump = json!([{ "counter": {} }, { "jump": { "target": "refuse" } }]);

    assert_eq!(dropped_traffic("accept", &[jump]).unwrap(), ALL_TRAFFIC);
}

/// The inspection cannot know the `mark` of a packet, and reports only drops that are certain.
#[test]
fn drop_with_an_unknown_condition_is_not_reported() {
    assert_eq!(dropped_traffic("accept", &[meta_rule("mark", 1, "drop")]), None);
}

/// The inspection knows neither the `mark` of a packet nor the elements of the named set `@own`.
/// Either rule may accept the packet, so no drop is certain.
#[test]
fn accept_with_an_unknown_condition_counts() {
    assert_eq!(dropped_traffic("drop", &[meta_rule("mark", 1, "accept")]), None);
    assert_eq!(dropped_traffic("drop", &[meta_rule("iifname", "@own", "accept")]), None);
}

#[test]
fn rules_that_the_message_suggests_accept_all_traffic() {
    let rules =
        [meta_rule("iifname", "swarm*", "accept"), meta_rule("oifname", "swarm*", "accept")];

    assert_eq!(dropped_traffic("drop", &rules), None);
}
