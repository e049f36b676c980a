//! The cryptography of all TLS connections of the client.

use std::sync::Arc;

use rustls::crypto::{
    CryptoProvider,
    ring::{
        self,
        kx_group::{SECP256R1, SECP384R1, X25519},
    },
};

/// Returns the algorithms of `ring`. A handshake begins with the first key exchange, which must be one that the daemon
/// takes, or it needs a second round trip.
#[expect(deprecated, reason = "ring lacks post-quantum algorithms, but is what the daemon uses")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    let kx_groups = vec![X25519, SECP256R1, SECP384R1];
    Arc::new(CryptoProvider { kx_groups, ..ring::default_provider() })
}
