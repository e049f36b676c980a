//! Finds a chain of the administrator's nftables that drops the traffic of containers. No rule of ours can overrule it.
//!
//! Rules with other conditions than links, private addresses and the state of a connection are taken to be deliberate: one that may
//! accept a packet counts as doing so, and one that may drop it does not.

use std::{collections::BTreeMap, net::Ipv4Addr};

use ipnet::Ipv4Net;
use serde_json::Value;

use super::{host::GATEWAY, router::ROUTER_SIDE};

/// How many rules are read for one packet. Beyond that, nothing is reported.
const STEPS_MAX: usize = 100_000;

/// A packet on its way through one table.
struct PacketTrace<'r> {
    /// The rules by their chain.
    rules: &'r BTreeMap<&'r str, Vec<&'r Value>>,
    from: &'r str,
    to: &'r str,
    state: &'r str,
    /// The address of a container on the gateway bridge.
    container: Ipv4Addr,
    steps: usize,
}

fn items(value: &Value) -> impl Iterator<Item = &Value> + Clone {
    value.as_array().into_iter().flatten()
}

impl PacketTrace<'_> {
    /// Whether a condition holds; `None` if that depends on more than is known.
    fn matches(&self, condition: &Value) -> Option<bool> {
        let (left, right) = (&condition["left"], &condition["right"]);
        if left["payload"]["protocol"]
            .as_str()
            .is_some_and(|it| ["ip6", "icmp", "icmpv6"].contains(&it))
        {
            return Some(false);
        }
        let is_negated = condition["op"] == "!=" || condition["op"] == "!";
        match left["payload"]["field"].as_str().or(left["meta"]["key"].as_str()) {
            Some("saddr") => return Some(self.has_address(self.from, right)? != is_negated),
            Some("daddr") => return Some(self.has_address(self.to, right)? != is_negated),
            Some("protocol" | "l4proto")
                if right.as_str().is_some_and(|it| it.contains("icmp")) =>
            {
                return Some(is_negated);
            }
            Some(_) | None => {}
        }
        let own = match left["meta"]["key"].as_str().or(left["ct"]["key"].as_str())? {
            "iif" | "iifname" => self.from,
            "oif" | "oifname" => self.to,
            "state" => self.state,
            "status" if right == "dnat" => {
                if [self.from, self.to].contains(&GATEWAY) {
                    ""
                } else {
                    "dnat"
                }
            }
            "nfproto" => "ipv4",
            _ => return None,
        };
        let values =
            items(&right["set"]).chain(items(right)).chain([right]).filter_map(Value::as_str);
        // The elements of a named set are not listed.
        values.clone().next().filter(|value| !value.starts_with('@'))?;
        let is_own = |value: &str| {
            value.strip_suffix('*').map_or(value == own, |start| own.starts_with(start))
        };
        Some(values.into_iter().any(is_own) != is_negated)
    }

    /// Whether the end of the packet behind a link has one of these addresses. That outside has any public one.
    fn has_address(&self, link: &str, wanted: &Value) -> Option<bool> {
        let contains = |one: &Value| {
            let address = one.as_str().or(one["prefix"]["addr"].as_str())?.parse().ok()?;
            let subnet =
                Ipv4Net::new(address, one["prefix"]["len"].as_u64().unwrap_or(32) as u8).ok()?;
            match link {
                GATEWAY => Some(subnet.contains(&self.container)),
                "swarm0" => Some(subnet.contains(&ROUTER_SIDE)),
                _ => address.is_private().then_some(false),
            }
        };
        let mut all = items(&wanted["set"]).chain(wanted["set"].is_null().then_some(wanted));
        all.try_fold(false, |found, one| Some(contains(one)? || found))
    }

    /// Whether a chain drops the packet; `None` if it does not decide.
    fn is_dropped(&mut self, chain: &str) -> Option<bool> {
        for rule in self.rules.get(chain)? {
            self.steps += 1;
            if self.steps > STEPS_MAX {
                return Some(false);
            }
            let mut is_certain = true;
            for (kind, value) in
                items(rule).filter_map(|statement| self.resolve(statement)).collect::<Vec<_>>()
            {
                match kind {
                    "match" => match self.matches(value) {
                        Some(false) => break,
                        holds => is_certain &= holds.is_some(),
                    },
                    "drop" | "reject" if is_certain => return Some(true),
                    "return" if is_certain => return None,
                    "accept" | "return" | "vmap" | "queue" => return Some(false),
                    "jump" | "goto" => match self.is_dropped(value["target"].as_str()?) {
                        Some(is_dropped) if is_certain || !is_dropped => return Some(is_dropped),
                        None if is_certain && kind == "goto" => return None,
                        Some(_) | None => {}
                    },
                    "counter" | "log" => {}
                    _ => is_certain = false,
                }
            }
        }
        None
    }

    /// Returns the kind and the content of a statement. A map of verdicts becomes its entry for the packet.
    fn resolve<'s>(&self, mut statement: &'s Value) -> Option<(&'s str, &'s Value)> {
        let map = &statement["vmap"];
        let fits = |entry: &Value| {
            self.matches(&serde_json::json!({ "left": map["key"], "right": entry[0] }))
        };
        if let Some(entries) =
            map["data"]["set"].as_array().filter(|it| it.iter().all(|entry| fits(entry).is_some()))
        {
            statement = &entries.iter().find(|entry| fits(entry) == Some(true))?[1];
        }
        statement.as_object()?.iter().next().map(|(kind, value)| (kind.as_str(), value))
    }
}

/// Names the first such chain in the output of `nft --json list ruleset`, and the rules that it needs. `uplink` is
/// the link to the outside.
pub(crate) fn obstacle(ruleset: &Value, uplink: &str, container: Ipv4Addr) -> Option<String> {
    let all =
        |kind: &'static str| items(&ruleset["nftables"]).filter_map(move |object| object.get(kind));
    all("chain").filter(|chain| chain["hook"] == "forward").find_map(|chain| {
        let (family, table, name) = (chain["family"].as_str()?, chain["table"].as_str()?, chain["name"].as_str()?);
        // This daemon adds rules to the chain of iptables, and the engine adds its bridges to a zone of firewalld.
        let is_managed = ["firewalld", "swarm"].contains(&table) || (family, table, name) == ("ip", "filter", "FORWARD");
        if is_managed || !["ip", "inet"].contains(&family) {
            return None;
        }
        let mut rules = BTreeMap::<_, Vec<_>>::new();
        for rule in all("rule").filter(|rule| rule["family"] == family && rule["table"] == table) {
            rules.entry(rule["chain"].as_str()?).or_default().push(&rule["expr"]);
        }
        let drops = |from, to, state| {
            PacketTrace { rules: &rules, from, to, state, container, steps: 0 }.is_dropped(name).unwrap_or(chain["policy"] == "drop")
        };
        let ways = [(uplink, "swarm0", "published ports"), (GATEWAY, uplink, "outgoing traffic")].into_iter();
        let lost = Vec::from_iter(ways.filter(|(from, to, _)| drops(from, to, "new") || drops(to, from, "established")).map(|way| way.2));
        (!lost.is_empty()).then(|| format!(
            "the nftables chain {family} {table} {name} drops {} of containers: begin it with the rules \
             `iifname \"swarm*\" accept` and `oifname \"swarm*\" accept`",
            lost.join(" and ")
        ))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn chain_is_named_only_if_it_surely_drops() {
        let when = |key: &str, right: Value, verdict: &str| json!([{ "match": { "op": "==", "left": { "meta": { "key": key } }, "right": right } }, { verdict: null }]);
        let replies = json!([{ "vmap": { "key": { "ct": { "key": "state" } }, "data": { "set": [["established", { "accept": null }]] } } }]);
        let from = |address: &str| json!([{ "match": { "left": { "payload": { "field": "saddr" } }, "right": { "prefix": { "addr": address, "len": 12 } } } }, { "accept": null }]);
        let both = Some("published ports and outgoing traffic");
        for (policy, rules, expected) in [
            ("accept", vec![], None),
            ("drop", vec![], both),
            ("drop", vec![from("10.0.0.0"), when("l4proto", json!("icmp"), "accept")], both),
            ("drop", vec![from("172.16.0.0"), replies.clone()], Some("published ports")),
            ("accept", vec![json!([{ "counter": {} }, { "jump": { "target": "refuse" } }])], both),
            ("accept", vec![when("mark", json!(1), "drop")], None),
            ("drop", vec![when("mark", json!(1), "accept")], None),
            ("drop", vec![when("iifname", json!("@own"), "accept")], None),
            (
                "drop",
                vec![
                    replies.clone(),
                    when("iifname", json!({ "set": ["docker0", "br-*"] }), "accept"),
                ],
                both,
            ),
            (
                "drop",
                vec![replies, when("oifname", json!("eth0"), "accept")],
                Some("published ports"),
            ),
            (
                "drop",
                ["iifname", "oifname"].map(|key| when(key, json!("swarm*"), "accept")).into(),
                None,
            ),
        ] {
            let rule = |chain, expr: &Value| json!({ "rule": { "family": "inet", "table": "t", "chain": chain, "expr": expr } });
            let mut objects = Vec::from_iter(rules.iter().map(|it| rule("c", it)));
            objects.push(rule("refuse", &json!([{ "reject": null }])));
            objects.push(json!({ "chain": { "family": "inet", "table": "t", "name": "c", "hook": "forward", "policy": policy } }));
            let found = obstacle(&json!({ "nftables": objects }), "eth0", [172, 16, 240, 2].into());
            let lost = found
                .as_ref()
                .and_then(|it| it.split_once("inet t c drops ")?.1.split(" of ").next());
            assert_eq!(lost, expected, "{rules:?}");
        }
    }
}
