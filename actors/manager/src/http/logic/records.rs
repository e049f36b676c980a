//! How attempts and their results change the stored certificate of a host.

use std::ops::RangeInclusive;

use actors_runtime::environment::stable_hash;
use protocol::swarm::{AcmeOrder, HostCertificate};

use super::{AT_ONCE, DAY, HOUR, MINUTE, NEVER_ASK, is_from_acme};
use crate::http::traits::{AcmeError, IssuedCertificate, RenewalWindow};

/// How many attempts one order gets.
const RESUMPTIONS_MAX: u32 = 8;

/// How much of the error text of an authority is kept.
const ERROR_CHARS_MAX: usize = 500;

/// The longest delay of an attempt that an authority can ask for.
const RETRY_AFTER_MAX: i64 = 30 * DAY;

/// The authority that has signed a certificate.
pub(in crate::http) enum SignedBy {
    Local,
    Acme { directory: String },
}

/// Returns the end of the back-off after the attempts so far. Let's Encrypt allows five failed
/// validations of a name in an hour.
fn retry_at(stored: &HostCertificate, now: i64) -> i64 {
    let delay = match stored.attempts {
        0 | 1 => MINUTE,
        2 => 5 * MINUTE,
        3 => 15 * MINUTE,
        // These attempts last for a day.
        4..28 => HOUR,
        // Attempts become more frequent again as a trusted certificate nears its expiry.
        _ if is_from_acme(stored) => ((stored.expires_at - now) / 4).clamp(HOUR, DAY),
        _ => DAY,
    };
    now + delay
}

/// Counts an attempt before it begins, so that it also counts if the leader is lost. The next
/// leader then resumes an open order at once, but waits for the back-off before it creates one.
pub(in crate::http) fn begin_attempt(stored: &mut HostCertificate, account_key: String, now: i64) {
    if stored.account_key != account_key {
        stored.account_key = account_key;
        stored.attempts = 0;
        stored.order = None;
    }

    let has_order = stored.order.is_some();
    let continues_interrupted_attempt = has_order && stored.next_attempt_at == AT_ONCE;
    if !continues_interrupted_attempt {
        stored.attempts = stored.attempts.saturating_add(1);
    }

    stored.next_attempt_at = if has_order { AT_ONCE } else { retry_at(stored, now) };
}

/// Stores a new order, so that proxies get its challenge and a new leader resumes it at once.
pub(in crate::http) fn record_open_order(stored: &mut HostCertificate, order: AcmeOrder) {
    stored.order = Some(order);
    stored.next_attempt_at = AT_ONCE;
}

/// Schedules the attempt after a failed one, and decides whether it resumes the same order.
pub(in crate::http) fn record_failure(stored: &mut HostCertificate, error: &AcmeError, now: i64) {
    stored.last_error = error.text.chars().take(ERROR_CHARS_MAX).collect();

    let allowed_at = now + error.retry_after.min(RETRY_AFTER_MAX);
    stored.next_attempt_at = retry_at(stored, now).max(allowed_at);

    let Some(order) = &mut stored.order else { return };
    order.failures += 1;
    // An order that is stuck must not keep the host from a new one.
    let is_stuck = order.failures >= RESUMPTIONS_MAX;
    if error.ends_order || error.ends_account || is_stuck {
        stored.order = None;
    }
}

/// Stores a new certificate, to be renewed after two thirds of its lifetime. A local certificate
/// only stands in, so it leaves the open order and the back-off as they are.
pub(in crate::http) fn record_issued(
    stored: &mut HostCertificate,
    issued: IssuedCertificate,
    signed_by: SignedBy,
    now: i64,
) {
    // Authorities date certificates back, and that time does not count.
    let valid_from = now.max(*issued.validity.start());
    let expires_at = *issued.validity.end();
    let lifetime = expires_at - valid_from;

    match signed_by {
        SignedBy::Local => stored.issuer.clear(),
        SignedBy::Acme { directory } => {
            // Neither a window in the past nor a wrong clock may cause one order after another.
            let pause = if lifetime > 0 { (lifetime / 3).clamp(1, HOUR) } else { DAY };
            *stored = HostCertificate {
                issuer: directory,
                account_key: stored.account_key.clone(),
                ask_at: now,
                next_attempt_at: now + pause,
                ..Default::default()
            };
        }
    }

    stored.pem = issued.pem;
    stored.expires_at = expires_at;
    stored.renew_at = expires_at - lifetime / 3;
}

/// Moves the renewal into the window that the authority suggests, and schedules the next question.
pub(in crate::http) fn record_window(
    stored: &mut HostCertificate,
    answer: Result<Option<RenewalWindow>, AcmeError>,
    now: i64,
) {
    match answer {
        Ok(Some(RenewalWindow { window, retry_after })) => {
            let is_usable = !window.is_empty() && *window.end() < stored.expires_at;
            let is_requested_by_operator = stored.renew_at == AT_ONCE;
            if is_usable && !is_requested_by_operator {
                stored.renew_at = time_in_window(&window, &stored.pem);
            }
            stored.ask_at = now + retry_after.clamp(MINUTE, DAY);
        }
        Ok(None) => stored.ask_at = NEVER_ASK,
        Err(error) => stored.ask_at = now + error.retry_after.clamp(6 * HOUR, DAY),
    }
}

/// Picks a time by the hash of the certificate, so that a repeated answer does not move the
/// renewal.
fn time_in_window(window: &RangeInclusive<i64>, pem: &str) -> i64 {
    let non_negative_hash = (stable_hash(pem) >> 1) as i64;
    let length = window.end() - window.start() + 1;
    window.start() + non_negative_hash % length
}
