//! What operators see of the certificate of a route, and their request to renew it.
//!
//! The *local authority* is the cluster's own signer for hosts, which browsers do not trust. A `directory` is the URL
//! that identifies an ACME authority.

use actors_sessions::ingress::logic::http::settings;
use actors_state::{api::Error, store::Transaction};
use protocol::swarm::{HostCertificate, HttpRoute, HttpRouteStatus};

use super::OverviewSources;
use crate::http::logic::{AT_ONCE, DAY, account::CurrentAccount, automatic_hosts, is_from_acme};

/// How long before its expiry the certificate in a secret is reported as a problem.
const EXPIRY_NOTICE: i64 = 14 * DAY;

impl OverviewSources<'_> {
    /// Adds the expiry and the problems of a certificate from a secret to `status`. Managers do not parse such a
    /// certificate, so both come from the reports of the proxies.
    pub(super) fn add_secret_certificate(
        &self,
        status: &mut HttpRouteStatus,
        route: &HttpRoute,
        secret: &str,
    ) {
        let expiries = self.proxy_statuses().filter_map(|proxy| proxy.expiries.get(&route.host));
        let expires_at = expiries.copied().min();
        status.issuer = route.tls.clone();
        status.expires_at = expires_at.unwrap_or_default();

        let error = self.proxy_statuses().find_map(|proxy| proxy.host_errors.get(&route.host));
        let problem = match (error, expires_at) {
            (Some(error), _) => &format!("cannot be used, because {error:.200}"),
            (None, Some(time)) if time < self.now => "has expired",
            (None, Some(time)) if time < self.now + EXPIRY_NOTICE => "expires within 14 days",
            (None, _) => return,
        };
        status.problems.push(format!(
            "the certificate in secret {secret} {problem}: add a version with \
             `swarmctl secret create --replace`"
        ));
    }

    /// Adds the issuer, the expiry and any problem of a `tls=auto` certificate to `status`. The leader obtains such a
    /// certificate itself, so the store has all facts. An overdue attempt is shown as due now.
    pub(super) fn add_automatic_certificate(&self, status: &mut HttpRouteStatus, host: &str) {
        let stored: HostCertificate = self.view.state(host).unwrap_or_default();
        if !stored.pem.is_empty() {
            let issuer = if is_from_acme(&stored) { "acme" } else { "local" };
            status.issuer = issuer.to_owned();
            status.expires_at = stored.expires_at;
        }

        let problem = if let Some(directory) = self.settings.directory_for(host) {
            let account = CurrentAccount::of(self.view, &self.settings);
            status.next_attempt_at = account.attempt_at(&stored, directory).max(self.now);
            order_problem(&stored, directory)
        } else {
            problem_without_acme(&stored, host).map(str::to_owned)
        };
        if let Some(problem) = problem {
            status.problems.push(problem);
        }
    }
}

/// Says why a host has no certificate from `directory` yet, or why its renewal has failed.
fn order_problem(stored: &HostCertificate, directory: &str) -> Option<String> {
    let has_certificate = stored.issuer == directory;
    let error = &stored.last_error;
    let has_failed = !error.is_empty();

    match (has_certificate, has_failed) {
        (true, false) => None,
        (true, true) => Some(format!("its certificate was not renewed: {error}")),
        (false, false) => Some("its certificate is being ordered".to_owned()),
        (false, true) => Some(format!("no trusted certificate: {error}")),
    }
}

/// Returns the problem to show for a host for which no ACME certificate is ordered. Names under `localhost` have no
/// problem, because a local certificate is expected there.
fn problem_without_acme(stored: &HostCertificate, host: &str) -> Option<&'static str> {
    let top_level_domain = host.rsplit('.').next();
    if top_level_domain == Some("localhost") {
        None
    } else if host.starts_with('*') {
        Some("browsers do not trust the local authority: a wildcard needs tls=secret:NAME")
    } else if is_from_acme(stored) {
        Some("its certificate will not be renewed, because --acme is off")
    } else {
        Some("browsers do not trust the local authority: see --acme of `swarmctl cluster update`")
    }
}

/// Makes the renewal of a host's certificate due at once. The certificate loop then carries it out.
pub fn renew(transaction: &mut Transaction, host: &str) -> Result<(), Error> {
    let host = host.to_ascii_lowercase();
    if !automatic_hosts(transaction).contains(host.as_str()) {
        return Err(Error::NotFound(format!(
            "no route has an automatic certificate for {host:.253}: see `swarmctl http ls`"
        )));
    }

    let mut stored: HostCertificate = transaction.state(&host).unwrap_or_default();
    // The request would have no effect: the local authority replaces an ACME certificate only after its expiry.
    if is_from_acme(&stored) && settings(transaction).directory_for(&host).is_none() {
        return Err(Error::FailedPrecondition(format!(
            "the certificate of {host} is from ACME, which is off: see --acme of \
             `swarmctl cluster update`"
        )));
    }

    stored.renew_at = AT_ONCE;
    stored.next_attempt_at = AT_ONCE;
    stored.last_error.clear();
    Ok(transaction.put_state(&host, &stored)?)
}
