//! What operators see of the certificate of a route, and their request to renew it.
//!
//! The *local authority* is the cluster's own signer for hosts, which browsers do not trust. A `directory` is the URL
//! that identifies an ACME authority.

use actors_sessions::ingress::logic::http::{is_trusted, secret_pem, standing_in_wildcard};
use actors_state::{
    api::Error,
    store::{Transaction, View},
};
use protocol::{
    http::{
        authority::{is_staging, short_name},
        wildcard::{WildcardDomain, wildcard_over},
    },
    remedy,
    swarm::{HostCertificate, HttpRoute, HttpRouteStatus, RouteReason},
};

use super::OverviewSources;
use crate::http::logic::{
    AT_ONCE, DAY,
    account::CurrentAccount,
    choice::{self, CertificateSource, LOCAL},
    is_from_acme,
    records::validations_allowed_at,
    wildcards::{covered_until, delegation_records},
};

/// How long before its expiry the certificate in a secret is reported as a problem.
const EXPIRY_NOTICE: i64 = 14 * DAY;

impl OverviewSources<'_> {
    /// Adds the expiry and the problems of a certificate from a secret to `status`. The proxies report the expiry,
    /// and whether a readable certificate suits its host and its key.
    pub(super) fn add_secret_certificate(
        &self,
        status: &mut HttpRouteStatus,
        route: &HttpRoute,
        secret: &str,
    ) {
        let expiries = self.proxy_statuses().filter_map(|proxy| proxy.expiries.get(&route.host));
        let expires_at = expiries.copied().min();
        status.issuer = route.tls.clone();
        status.served = route.tls.clone();
        status.expires_at = expires_at.unwrap_or_default();

        let stored: HostCertificate = self.view.state(&route.host).unwrap_or_default();
        let content = self.secrets.get(secret).copied().map(secret_pem);
        let error = match &content {
            Some(Err(flaw)) => Some(format!("it {flaw}")),
            Some(Ok(_)) | None => {
                self.proxy_statuses().find_map(|proxy| proxy.host_errors.get(&route.host)).cloned()
            }
        };

        if error.is_some() {
            status.served = served_name(&stored);
            status.awaited = route.tls.clone();
        }
        if let Some(Ok(pem)) = &content
            && choice::has_lost_chain(&stored, pem)
        {
            let advice =
                format!("put the certificates of its authority behind it in secret {secret}");
            status.add_problem(RouteReason::lost_chain(advice));
        }

        let problem = match (error, expires_at) {
            (Some(error), _) => &format!("cannot be used, because {error:.200}"),
            (None, Some(time)) if time < self.now => "has expired",
            (None, Some(time)) if time < self.now + EXPIRY_NOTICE => "expires within 14 days",
            (None, _) => return,
        };
        status.add_problem(RouteReason::other(format!(
            "the certificate in secret {secret} {problem}: add a version with \
             `swarmctl secret create --replace`"
        )));
    }

    /// Adds the issuer, the expiry and any problem of a certificate that the leader obtains to `status`. An overdue
    /// attempt is shown as due now.
    pub(super) fn add_automatic_certificate(
        &self,
        status: &mut HttpRouteStatus,
        route: &HttpRoute,
    ) {
        let stored: HostCertificate = self.view.state(&route.host).unwrap_or_default();
        let of_wildcard = standing_in_wildcard(route, &stored)
            .and_then(|host| self.view.state(&host))
            .filter(is_trusted);
        let served = of_wildcard.as_ref().unwrap_or(&stored);
        status.served = served_name(served);
        status.issuer = if is_from_acme(served) { "acme".to_owned() } else { served_name(served) };
        status.expires_at = served.expires_at;

        let source = CertificateSource::of(route, &self.settings);
        let is_ordered = matches!(source, CertificateSource::Acme { .. });
        if is_ordered && is_covered(self.view, &route.host, &stored, self.now) {
            return;
        }

        let problem = match &source {
            CertificateSource::Acme { directory } => {
                let account = CurrentAccount::of(self.view, &self.settings);
                status.next_attempt_at = account.attempt_at(&stored, directory).max(self.now);
                if let Some(domain) = WildcardDomain::of(&route.host) {
                    status.dns_records = delegation_records(self.view, &self.settings, domain);
                }
                order_problem(&stored, directory)
            }
            CertificateSource::Fallback if of_wildcard.is_some() => None,
            CertificateSource::Fallback => self.problem_without_acme(&stored, &route.host),
            CertificateSource::Local | CertificateSource::Secret { .. } => None,
        };
        if let Some(problem) = problem {
            status.add_problem(RouteReason::other(problem));
        }

        if is_from_acme(&stored) && choice::has_lost_chain(&stored, &stored.pem) {
            let renewal = remedy::renew_certificate(&route.host);
            let advice = format!("check the ACME server, and run {renewal}");
            status.add_problem(RouteReason::lost_chain(advice));
        }

        let is_missing =
            |issuer: &&str| stored.pem.is_empty() || choice::of_issuer(&stored, issuer).is_none();
        status.awaited = source.issuer().filter(is_missing).map(issuer_name).unwrap_or_default();
    }

    /// Returns the problem to show for a host for which no ACME certificate is ordered. Names under `localhost` have no
    /// problem, because a local certificate is expected there.
    fn problem_without_acme(&self, stored: &HostCertificate, host: &str) -> Option<String> {
        let cause = if protocol::http::is_under_localhost(host) {
            return None;
        } else if !self.settings.acme.is_empty() {
            "no public authority signs a private name; use tls=local or tls=secret:NAME"
        } else if is_from_acme(stored) {
            return Some("its certificate will not be renewed, because --acme is off".to_owned());
        } else {
            "for a public name, run `swarmctl cluster update --acme letsencrypt`"
        };

        if stored.issuer == LOCAL {
            Some(format!("browsers do not trust the local authority: {cause}"))
        } else {
            Some(format!(
                "its earlier certificate serves until it expires, or until the route has tls=local: {cause}"
            ))
        }
    }
}

fn is_covered(view: &View, host: &str, stored: &HostCertificate, now: i64) -> bool {
    covered_until(view, host, stored, |wildcard| choice::source_of(view, wildcard)) > now
}

/// Returns the name of an issuer for operators.
fn issuer_name(issuer: &str) -> String {
    if issuer == LOCAL { "local" } else { short_name(issuer) }.to_owned()
}

fn served_name(stored: &HostCertificate) -> String {
    if stored.pem.is_empty() { String::new() } else { issuer_name(&stored.issuer) }
}

/// Says why a host has no certificate from `directory` yet, why its renewal has failed, or why it is not served.
fn order_problem(stored: &HostCertificate, directory: &str) -> Option<String> {
    let has_certificate = choice::of_issuer(stored, directory).is_some();
    let error = &stored.last_error;
    let has_failed = !error.is_empty();

    Some(match (has_certificate, has_failed) {
        (true, false) if is_staging(directory) && stored.issuer != directory => {
            "the staging authority has issued a certificate; the trusted one serves, and is not renewed \
             until --acme names its authority again"
                .to_owned()
        }
        (true, false) => return None,
        (true, true) => format!("its certificate was not renewed: {error}"),
        (false, false) => "its certificate is being ordered".to_owned(),
        (false, true) if stored.issuer == LOCAL => format!("no trusted certificate: {error}"),
        (false, true) => format!("its earlier certificate still serves, because the order has failed: {error}"),
    })
}

/// Makes the renewal of a host's certificate due at once. The certificate loop then carries it out.
pub fn renew(transaction: &mut Transaction, host: &str, now: i64) -> Result<(), Error> {
    let host = host.to_ascii_lowercase();
    let mut stored: HostCertificate = transaction.state(&host).unwrap_or_default();

    let issuer = match choice::source_of(transaction, &host) {
        None | Some(CertificateSource::Secret { .. }) => {
            return Err(Error::NotFound(format!(
                "no route has an automatic certificate for {host:.253}: see `swarmctl http ls`"
            )));
        }
        // The request would have no effect: the local authority replaces another certificate only after its expiry.
        Some(CertificateSource::Fallback) if stored.issuer != LOCAL => {
            return Err(Error::FailedPrecondition(format!(
                "the certificate of {host} is from {}, and ACME is off for it: see --acme of \
                 `swarmctl cluster update`, or use tls=local",
                issuer_name(&stored.issuer)
            )));
        }
        Some(CertificateSource::Fallback | CertificateSource::Local) => LOCAL.to_owned(),
        Some(CertificateSource::Acme { .. }) if is_covered(transaction, &host, &stored, now) => {
            let renewal = remedy::renew_certificate(wildcard_over(&host).unwrap_or_default());
            return Err(Error::FailedPrecondition(format!(
                "{host} uses the certificate of a wildcard: run {renewal}"
            )));
        }
        Some(CertificateSource::Acme { directory }) => directory,
    };

    if stored.issuer == issuer {
        stored.renew_at = AT_ONCE;
    }
    for other in stored.others.iter_mut().filter(|other| other.issuer == issuer) {
        other.renew_at = AT_ONCE;
    }
    // An operator may use the last validation of an hour, which automatic attempts leave.
    stored.next_attempt_at = validations_allowed_at(&stored, 1);
    stored.is_attempt_requested = issuer != LOCAL;
    stored.last_error.clear();
    Ok(transaction.put_state(&host, &stored)?)
}
