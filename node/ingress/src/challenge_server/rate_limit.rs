//! Limits the responses, so that queries with a forged sender cannot flood that sender.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use ipnet::IpNet;
use tokio::time::Instant;

use super::answers::Extent;

const WINDOW: Duration = Duration::from_secs(1);

/// How many queries of one network are answered in a window, and how many of all networks.
const PER_NETWORK_MAX: u32 = 20;
const TOTAL_MAX: u32 = 1000;

/// The addresses of one site share a limit.
const IPV4_PREFIX: u8 = 24;
const IPV6_PREFIX: u8 = 56;

/// The responses in the current window.
#[derive(Default)]
pub(super) struct RateLimit {
    window_start: Option<Instant>,
    by_network: BTreeMap<IpNet, u32>,
    total: u32,
    excess: u64,
}

impl RateLimit {
    /// Returns how a query is answered. Beyond a limit, every second one is sent to TCP, so that a flood with forged senders
    /// cannot lock out the authority.
    pub(super) fn allow(&mut self, client: IpAddr, now: Instant) -> Option<Extent> {
        if self.admits(client, now) {
            return Some(Extent::Whole);
        }

        self.excess += 1;
        self.excess.is_multiple_of(2).then_some(Extent::Truncated)
    }

    /// Counts a response to a client, unless that would exceed a limit.
    fn admits(&mut self, client: IpAddr, now: Instant) -> bool {
        if self.window_start.is_none_or(|start| now - start >= WINDOW) {
            *self = Self { window_start: Some(now), ..Self::default() };
        }
        if self.total == TOTAL_MAX {
            return false;
        }

        let prefix = if client.is_ipv4() { IPV4_PREFIX } else { IPV6_PREFIX };
        let count = self.by_network.entry(IpNet::new_assert(client, prefix).trunc()).or_default();
        if *count == PER_NETWORK_MAX {
            return false;
        }

        *count += 1;
        self.total += 1;
        true
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn count_admitted(
        limit: &mut RateLimit,
        addresses: impl Iterator<Item = u32>,
        now: Instant,
    ) -> usize {
        addresses.filter(|bits| limit.admits(Ipv4Addr::from_bits(*bits).into(), now)).count()
    }

    #[test]
    fn flood_from_one_network_leaves_the_others_their_answers() {
        let mut limit = RateLimit::default();
        let now = Instant::now();

        assert_eq!(count_admitted(&mut limit, (0..256).cycle().take(5000), now), 20);
        assert_eq!(count_admitted(&mut limit, 256..257, now), 1);
        assert_eq!(count_admitted(&mut limit, 0..256, now + WINDOW), 20);
    }

    #[test]
    fn every_second_query_beyond_a_limit_is_sent_to_tcp() {
        let mut limit = RateLimit::default();
        let now = Instant::now();
        let extents = Vec::from_iter((0..24).map(|_| limit.allow(Ipv4Addr::LOCALHOST.into(), now)));

        assert_eq!(
            extents[19..],
            [Some(Extent::Whole), None, Some(Extent::Truncated), None, Some(Extent::Truncated)]
        );
    }

    #[test]
    fn flood_from_many_networks_is_limited_too() {
        let mut limit = RateLimit::default();

        assert_eq!(
            count_admitted(&mut limit, (0..5000).map(|network| network << 8), Instant::now()),
            1000
        );
        assert_eq!(limit.by_network.len(), 1000);
    }
}
