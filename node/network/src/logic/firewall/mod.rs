//! Finds a chain of the administrator's nftables that drops the traffic of containers. No rule of
//! ours can overrule such a chain.
//!
//! Rules with other conditions than links, private addresses and the state of a connection are
//! taken to be deliberate: a rule that may accept a packet counts as doing so, and a rule that may
//! drop it does not.

mod packet;
#[cfg(test)]
mod tests;
mod trace;

use std::net::Ipv4Addr;

use serde_json::Value;

use self::{
    packet::{ForwardedPacket, INGRESS_LINK},
    trace::{PacketTrace, TableRules, Verdict},
};
use super::host::GATEWAY;

/// Names the first chain in the output of `nft --json list ruleset` that drops the traffic of
/// containers, and the rules that the operator should add to that chain. `uplink` is the link to
/// the outside, and `container` the address of a container on the gateway bridge.
pub(crate) fn obstacle(ruleset: &Value, uplink: &str, container: Ipv4Addr) -> Option<String> {
    objects(ruleset, "chain")
        .filter_map(|chain| ForwardChain::read(ruleset, chain))
        .find_map(|chain| chain.obstacle(uplink, container))
}

/// A chain of the administrator that every forwarded IPv4 packet passes.
struct ForwardChain<'r> {
    family: &'r str,
    table: &'r str,
    name: &'r str,
    policy: Verdict,
    rules: TableRules<'r>,
}

impl<'r> ForwardChain<'r> {
    /// Reads a chain with the rules of its table. Returns `None` unless the chain filters forwarded
    /// IPv4 packets and is the administrator's own.
    fn read(ruleset: &'r Value, chain: &'r Value) -> Option<Self> {
        let family = chain["family"].as_str()?;
        let table = chain["table"].as_str()?;
        let name = chain["name"].as_str()?;

        let forwards_ipv4 = chain["hook"] == "forward" && ["ip", "inet"].contains(&family);
        // Three kinds of chains need nothing from the operator: this daemon adds its rules to the
        // chain of iptables, the engine adds its bridges to a zone of firewalld, and the table
        // `swarm` is ours.
        let is_of_iptables = family == "ip" && table == "filter" && name == "FORWARD";
        let is_managed = is_of_iptables || ["firewalld", "swarm"].contains(&table);
        if !forwards_ipv4 || is_managed {
            return None;
        }

        let mut rules = TableRules::new();
        for rule in objects(ruleset, "rule") {
            if rule["family"] == family && rule["table"] == table {
                rules.entry(rule["chain"].as_str()?).or_default().push(&rule["expr"]);
            }
        }

        let policy = if chain["policy"] == "drop" { Verdict::Drop } else { Verdict::Accept };
        Some(Self { family, table, name, policy, rules })
    }

    /// Returns a message for the operator if the chain blocks connections to or from containers.
    /// Clients of published ports pass from `uplink`, the link to the outside, to the ingress
    /// router. Containers reach the outside through the bridge `GATEWAY`.
    fn obstacle(&self, uplink: &str, container: Ipv4Addr) -> Option<String> {
        let mut lost = Vec::new();
        if self.blocks_connections(uplink, INGRESS_LINK, container) {
            lost.push("published ports");
        }
        if self.blocks_connections(GATEWAY, uplink, container) {
            lost.push("outgoing traffic");
        }
        if lost.is_empty() {
            return None;
        }

        let Self { family, table, name, .. } = self;
        let lost = lost.join(" and ");
        Some(format!(
            "the nftables chain {family} {table} {name} drops {lost} of containers: begin it with \
             the rules `iifname \"swarm*\" accept` and `oifname \"swarm*\" accept`"
        ))
    }

    /// Whether the chain drops the first packet of a connection between two links, or its reply.
    fn blocks_connections(&self, from: &str, to: &str, container: Ipv4Addr) -> bool {
        let request = ForwardedPacket { from, to, state: "new", container };
        let reply = ForwardedPacket { from: to, to: from, state: "established", container };
        self.drops(request) || self.drops(reply)
    }

    /// Whether the packet is surely dropped: by a rule, or by the chain's policy if no rule
    /// decides.
    fn drops(&self, packet: ForwardedPacket<'_>) -> bool {
        let verdict = PacketTrace::new(&self.rules, packet).run_chain(self.name);
        verdict.unwrap_or(self.policy) == Verdict::Drop
    }
}

/// Returns the objects of one kind in a ruleset, such as its chains.
fn objects<'r>(ruleset: &'r Value, kind: &'static str) -> impl Iterator<Item = &'r Value> {
    items(&ruleset["nftables"]).filter_map(move |object| object.get(kind))
}

/// Returns the items of a list. Any other value has no items.
fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
