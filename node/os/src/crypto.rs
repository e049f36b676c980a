//! The cryptography of all TLS connections of the daemon.

use rustls::crypto::{
    CryptoProvider,
    ring::{
        self,
        kx_group::{SECP256R1, SECP384R1, X25519},
    },
};

/// Returns the algorithms of `ring`. A client begins with the first key exchange, so the slow P-384 comes last.
#[expect(deprecated, reason = "ring lacks post-quantum algorithms, but signs our certificates too")]
pub fn provider() -> CryptoProvider {
    CryptoProvider { kx_groups: vec![X25519, SECP256R1, SECP384R1], ..ring::default_provider() }
}

/// Returns the algorithms for a server, without the key exchange P-384. rustls would choose it whenever a client
/// supports it, which costs a second round trip with every client that has begun with X25519.
pub fn server_provider() -> CryptoProvider {
    CryptoProvider { kx_groups: vec![X25519, SECP256R1], ..provider() }
}
