//! How attempts, their results, and the renewal times that an authority suggests change the stored certificate of a
//! host.
//!
//! An *attempt* is one try to get a certificate from an ACME authority. It creates an order, or resumes the open order
//! of an earlier attempt. The *local authority* is the cluster's own signer for hosts, which browsers do not trust.

use std::ops::RangeInclusive;

use actors_runtime::environment::stable_hash;
use protocol::{
    http::wildcard::WildcardDomain,
    swarm::{AcmeOrder, HostCertificate, KeptCertificate},
};

use super::{AT_ONCE, DAY, HOUR, MINUTE, NEVER_ASK, choice, is_from_acme};
use crate::http::traits::{AcmeError, IssuedCertificate, RenewalWindow};

/// How many attempts one order gets.
const RESUMPTIONS_MAX: u32 = 8;

/// How much of the error text of an authority is kept.
const ERROR_CHARS_MAX: usize = 500;

/// The longest delay of an attempt that an authority can ask for.
const RETRY_AFTER_MAX: i64 = 30 * DAY;

/// How many validations of a host may fail in an hour. That is the limit of Let's Encrypt.
const FAILED_VALIDATIONS_MAX: usize = 5;

/// How many validations an attempt can have: one for each kind of challenge.
pub(in crate::http) const VALIDATIONS_PER_ATTEMPT: usize = 2;

/// The shortest time from an attempt whose validations have failed to the next one. DNS records rarely change faster.
const VALIDATION_PAUSE: i64 = 5 * MINUTE;

/// The authority that has signed a certificate.
pub(in crate::http) enum SignedBy {
    Local,
    Acme { directory: String },
}

/// Returns from when a number of further validations may fail.
pub(in crate::http) fn validations_allowed_at(stored: &HostCertificate, count: usize) -> i64 {
    let mut newest_first = stored.failed_validations.iter().rev();
    newest_first
        .nth(FAILED_VALIDATIONS_MAX - count)
        .map_or(AT_ONCE, |failed_at| failed_at + HOUR + 1)
}

/// Returns the end of the back-off after the attempts so far.
fn retry_at(stored: &HostCertificate, now: i64) -> i64 {
    let delay = match stored.attempts {
        0 | 1 => MINUTE,
        2 => 5 * MINUTE,
        3 => 15 * MINUTE,
        // 24 hourly attempts cover the first day.
        4..28 => HOUR,
        // Attempts become more frequent again as a trusted certificate nears its expiry.
        _ if is_from_acme(stored) => ((stored.expires_at - now) / 4).clamp(HOUR, DAY),
        _ => DAY,
    };
    (now + delay).max(validations_allowed_at(stored, VALIDATIONS_PER_ATTEMPT))
}

/// Counts an attempt in advance, so that the attempt also counts if the leader is lost during it. The next leader then
/// resumes an open order at once, but waits for the back-off before it creates a new order.
pub(in crate::http) fn begin_attempt(stored: &mut HostCertificate, account_key: String, now: i64) {
    use_account(stored, account_key);
    stored.obstructed_since = 0;

    let has_order = stored.order.is_some();
    // A recorded failure sets a back-off. An open order without a back-off is from an attempt that is already counted.
    let continues_interrupted_attempt = has_order && stored.next_attempt_at == AT_ONCE;
    if !continues_interrupted_attempt && !stored.continues_with_alpn {
        stored.attempts = stored.attempts.saturating_add(1);
    }

    // An order from before the request may fail for the very cause that the operator has just corrected.
    if !has_order && !stored.continues_with_alpn {
        stored.is_attempt_requested = false;
    }

    stored.next_attempt_at = if has_order { AT_ONCE } else { retry_at(stored, now) };
}

/// If the ACME settings have changed, the failures and the order of the old account no longer apply.
fn use_account(stored: &mut HostCertificate, account_key: String) {
    if stored.account_key != account_key {
        stored.account_key = account_key;
        stored.attempts = 0;
        stored.order = None;
        stored.continues_with_alpn = false;
    }
}

/// Has the nodes answer for a wildcard, until the result of its attempt is recorded.
pub(in crate::http) fn begin_delegation_check(stored: &mut HostCertificate, account_key: String) {
    use_account(stored, account_key);

    stored.needs_dns_answers = true;
    if stored.order.is_none() {
        stored.is_attempt_requested = false;
    }
}

/// Records why the authority was not asked for a wildcard. That has cost it nothing, so the pause does not grow.
pub(in crate::http) fn record_obstacle(
    stored: &mut HostCertificate,
    explanation: String,
    now: i64,
) {
    // An operator may have corrected the cause during the check.
    let pause = if stored.is_attempt_requested { 0 } else { VALIDATION_PAUSE };

    stored.next_attempt_at = (now + pause).max(validations_allowed_at(stored, 1));
    stored.last_error = explanation;
    stored.is_attempt_requested = false;
    stored.needs_dns_answers = false;
    if stored.obstructed_since == 0 {
        stored.obstructed_since = now;
    }
}

/// Stores a new order, so that proxies get its challenge and a new leader resumes it at once.
pub(in crate::http) fn record_open_order(stored: &mut HostCertificate, order: AcmeOrder) {
    stored.order = Some(order);
    stored.continues_with_alpn = false;
    stored.next_attempt_at = AT_ONCE;
}

/// Records a failed attempt, and schedules the next attempt. Drops the open order unless it is worth resuming.
pub(in crate::http) fn record_failure(
    stored: &mut HostCertificate,
    host: &str,
    error: &AcmeError,
    now: i64,
) {
    stored.needs_dns_answers = false;

    let order = stored.order.as_ref();
    let has_used_alpn = order.map_or(stored.continues_with_alpn, |order| order.is_alpn);
    // An order that is stuck must not keep the host from a new one.
    let is_stuck = order.is_some_and(|order| order.failures + 1 >= RESUMPTIONS_MAX);

    let has_failed_validation =
        error.ends_order && order.is_some_and(|order| !order.challenge.is_empty());
    if has_failed_validation {
        stored.failed_validations.retain(|failed_at| failed_at + HOUR >= now);
        stored.failed_validations.push(now);
    }

    // The error of HTTP-01 is usually the one to correct, so it stays in front.
    let ends_attempt = has_used_alpn && error.ends_order;
    let text = if ends_attempt && !stored.last_error.is_empty() && stored.last_error != error.text {
        format!("{}; then with TLS-ALPN-01: {}", stored.last_error, error.text)
    } else {
        error.text.clone()
    };
    stored.last_error = text.chars().take(ERROR_CHARS_MAX).collect();

    // Some authorities never fail a validation, and some offer no HTTP-01, so that no order is stored at all.
    let has_used_http = !has_used_alpn && WildcardDomain::of(host).is_none();
    let gives_up_http = has_used_http && (error.ends_order || is_stuck);
    stored.continues_with_alpn =
        gives_up_http && error.retry_after == 0 && validations_allowed_at(stored, 1) <= now;

    let pause = if has_failed_validation || ends_attempt { VALIDATION_PAUSE } else { 0 };
    let allowed_at = now + error.retry_after.clamp(pause, RETRY_AFTER_MAX);
    stored.next_attempt_at = if stored.is_attempt_requested {
        // The requested attempt begins anew, with HTTP-01. Only the limits of the authority delay it.
        stored.is_attempt_requested = false;
        stored.continues_with_alpn = false;
        stored.order = None;
        validations_allowed_at(stored, 1).max(now + error.retry_after.clamp(0, RETRY_AFTER_MAX))
    } else if stored.continues_with_alpn {
        now
    } else {
        retry_at(stored, now).max(allowed_at)
    };

    let Some(order) = &mut stored.order else { return };
    order.failures += 1;
    if error.ends_order || error.ends_account || is_stuck {
        stored.order = None;
    }
}

/// Stores a new certificate, to be renewed after two thirds of its lifetime. A local certificate
/// only stands in, so it leaves the open order and the back-off as they are. The caller then chooses the one to serve.
pub(in crate::http) fn record_issued(
    stored: &mut HostCertificate,
    issued: IssuedCertificate,
    signed_by: SignedBy,
    now: i64,
) {
    // Authorities backdate the start of the validity. Only the time from now on counts as lifetime.
    let valid_from = now.max(*issued.validity.start());
    let expires_at = *issued.validity.end();
    let lifetime = expires_at - valid_from;

    let issuer = match signed_by {
        SignedBy::Local => choice::LOCAL.to_owned(),
        SignedBy::Acme { directory } => {
            // The next order waits for a pause. Otherwise orders would repeat without end if the authority suggests a
            // renewal time in the past, or if a wrong clock makes each new certificate look expired.
            let pause = if lifetime > 0 { (lifetime / 3).clamp(1, HOUR) } else { DAY };
            stored.next_attempt_at = now + pause;
            stored.ask_at = now;
            stored.is_attempt_requested = false;
            stored.needs_dns_answers = false;
            stored.attempts = 0;
            stored.order = None;
            stored.last_error.clear();
            directory
        }
    };

    let renew_at = expires_at - lifetime / 3;
    choice::keep(stored, KeptCertificate { pem: issued.pem, issuer, expires_at, renew_at });
}

/// Stores the authority's answer on when to renew (RFC 9773): moves the renewal into the suggested window, and sets the
/// time to ask again.
pub(in crate::http) fn record_window(
    stored: &mut HostCertificate,
    answer: Result<Option<RenewalWindow>, AcmeError>,
    now: i64,
) {
    match answer {
        Ok(Some(RenewalWindow { window, retry_after })) => {
            // A window that reaches the expiry could renew too late. A renewal that an operator has asked for must not
            // be postponed.
            let is_usable = !window.is_empty() && *window.end() < stored.expires_at;
            let is_requested_by_operator = stored.renew_at == AT_ONCE;
            if is_usable && !is_requested_by_operator {
                stored.renew_at = time_in_window(&window, &stored.pem);
            }
            stored.ask_at = now + retry_after.clamp(MINUTE, DAY);
        }
        // The authority does not offer renewal windows.
        Ok(None) => stored.ask_at = NEVER_ASK,
        Err(error) => stored.ask_at = now + error.retry_after.clamp(6 * HOUR, DAY),
    }
}

/// Picks a time within a renewal window. The hash of the certificate takes the place of a random number, so that the
/// same window always gives the same time.
fn time_in_window(window: &RangeInclusive<i64>, pem: &str) -> i64 {
    let non_negative_hash = (stable_hash(pem) >> 1) as i64;
    let length = window.end() - window.start() + 1;
    window.start() + non_negative_hash % length
}
