//! Tests the conditions of nftables against what is known of a typical packet of a container.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde_json::Value;

use super::items;
use crate::logic::{host::GATEWAY, router::ROUTER_SIDE};

/// The host's link to its ingress router.
pub(super) const INGRESS_LINK: &str = "swarm0";

/// A TCP or UDP packet of IPv4 that the host forwards from one link to another.
pub(super) struct ForwardedPacket<'a> {
    pub(super) from: &'a str,
    pub(super) to: &'a str,
    /// The state of its connection, as `ct state` names it.
    pub(super) state: &'a str,
    /// The address of a container on the gateway bridge.
    pub(super) container: Ipv4Addr,
}

impl ForwardedPacket<'_> {
    /// Whether the packet meets a condition, which nft lists as
    /// `{"left": PROPERTY, "op": "==", "right": VALUE}`. Returns `None` if the condition tests
    /// something unknown, such as a port.
    pub(super) fn matches(&self, condition: &Value) -> Option<bool> {
        // A condition on the header of another protocol fails even if it is negated.
        let protocol = condition["left"]["payload"]["protocol"].as_str();
        if matches!(protocol, Some("ip6" | "icmp" | "icmpv6")) {
            return Some(false);
        }

        let is_negated = condition["op"] == "!=" || condition["op"] == "!";
        let has_value = self.has_value(&condition["left"], &condition["right"])?;
        Some(has_value != is_negated)
    }

    /// Whether a property of the packet has one of the `wanted` values, if that is known.
    fn has_value(&self, property: &Value, wanted: &Value) -> Option<bool> {
        let meta_key = property["meta"]["key"].as_str();
        let wants_icmp = wanted.as_str().is_some_and(|protocol| protocol.contains("icmp"));
        match property["payload"]["field"].as_str().or(meta_key) {
            Some("saddr") => return self.has_address(self.from, wanted),
            Some("daddr") => return self.has_address(self.to, wanted),
            // The packet is TCP or UDP, so only a test for ICMP has a certain result.
            Some("protocol" | "l4proto") if wants_icmp => return Some(false),
            Some(_) | None => {}
        }

        match meta_key.or(property["ct"]["key"].as_str())? {
            "iif" | "iifname" => is_among(self.from, wanted),
            "oif" | "oifname" => is_among(self.to, wanted),
            "state" => is_among(self.state, wanted),
            "nfproto" => is_among("ipv4", wanted),
            // Published ports are translated, and traffic of the gateway bridge is not.
            "status" if wanted == "dnat" => Some(self.from != GATEWAY && self.to != GATEWAY),
            _ => None,
        }
    }

    /// Whether the packet's address on the side of `link` is in `wanted`, which is a subnet or a
    /// set of subnets. Returns `None` if the answer is unknown.
    fn has_address(&self, link: &str, wanted: &Value) -> Option<bool> {
        if wanted["set"].is_null() {
            return self.is_in_subnet(link, parse_subnet(wanted)?);
        }

        let mut is_in_any = false;
        for element in items(&wanted["set"]) {
            is_in_any |= self.is_in_subnet(link, parse_subnet(element)?)?;
        }
        Some(is_in_any)
    }

    /// Whether the packet's address on the side of `link` is in a subnet. The gateway bridge leads
    /// to the container, and the ingress link to the ingress router. Any other link leads to an
    /// unknown public address, so the answer is `None` unless the subnet is private.
    fn is_in_subnet(&self, link: &str, subnet: Ipv4Net) -> Option<bool> {
        match link {
            GATEWAY => Some(subnet.contains(&self.container)),
            INGRESS_LINK => Some(subnet.contains(&ROUTER_SIDE)),
            _ if subnet.addr().is_private() => Some(false),
            _ => None,
        }
    }
}

/// Reads a prefix of nftables, or a single address as a subnet of its own.
fn parse_subnet(value: &Value) -> Option<Ipv4Net> {
    let address = value.as_str().or(value["prefix"]["addr"].as_str())?;
    let length = value["prefix"]["len"].as_u64().unwrap_or(Ipv4Addr::BITS.into());
    Ipv4Net::new(address.parse().ok()?, length as u8).ok()
}

/// Whether a name matches a pattern, or any pattern in a set or a list. A pattern may end with `*`.
/// Returns `None` for a named set such as `@links`, whose elements are not listed.
fn is_among(name: &str, wanted: &Value) -> Option<bool> {
    let values = items(&wanted["set"]).chain(items(wanted)).chain([wanted]);
    let mut patterns = values.filter_map(Value::as_str).peekable();
    if patterns.peek()?.starts_with('@') {
        return None;
    }

    Some(patterns.any(|pattern| match pattern.strip_suffix('*') {
        Some(prefix) => name.starts_with(prefix),
        None => name == pattern,
    }))
}
