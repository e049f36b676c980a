//! The cryptography of all TLS connections of the daemon.

use rustls::crypto::{CryptoProvider, ring};

/// Returns the algorithms of `ring`.
#[expect(deprecated, reason = "ring lacks post-quantum algorithms, but signs our certificates too")]
pub fn provider() -> CryptoProvider {
    ring::default_provider()
}
