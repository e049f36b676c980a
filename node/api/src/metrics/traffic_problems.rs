//! The metrics of what keeps this node from passing traffic to tasks that run.

use protocol::swarm::ProxyStatus;

use super::families::MetricFamilies;

/// Returns this part of the page. `service explain` has the texts of the same problems.
pub(super) fn text(proxy: &ProxyStatus, network_problems: usize) -> String {
    let mut page = MetricFamilies::default();
    page.number(
        "swarm_http_proxy_problem",
        "Whether the HTTP proxy cannot start, listen or write its access log",
        Some(u64::from(!proxy.error.is_empty())),
    );
    page.number(
        "swarm_traffic_problems",
        "Problems of this node with overlay networks, published ports and its firewall",
        Some(network_problems as u64),
    );
    page.text()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_of_the_proxy_and_of_networks_have_series() {
        let proxy = ProxyStatus { error: "cannot start".to_owned(), ..ProxyStatus::default() };

        let page = text(&proxy, 2);

        assert!(page.contains("\nswarm_http_proxy_problem 1\n"), "{page}");
        assert!(page.contains("\nswarm_traffic_problems 2\n"), "{page}");
    }
}
