//! Judges how serious the problems are that the overview shows for the certificate of a route.

use actors_state::store::View;
use protocol::swarm::{HostCertificate, HttpRoute, HttpRouteStatus, ProxyStatus};

use super::OverviewSources;
use crate::http::logic::{
    DAY,
    choice::{CertificateSource, LOCAL},
};

/// How long before its end a certificate that nobody renews counts as failing.
const EXPIRY_WARNING: i64 = 7 * DAY;

/// What is wrong with the certificate of a route.
pub struct CertificateFlaw {
    pub kind: FlawKind,
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum FlawKind {
    Expired,
    /// It cannot be obtained, renewed or used, or will soon expire.
    Failing,
    /// It is what the settings ask for, although browsers may not trust it.
    Harmless,
}

/// Looks at the certificates of many routes.
pub struct CertificateInspector<'a>(OverviewSources<'a>);

impl<'a> CertificateInspector<'a> {
    /// `proxies` has the name and the answer of each node.
    pub fn new(view: &'a View, proxies: &'a [(String, ProxyStatus)], now: i64) -> Self {
        Self(OverviewSources::new(view, proxies, now))
    }

    /// Returns `None` for a good certificate, and for one whose first order has not failed.
    pub fn flaw(&self, route: &HttpRoute) -> Option<CertificateFlaw> {
        let OverviewSources { view, settings, now, .. } = &self.0;

        let mut status = HttpRouteStatus::default();
        self.0.add_certificate(&mut status, route);
        if status.problems.is_empty() {
            return None;
        }

        let stored: HostCertificate = view.state(&route.host).unwrap_or_default();
        let ends_before = |time: i64| status.expires_at != 0 && status.expires_at < time;
        let needs_renewal = stored.issuer != LOCAL && ends_before(now + EXPIRY_WARNING);

        let source = CertificateSource::of(route, settings);
        let is_ordered = matches!(source, CertificateSource::Acme { .. });
        let has_failed_order = is_ordered && !stored.last_error.is_empty();
        let has_bad_secret = matches!(source, CertificateSource::Secret { .. });

        let kind = if ends_before(*now) {
            FlawKind::Expired
        } else if has_bad_secret || has_failed_order || needs_renewal {
            FlawKind::Failing
        } else {
            FlawKind::Harmless
        };

        let awaits_first_order = is_ordered && !status.awaited.is_empty();
        if awaits_first_order && kind == FlawKind::Harmless {
            return None;
        }
        Some(CertificateFlaw { kind, text: status.problems.join("; ") })
    }
}
