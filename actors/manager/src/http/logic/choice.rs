//! Which of a host's certificates is served (HTTP-9).
//!
//! A host keeps one certificate of each issuer until it expires. Its *source* is the issuer that its routes and the
//! cluster's settings ask for.

use std::collections::BTreeMap;

use actors_sessions::ingress::logic::http::settings;
use actors_state::store::View;
use protocol::{
    http::authority::is_staging,
    pem_file::has_intermediates,
    swarm::{HostCertificate, HttpRoute, HttpSettings, KeptCertificate},
};

use super::NEVER_ASK;

/// The issuer of the certificates of the local authority.
pub(in crate::http) const LOCAL: &str = "";

/// The beginning of the issuer of a certificate from a secret.
const SECRET_PREFIX: &str = "secret:";

/// How many certificates a host keeps beside the one that it serves.
const OTHERS_MAX: usize = 4;

/// Where a host should get its certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::http) enum CertificateSource {
    /// `tls=local`.
    Local,
    /// `tls=auto` without an authority for the host. The local authority signs if nothing better is valid.
    Fallback,
    Acme {
        directory: String,
    },
    /// `issuer` is the value of `tls`.
    Secret {
        issuer: String,
    },
}

/// How a valid certificate suits a source, from worst to best.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Suitability {
    Local,
    OtherStaging,
    WantedStaging,
    /// Clients that have trusted it still do.
    Earlier,
    Wanted,
}

impl CertificateSource {
    /// Returns the source for a route with TLS.
    pub(in crate::http) fn of(route: &HttpRoute, settings: &HttpSettings) -> Self {
        if route.is_signed_locally() {
            return Self::Local;
        }
        if route.secret().is_some() {
            return Self::Secret { issuer: route.tls.clone() };
        }
        settings
            .directory_for(&route.host)
            .map_or(Self::Fallback, |directory| Self::Acme { directory: directory.to_owned() })
    }

    /// Returns the issuer that the source asks for.
    pub(in crate::http) fn issuer(&self) -> Option<&str> {
        match self {
            Self::Local => Some(LOCAL),
            Self::Fallback => None,
            Self::Acme { directory: issuer } | Self::Secret { issuer } => Some(issuer),
        }
    }

    fn suitability(&self, issuer: &str) -> Suitability {
        match (self.issuer() == Some(issuer), is_staging(issuer)) {
            (true, false) => Suitability::Wanted,
            (true, true) => Suitability::WantedStaging,
            (false, true) => Suitability::OtherStaging,
            (false, false) if issuer == LOCAL => Suitability::Local,
            (false, false) => Suitability::Earlier,
        }
    }
}

/// Returns the source of each host that has a route with TLS.
pub(in crate::http) fn sources<'v>(
    view: &'v View,
    settings: &HttpSettings,
) -> BTreeMap<&'v str, CertificateSource> {
    let routes =
        view.services().flat_map(|service| &service.spec.http).filter(|route| route.has_tls());
    routes.map(|route| (route.host.as_str(), CertificateSource::of(route, settings))).collect()
}

/// Returns the source of one host, if it has a route with TLS.
pub(in crate::http) fn source_of(view: &View, host: &str) -> Option<CertificateSource> {
    let mut routes = view.services().flat_map(|service| &service.spec.http);
    let route = routes.find(|route| route.host == host && route.has_tls())?;
    Some(CertificateSource::of(route, &settings(view)))
}

/// Returns the name of the secret that an issuer stands for.
pub(in crate::http) fn secret_of(issuer: &str) -> Option<&str> {
    issuer.strip_prefix(SECRET_PREFIX)
}

/// Whether an issuer is an ACME authority.
pub(in crate::http) fn is_acme(issuer: &str) -> bool {
    issuer != LOCAL && secret_of(issuer).is_none()
}

/// The times of a certificate.
#[derive(Clone, Copy)]
pub(in crate::http) struct IssuerTimes<'s> {
    pub(in crate::http) issuer: &'s str,
    pub(in crate::http) expires_at: i64,
    pub(in crate::http) renew_at: i64,
}

/// Returns all certificates of a host. The served one comes last.
pub(in crate::http) fn all(stored: &HostCertificate) -> impl Iterator<Item = IssuerTimes<'_>> {
    let others = stored.others.iter().map(|kept| IssuerTimes {
        issuer: &kept.issuer,
        expires_at: kept.expires_at,
        renew_at: kept.renew_at,
    });
    let served = IssuerTimes {
        issuer: &stored.issuer,
        expires_at: stored.expires_at,
        renew_at: stored.renew_at,
    };
    others.chain([served])
}

/// Returns a host's certificate of an issuer.
pub(in crate::http) fn of_issuer<'s>(
    stored: &'s HostCertificate,
    issuer: &str,
) -> Option<IssuerTimes<'s>> {
    all(stored).find(|times| times.issuer == issuer)
}

/// Returns the issuer of the valid certificate that suits a source best. Among equal ones, the served one stays.
pub(in crate::http) fn best_issuer<'s>(
    stored: &'s HostCertificate,
    source: &CertificateSource,
    now: i64,
) -> &'s str {
    let valid = all(stored).filter(|times| times.expires_at > now).map(|times| times.issuer);
    valid.max_by_key(|issuer| source.suitability(issuer)).unwrap_or(&stored.issuer)
}

/// Stores a certificate in place of the last one of its issuer.
pub(in crate::http) fn keep(stored: &mut HostCertificate, certificate: KeptCertificate) {
    stored.others.retain(|other| other.issuer != certificate.issuer);

    if certificate.issuer == stored.issuer {
        replace_served(stored, certificate);
    } else {
        stored.others.push(certificate);
    }
}

/// Serves the best certificate, and forgets those that have expired or are too many.
pub(in crate::http) fn serve_best(
    stored: &mut HostCertificate,
    source: &CertificateSource,
    now: i64,
) {
    let best = best_issuer(stored, source, now);
    if let Some(position) = stored.others.iter().position(|other| other.issuer == best) {
        let best = stored.others.remove(position);
        let earlier = replace_served(stored, best);
        stored.others.push(earlier);
        stored.ask_at = if is_acme(&stored.issuer) { now } else { NEVER_ASK };
    }

    // A local certificate can be signed again at any time.
    let is_worth_keeping =
        |other: &KeptCertificate| other.issuer != LOCAL && other.expires_at > now;
    stored.others.retain(is_worth_keeping);

    // What an authority has issued goes last, because replacing it needs an order.
    while stored.others.len() > OTHERS_MAX {
        let surplus = stored.others.iter().position(|other| !is_acme(&other.issuer));
        stored.others.remove(surplus.unwrap_or_default());
    }
}

/// Whether `pem`, which a host serves or is about to serve, lacks the intermediates that an earlier certificate had.
pub(in crate::http) fn has_lost_chain(stored: &HostCertificate, pem: &str) -> bool {
    expects_intermediates(stored) && !has_intermediates(pem)
}

/// The expectation outlasts a certificate without intermediates, so that a second wrong file does not end the warning.
fn expects_intermediates(stored: &HostCertificate) -> bool {
    stored.had_intermediates || has_intermediates(&stored.pem)
}

/// Returns the certificate that was served before.
fn replace_served(stored: &mut HostCertificate, new: KeptCertificate) -> KeptCertificate {
    // Another authority may sign with its root, and sends all that clients need. Only users put chains together.
    let is_other_authority = new.issuer != stored.issuer && secret_of(&new.issuer).is_none();
    stored.had_intermediates = !is_other_authority && expects_intermediates(stored);

    KeptCertificate {
        pem: std::mem::replace(&mut stored.pem, new.pem),
        issuer: std::mem::replace(&mut stored.issuer, new.issuer),
        expires_at: std::mem::replace(&mut stored.expires_at, new.expires_at),
        renew_at: std::mem::replace(&mut stored.renew_at, new.renew_at),
    }
}
