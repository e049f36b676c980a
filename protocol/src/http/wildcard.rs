//! The names with which the cluster proves control of a wildcard host such as `*.example.com` (DNS-01).

/// The port of name servers.
pub const DNS_PORT: u16 = 53;

/// The domain below which a wildcard host matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WildcardDomain<'h>(&'h str);

impl<'h> WildcardDomain<'h> {
    /// Returns `None` if the host is no wildcard.
    pub fn of(host: &'h str) -> Option<Self> {
        host.strip_prefix("*.").map(Self)
    }

    pub fn name(self) -> &'h str {
        self.0
    }

    /// Returns the name whose TXT records an authority reads. Its owner delegates it to the nodes.
    pub fn challenge_name(self) -> String {
        format!("_acme-challenge.{}", self.0)
    }

    /// Returns the name that the nodes have as its name servers.
    pub fn server_name(self) -> String {
        format!("swarm-ns.{}", self.0)
    }
}

/// Returns the wildcard host that would match a host; `None` for a wildcard.
pub fn wildcard_over(host: &str) -> Option<String> {
    let (label, parent) = host.split_once('.')?;

    (label != "*").then(|| format!("*.{parent}"))
}
