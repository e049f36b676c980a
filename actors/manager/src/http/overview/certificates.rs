//! What operators see of the certificate of a route, and their request to renew it.
//!
//! The *local authority* is the cluster's own signer for hosts, which browsers do not trust. A `directory` is the URL
//! that identifies an ACME authority.

use actors_sessions::ingress::logic::http::{secret_pem, standing_in_wildcard};
use actors_state::{api::Error, store::Transaction};
use protocol::{
    http::authority::{is_staging, short_name},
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
        status.served = served_name(&stored);
        status.issuer =
            if is_from_acme(&stored) { "acme".to_owned() } else { served_name(&stored) };
        status.expires_at = stored.expires_at;

        let wildcard = self.standing_in(route, &stored);
        if let Some(wildcard) = wildcard {
            status.served = wildcard.tls.clone();
            status.issuer = wildcard.tls.clone();
            let expires_at =
                self.proxy_statuses().find_map(|proxy| proxy.expiries.get(&route.host));
            status.expires_at = expires_at.copied().unwrap_or_default();
        }

        let source = CertificateSource::of(route, &self.settings);
        let problem = match &source {
            CertificateSource::Acme { directory } => {
                let account = CurrentAccount::of(self.view, &self.settings);
                status.next_attempt_at = account.attempt_at(&stored, directory).max(self.now);
                order_problem(&stored, directory)
            }
            CertificateSource::Fallback if wildcard.is_some() => None,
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

    /// Returns the route with a wildcard whose secret serves a host until it has a trusted certificate.
    fn standing_in(&self, route: &HttpRoute, stored: &HostCertificate) -> Option<&HttpRoute> {
        let wildcard = standing_in_wildcard(route, stored)?;
        let mut routes = self.view.services().flat_map(|service| &service.spec.http);
        routes.find(|other| other.host == wildcard && other.secret().is_some())
    }

    /// Returns the problem to show for a host for which no ACME certificate is ordered. Names under `localhost` have no
    /// problem, because a local certificate is expected there.
    fn problem_without_acme(&self, stored: &HostCertificate, host: &str) -> Option<String> {
        let cause = if protocol::http::is_under_localhost(host) {
            return None;
        } else if host.starts_with('*') {
            "a wildcard needs tls=secret:NAME"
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
pub fn renew(transaction: &mut Transaction, host: &str) -> Result<(), Error> {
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
