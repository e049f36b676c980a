//! What is known about public ACME authorities, by the URL of their directory.

use tonic::codegen::http::Uri;

/// The values of `--acme` that stand for a directory.
const NAMED: [(&str, &str); 2] = [
    ("letsencrypt", "https://acme-v02.api.letsencrypt.org/directory"),
    ("letsencrypt-staging", "https://acme-staging-v02.api.letsencrypt.org/directory"),
];

/// The servers of the authorities whose certificates browsers trust.
const PRODUCTION_SERVERS: [&str; 5] = [
    "acme-v02.api.letsencrypt.org",
    "acme.ssl.com",
    "acme.zerossl.com",
    "api.buypass.com",
    "dv.acme-v02.api.pki.goog",
];

/// The servers on which these authorities issue certificates for tests, which no browser trusts.
const STAGING_SERVERS: [&str; 3] = [
    "acme-staging-v02.api.letsencrypt.org",
    "api.test4.buypass.no",
    "dv.acme-v02.test-api.pki.goog",
];

/// The top-level domains that are reserved, or usual in private networks and not in the public DNS.
const PRIVATE_DOMAINS: [&str; 14] = [
    "alt",
    "arpa",
    "corp",
    "example",
    "home",
    "internal",
    "intranet",
    "invalid",
    "lan",
    "local",
    "localdomain",
    "onion",
    "private",
    "test",
];

/// Returns the directory that a name such as `letsencrypt` stands for.
pub(super) fn named_directory(name: &str) -> Option<&'static str> {
    NAMED.iter().find(|(known, _)| *known == name).map(|(_, directory)| *directory)
}

/// Returns the shortest value of `--acme` for a directory.
pub fn short_name(directory: &str) -> &str {
    NAMED.iter().find(|(_, known)| *known == directory).map_or(directory, |(name, _)| name)
}

/// Whether a directory is known to issue certificates only for tests.
pub fn is_staging(directory: &str) -> bool {
    is_on_any(directory, &STAGING_SERVERS)
}

/// Whether a directory is that of a public authority, and the host cannot be in the public DNS.
pub fn refuses_private_name(directory: &str, host: &str) -> bool {
    let is_public = is_staging(directory) || is_on_any(directory, &PRODUCTION_SERVERS);
    let is_private =
        host.rsplit_once('.').is_none_or(|(_, domain)| PRIVATE_DOMAINS.contains(&domain));
    is_public && is_private
}

fn is_on_any(directory: &str, servers: &[&str]) -> bool {
    let Ok(url) = Uri::try_from(directory) else { return false };

    url.host().is_some_and(|server| servers.iter().any(|known| known.eq_ignore_ascii_case(server)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_public_authorities_refuse_private_names() {
        let public = named_directory("letsencrypt").unwrap();

        for host in ["db.internal", "nas.home.arpa", "wiki"] {
            assert!(refuses_private_name(public, host), "{host}");
            assert!(!refuses_private_name("https://ca.internal/acme", host), "{host}");
        }
        assert!(!refuses_private_name(public, "internal.example.com"));
    }

    #[test]
    fn authority_is_known_by_its_host_alone() {
        assert!(is_staging("https://API.test4.buypass.no:443/acme/directory"));

        assert!(!is_staging("https://api.test4.buypass.no.example/directory"));
        assert!(!is_staging("https://ca.example/api.test4.buypass.no"));
        assert!(!is_staging(""));
    }
}
