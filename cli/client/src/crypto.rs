//! The cryptography of all TLS connections of the client.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};

/// Returns the algorithms of `ring`.
#[expect(deprecated, reason = "ring lacks post-quantum algorithms, but is what the daemon uses")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
