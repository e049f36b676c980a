//! The cluster's account with an ACME authority, and when it may order a certificate.
//!
//! A `directory` is the URL that identifies an ACME authority.

use actors_runtime::environment::stable_hash;
use actors_state::store::View;
use protocol::swarm::{HostCertificate, HttpIssuer, HttpSettings};

use super::{AT_ONCE, HOUR, choice::of_issuer};

/// Let's Encrypt allows an account 300 orders in three hours. This limit leaves a margin.
const ORDERS_MAX: usize = 280;
const ORDERS_WINDOW: i64 = 3 * HOUR;

/// The account that the cluster's current settings select.
#[derive(Default)]
pub(in crate::http) struct CurrentAccount {
    key: String,
    /// When the rate limit allows the next new order.
    next_order_at: i64,
}

impl CurrentAccount {
    pub(in crate::http) fn of(view: &View, settings: &HttpSettings) -> Self {
        let key = account_key(settings);
        let stored: HttpIssuer = view.state(&key).unwrap_or_default();
        Self { key, next_order_at: next_order_at(&stored) }
    }

    /// Returns when this account next tries to get a host's certificate from `directory`. A new order waits until the
    /// certificate needs renewal, the back-off has ended, and the rate limit allows it.
    pub(in crate::http) fn attempt_at(&self, stored: &HostCertificate, directory: &str) -> i64 {
        // Resuming an order does not count against the rate limit.
        let made_last_attempt = stored.account_key == self.key;
        if made_last_attempt && stored.order.is_some() {
            return stored.next_attempt_at;
        }

        // Without a certificate of this authority, one is needed at once. The back-off of another account does not apply.
        let needed_at = of_issuer(stored, directory).map_or(AT_ONCE, |kept| kept.renew_at);
        let backoff_end = if made_last_attempt { stored.next_attempt_at } else { AT_ONCE };
        needed_at.max(backoff_end).max(self.next_order_at)
    }
}

/// Returns the store key of the account: a hash of the ACME settings. An operator who corrects the settings thus gets a
/// new account, which does not inherit the back-off that the wrong settings have caused.
pub(in crate::http) fn account_key(settings: &HttpSettings) -> String {
    let hash = stable_hash((&settings.acme, &settings.acme_email, &settings.acme_ca));
    format!("{hash:016x}")
}

/// Returns when the rate limit allows the next order: once the oldest of the last `ORDERS_MAX` orders is
/// `ORDERS_WINDOW` old.
fn next_order_at(account: &HttpIssuer) -> i64 {
    let mut newest_first = account.orders.iter().rev();
    match newest_first.nth(ORDERS_MAX - 1) {
        Some(ordered_at) => ordered_at + ORDERS_WINDOW,
        None => AT_ONCE,
    }
}

/// Counts a new order against the rate limit, and forgets the orders that no longer count.
pub(in crate::http) fn record_order(account: &mut HttpIssuer, now: i64) {
    account.orders.retain(|ordered_at| ordered_at + ORDERS_WINDOW > now);
    account.orders.push(now);
}
