//! The certificates and private keys of hosts.
//!
//! A *host* is the domain name in an HTTP route, and not a machine.

use std::{cell::LazyCell, collections::BTreeMap};

use actors_state::store::View;
use protocol::{
    defaults::SHARED_NAME_LABEL,
    http::{
        authority::is_staging,
        wildcard::{WildcardDomain, wildcard_over},
    },
    objects::Secret,
    pem_file::{PemError, PemFile},
    swarm::{HostCertificate, HttpHost, HttpRoute},
};

use super::dns_challenges::dns_texts;

/// The size limit for a certificate chain with its private key. The chains and keys of all hosts must fit one message.
pub const PEM_BYTES_MAX: usize = 12 << 10;

/// Returns the name that all versions of a secret share, such as `cert` for `cert.2`. A label holds that name; a secret
/// without the label goes by its own name.
pub fn shared_name(secret: &Secret) -> &str {
    let annotations = secret.body.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
    let label = annotations.and_then(|annotations| annotations.labels.get(SHARED_NAME_LABEL));
    label.map_or(secret.name(), String::as_str)
}

/// Reads the version from the name of a secret: `NAME` is the first, and `NAME.2` the second.
fn version_number(secret: &Secret) -> Option<u64> {
    match secret.name().strip_prefix(shared_name(secret))? {
        "" => Some(1),
        suffix => suffix.strip_prefix('.')?.parse().ok(),
    }
}

/// Returns the newest version of each secret, by the name that its versions share. A route uses that version,
/// so adding `cert.2` renews the certificate `cert` without a change of the service.
pub fn newest_secrets(view: &View) -> BTreeMap<&str, &Secret> {
    let mut newest: BTreeMap<&str, &Secret> = BTreeMap::new();
    for secret in view.secrets() {
        let Some(version) = version_number(secret) else { continue };
        let name = shared_name(secret);

        let newest_version = newest.get(name).copied().and_then(version_number);
        if newest_version.is_none_or(|newest| version >= newest) {
            newest.insert(name, secret);
        }
    }
    newest
}

/// Why a secret cannot serve as the certificate of a route. The text follows the name of the secret.
#[derive(Debug, thiserror::Error)]
pub enum UnusableSecret {
    #[error(transparent)]
    Unreadable(#[from] PemError),
    #[error("has a chain and a key of more than {} KiB", PEM_BYTES_MAX / 1024)]
    TooLarge,
}

/// Returns the certificate chain and the private key of a secret, and nothing else of its data. This keeps a route from
/// sending any other secret, such as a password, to the proxies. The result is in the strict form of PEM, so the proxies
/// of every release read all of it.
pub fn secret_pem(secret: &Secret) -> Result<String, UnusableSecret> {
    let data = secret.body.spec.as_ref().map_or(&[][..], |spec| &spec.data[..]);
    let pem = PemFile::read(data)?.chain_with_key()?;

    if pem.len() > PEM_BYTES_MAX {
        return Err(UnusableSecret::TooLarge);
    }
    Ok(pem)
}

/// Whether the served certificate is from a secret, or from an authority that does not sign only for tests.
pub fn is_trusted(stored: &HostCertificate) -> bool {
    !stored.issuer.is_empty() && !is_staging(&stored.issuer)
}

/// Returns the wildcard host whose certificate, if that is trusted, serves a route with `tls=auto`. A name that a wildcard has
/// served keeps that certificate until it has a trusted one of its own.
pub fn standing_in_wildcard(route: &HttpRoute, stored: &HostCertificate) -> Option<String> {
    if is_trusted(stored) || route.is_signed_locally() {
        return None;
    }

    wildcard_over(&route.host)
}

/// Returns the certificate of each host that these routes serve over TLS. It comes from the secret that the
/// route names, or else the cluster obtains it automatically. While an ACME order is open, the entry also has
/// the challenge with which proxies prove control of the host. A missing certificate is empty.
pub(super) fn host_entries<'r>(
    view: &View,
    routes: impl Iterator<Item = &'r HttpRoute>,
) -> BTreeMap<String, HttpHost> {
    // `newest_secrets` reads all secrets of the cluster, so it runs only if a route names a secret.
    let secrets = LazyCell::new(|| newest_secrets(view));

    let secret_pem_of = |name| secrets.get(name).and_then(|secret| secret_pem(secret).ok());
    let routes: BTreeMap<_, _> =
        routes.filter(|route| route.has_tls()).map(|route| (&*route.host, route)).collect();
    // What a wildcard has served stays in use if its newest secret is unusable, and after its route is removed.
    let wildcard_pems = |wildcard: String| {
        let secret = routes.get(&*wildcard).and_then(|&route| route.secret());
        let served = view.state(&wildcard).filter(is_trusted).map(|stored| stored.pem);
        [secret.and_then(secret_pem_of), served]
    };

    let mut hosts = BTreeMap::new();
    for (&host, route) in &routes {
        let stored: HostCertificate = view.state(host).unwrap_or_default();
        let mut entry = HttpHost::default();

        if let Some(name) = route.secret() {
            entry.pem = secret_pem_of(name).unwrap_or_default();
            if stored.pem != entry.pem {
                entry.earlier_pem = stored.pem;
            }
        } else {
            if WildcardDomain::of(host).is_some() {
                entry.dns_texts = dns_texts(view, route, &stored);
            } else if let Some(order) = &stored.order {
                entry.challenge.clone_from(&order.challenge);
            }

            let of_wildcard =
                standing_in_wildcard(route, &stored).map(wildcard_pems).unwrap_or_default();
            let mut best_first = of_wildcard.into_iter().flatten().chain([stored.pem]);
            entry.pem = best_first.next().unwrap_or_default();
            entry.earlier_pem = best_first.find(|pem| *pem != entry.pem).unwrap_or_default();
        }
        hosts.insert(host.to_owned(), entry);
    }
    hosts
}

#[cfg(test)]
mod tests {
    use actors_state::store::Transaction;

    use super::*;

    #[test]
    fn name_under_a_wildcard_keeps_its_certificate_while_the_secret_is_unusable() {
        let served = HostCertificate {
            pem: "served chain".to_owned(),
            issuer: "secret:damaged".to_owned(),
            ..Default::default()
        };
        let mut store = Transaction::begin(&View::default());
        store.put_state("*.example.com", &served).unwrap();
        let texts = ["host=*.example.com,tls=secret:damaged", "host=a.example.com"];
        let routes = texts.map(|text| text.parse::<HttpRoute>().unwrap());

        let hosts = host_entries(&store, routes.iter());

        assert_eq!(hosts["a.example.com"].pem, "served chain");
    }
}
