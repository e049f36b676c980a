//! Which steps the certificate loop starts now, and when it plans again.
//!
//! The *local authority* is the cluster's own signer for hosts, which browsers do not trust. A `directory` is the URL
//! that identifies an ACME authority.

use std::{cell::LazyCell, collections::BTreeMap, time::Duration};

use actors_runtime::environment::stable_hash;
use actors_sessions::ingress::logic::http::{newest_secrets, secret_pem, settings};
use actors_state::store::View;
use protocol::swarm::HostCertificate;

use super::{
    AT_ONCE, HOUR, MINUTE, NEVER_ASK,
    account::CurrentAccount,
    choice::{self, CertificateSource, LOCAL},
    is_from_acme,
    wildcards::covered_until,
};

/// How many steps that call an ACME authority run at once.
pub(in crate::http) const CALLS_MAX: usize = 4;

/// How many other steps run at once.
pub(in crate::http) const LOCAL_STEPS_MAX: usize = 64;

/// The longest wait for a later step, because the wall clock may be set meanwhile.
pub(in crate::http) const WAIT_MAX: i64 = 10 * MINUTE;

/// What the loop can do for a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::http) enum CertificateStep {
    /// Serve another certificate that the host has.
    ServeBest,
    /// Keep a copy of the certificate in a secret, so that it outlasts a change of the route.
    CopySecret,
    /// Get a certificate from the local authority.
    SignLocally,
    /// Delete the certificate of a host without a route.
    Remove,
    /// Create or resume an order with the ACME authority.
    Order,
    /// Ask the ACME authority when it wants the certificate to be renewed.
    AskForWindow,
}

impl CertificateStep {
    fn calls_authority(self) -> bool {
        matches!(self, Self::Order | Self::AskForWindow)
    }
}

/// The step in progress for each host.
pub(in crate::http) type RunningSteps = BTreeMap<String, CertificateStep>;

pub(in crate::http) struct CertificatePlan<'v> {
    /// The steps to start, the most urgent first.
    pub(in crate::http) starts: Vec<DueStep<'v>>,
    /// The time until the next plan; `None` if no step lies in the future.
    pub(in crate::http) wait: Option<Duration>,
}

/// A step whose time has come. The order of the fields is the order of urgency, so that names that
/// have never worked cannot keep renewals waiting.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::http) struct DueStep<'v> {
    lacks_acme_certificate: bool,
    attempts: u32,
    pub(in crate::http) step: CertificateStep,
    pub(in crate::http) host: &'v str,
}

struct ScheduledStep {
    step: CertificateStep,
    due_at: i64,
}

/// Returns the steps to start now, and the time until another becomes due. A host with a route has its
/// certificate obtained or renewed; a stored certificate whose route is gone is eventually removed.
pub(in crate::http) fn plan<'v>(
    view: &'v View,
    running: &RunningSteps,
    now: i64,
) -> CertificatePlan<'v> {
    let settings = settings(view);
    let account = CurrentAccount::of(view, &settings);
    let sources = choice::sources(view, &settings);
    let secrets = LazyCell::new(|| newest_secrets(view));
    let stored_hosts = view.states::<HostCertificate>("").map(|(host, _)| host);
    let unrouted_hosts = stored_hosts.filter(|host| !sources.contains_key(host));

    let mut due = Vec::new();
    let mut later_times = Vec::new();
    for host in sources.keys().copied().chain(unrouted_hosts) {
        let stored: HostCertificate = view.state(host).unwrap_or_default();
        let schedule = match sources.get(host) {
            Some(source @ CertificateSource::Secret { issuer }) => {
                let secret = choice::secret_of(issuer).and_then(|name| secrets.get(name).copied());
                let pem = secret.and_then(|secret| secret_pem(secret).ok()).unwrap_or_default();
                schedule_copy(&stored, source, &pem, now)
            }
            Some(source) => {
                let orders_from =
                    covered_until(view, host, &stored, |wildcard| sources.get(wildcard).cloned());
                schedule_renewal(&stored, source, &account, orders_from, now)
            }
            None => vec![schedule_removal(&stored)],
        };

        if let Some(first) = schedule.iter().find(|step| step.due_at <= now) {
            due.push(DueStep {
                lacks_acme_certificate: !is_from_acme(&stored),
                attempts: stored.attempts,
                step: first.step,
                host,
            });
        }
        later_times.extend(schedule.iter().map(|step| step.due_at).filter(|time| *time > now));
    }

    let next_time = later_times.into_iter().min();
    let wait = next_time.map(|time| Duration::from_secs((time - now).min(WAIT_MAX) as u64));
    CertificatePlan { starts: select_starts(due, running), wait }
}

/// Returns the steps that keep a routed host's certificate valid. If several are due, the first runs. Local signing
/// precedes an order, so that the host has some certificate meanwhile.
fn schedule_renewal(
    stored: &HostCertificate,
    source: &CertificateSource,
    account: &CurrentAccount,
    orders_from: i64,
    now: i64,
) -> Vec<ScheduledStep> {
    let mut steps = Vec::from_iter(schedule_change(stored, source, now));

    // Unless the route asks for it, a local certificate is only a substitute for one that has expired.
    let sign_at = if *source == CertificateSource::Local || stored.issuer == LOCAL {
        choice::of_issuer(stored, LOCAL).map_or(AT_ONCE, |local| local.renew_at)
    } else {
        stored.expires_at
    };
    steps.push(ScheduledStep { step: CertificateStep::SignLocally, due_at: sign_at });

    let CertificateSource::Acme { directory } = source else { return steps };
    let order_at = account.attempt_at(stored, directory).max(orders_from);
    steps.push(ScheduledStep { step: CertificateStep::Order, due_at: order_at });

    if stored.issuer == *directory && stored.ask_at != NEVER_ASK {
        steps.push(ScheduledStep { step: CertificateStep::AskForWindow, due_at: stored.ask_at });
    }
    steps
}

/// Returns the steps for a host whose route names a secret with this content.
fn schedule_copy(
    stored: &HostCertificate,
    source: &CertificateSource,
    pem: &str,
    now: i64,
) -> Vec<ScheduledStep> {
    let mut steps = Vec::from_iter(schedule_change(stored, source, now));
    if stored.examined_secret != secret_fingerprint(source, pem) {
        steps.push(ScheduledStep { step: CertificateStep::CopySecret, due_at: AT_ONCE });
    }
    steps
}

/// Identifies a version of the secret of a source.
pub(in crate::http) fn secret_fingerprint(source: &CertificateSource, pem: &str) -> u64 {
    stable_hash((source.issuer(), pem))
}

/// Returns the step that changes to a better certificate, if the host has one.
fn schedule_change(
    stored: &HostCertificate,
    source: &CertificateSource,
    now: i64,
) -> Option<ScheduledStep> {
    let has_better = choice::best_issuer(stored, source, now) != stored.issuer;
    has_better.then_some(ScheduledStep { step: CertificateStep::ServeBest, due_at: AT_ONCE })
}

/// Schedules the removal of the stored certificates of a host without a route: when the last one of an ACME authority
/// expires, or else an hour after its back-off ends. If the route returns before then, the stored certificate or
/// back-off saves an order, which would count against the rate limits of the authority.
fn schedule_removal(stored: &HostCertificate) -> ScheduledStep {
    let ordered = choice::all(stored).filter(|times| choice::is_acme(times.issuer));
    let due_at =
        ordered.map(|times| times.expires_at).max().unwrap_or(stored.next_attempt_at + HOUR);
    ScheduledStep { step: CertificateStep::Remove, due_at }
}

/// Returns the most urgent steps that fit beside the running steps, at most one for each host. Steps that call the ACME
/// authority have a separate limit, so that a slow authority does not delay local certificates.
fn select_starts<'v>(mut due: Vec<DueStep<'v>>, running: &RunningSteps) -> Vec<DueStep<'v>> {
    let running_calls = running.values().filter(|step| step.calls_authority()).count();
    let mut free_calls = CALLS_MAX.saturating_sub(running_calls);
    let mut free_local_steps = LOCAL_STEPS_MAX.saturating_sub(running.len() - running_calls);

    due.sort_unstable();
    let mut starts = Vec::new();
    for candidate in due {
        let free =
            if candidate.step.calls_authority() { &mut free_calls } else { &mut free_local_steps };
        if *free > 0 && !running.contains_key(candidate.host) {
            *free -= 1;
            starts.push(candidate);
        }
    }
    starts
}
