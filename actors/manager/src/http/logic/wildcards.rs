//! What keeps a wildcard from getting a certificate, and which hosts need none beside it.

use std::net::IpAddr;

use actors_sessions::ingress::logic::http::is_trusted;
use actors_state::store::View;
use protocol::{
    http::wildcard::{WildcardDomain, wildcard_over},
    objects::Node,
    public_address::is_public,
    release::{NodeProgram, ReleaseAge},
    swarm::{HostCertificate, HttpSettings},
};

use super::{AT_ONCE, DAY, choice::CertificateSource, listening_nodes};

/// If a wildcard is still not renewed this long before its expiry, the hosts under it order their own certificates.
/// A certificate with a short life has half of the time from its renewal to its expiry instead.
const COVER_MARGIN: i64 = 7 * DAY;

/// How many nodes the printed records name. A resolver needs only one that answers.
const NAME_SERVERS_MAX: usize = 3;

/// Why an authority would not find the proof for a wildcard.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::http) enum DnsObstacle {
    PortOfService(String),
    NotDelegated,
    /// With the reason, if a node has one.
    NoAnswer(Option<String>),
}

impl DnsObstacle {
    /// Whether the authority is not asked. It may see another DNS than the leader, so it gets one try a day.
    pub(in crate::http) fn prevents_order(&self, stored: &HostCertificate, now: i64) -> bool {
        let has_lasted_a_day = stored.obstructed_since != 0 && now - stored.obstructed_since >= DAY;

        matches!(self, Self::PortOfService(_)) || !has_lasted_a_day
    }

    pub(in crate::http) fn explain(&self, domain: WildcardDomain<'_>) -> String {
        let name = domain.challenge_name();

        match self {
            Self::PortOfService(service) => format!(
                "the nodes cannot answer for {name}, because service {service} publishes port 53: publish that \
                 port only on 127.0.0.1, or use tls=secret:NAME"
            ),
            Self::NotDelegated => format!(
                "{name} is not delegated to this cluster: add the DNS records that `swarmctl http ls` prints; \
                 resolvers may then need an hour to notice them"
            ),
            Self::NoAnswer(Some(reason)) => {
                format!("no name server answers for {name}: {reason:.200}")
            }
            Self::NoAnswer(None) => format!(
                "no name server answers for {name}: open UDP and TCP port 53 of the nodes, and compare your DNS \
                 records with those that `swarmctl http ls` prints"
            ),
        }
    }
}

/// Returns until when a host orders nothing, because a wildcard that the cluster renews serves it. So previews do not count
/// against the limits of the authority.
pub(in crate::http) fn covered_until(
    view: &View,
    host: &str,
    stored: &HostCertificate,
    source_of: impl FnOnce(&str) -> Option<CertificateSource>,
) -> i64 {
    if is_trusted(stored) || stored.order.is_some() {
        return AT_ONCE;
    }
    let Some(wildcard) = wildcard_over(host) else { return AT_ONCE };
    let Some(of_wildcard) = view.state(&wildcard).filter(is_trusted) else { return AT_ONCE };

    let is_renewed = matches!(source_of(&wildcard), Some(CertificateSource::Acme { .. }));
    let margin = COVER_MARGIN.min((of_wildcard.expires_at - of_wildcard.renew_at) / 2);
    if is_renewed { of_wildcard.expires_at - margin } else { AT_ONCE }
}

/// Returns the records that delegate the challenges of a wildcard to the nodes, as lines of a zone file.
pub(in crate::http) fn delegation_records(
    view: &View,
    settings: &HttpSettings,
    domain: WildcardDomain<'_>,
) -> Vec<String> {
    let listening = listening_nodes(view, settings);
    let nodes = listening.iter().filter_map(|id| view.node(id));
    let answering =
        nodes.filter(|node| node.program() != NodeProgram::Swarmd(ReleaseAge::Previous));
    let mut addresses = Vec::from_iter(answering.filter_map(|node| best_address(node)));
    addresses.sort_unstable();
    addresses.dedup();
    if addresses.iter().copied().any(is_public) {
        addresses.retain(|address| is_public(*address));
    }

    let server = domain.server_name();
    let mut records = vec![format!("{}. NS {server}.", domain.challenge_name())];
    for address in addresses.into_iter().take(NAME_SERVERS_MAX) {
        let kind = if address.is_ipv4() { "A" } else { "AAAA" };
        records.push(format!("{server}. {kind} {address}"));
    }
    records
}

/// Returns the address at which a resolver most likely reaches a node. Among equal ones, that of its session comes first.
fn best_address(node: &Node) -> Option<IpAddr> {
    let reported = node.description.iter().flat_map(|description| &description.addresses);
    let all = [&node.status.addr]
        .into_iter()
        .chain(reported)
        .filter_map(|text| text.parse::<IpAddr>().ok());

    all.filter(|ip| !ip.is_loopback() && !ip.is_unspecified())
        .min_by_key(|ip| (!is_public(*ip), ip.is_ipv6()))
}

#[cfg(test)]
mod tests {
    use protocol::wire;

    use super::*;

    fn best_of(of_session: &str, reported: &[&str]) -> Option<String> {
        let addresses = reported.iter().map(|&address| address.to_owned()).collect();
        let node = wire::Node {
            status: Some(wire::NodeStatus { addr: of_session.to_owned(), ..Default::default() }),
            description: Some(wire::NodeDescription { addresses, ..Default::default() }),
            ..Default::default()
        };

        best_address(&node.into()).map(|address| address.to_string())
    }

    #[test]
    fn records_prefer_a_public_address_and_never_name_loopback() {
        assert_eq!(best_of("10.0.0.2", &["2606:4700::1", "1.1.1.1"]).unwrap(), "1.1.1.1");
        assert_eq!(best_of("10.0.0.2", &["10.0.0.1", "no address"]).unwrap(), "10.0.0.2");
        assert_eq!(best_of("0.0.0.0", &["127.0.0.1"]), None);
    }
}
