//! Provides the identity of the first manager to the first leader of a cluster.

use actors_security::bootstrap::{BootstrapConfig, BootstrapSource, InitialSettings};

use crate::identity::Identity;

/// Provides the secrets of a new cluster. Removes the root's private key when the cluster object contains it.
pub struct IdentityBootstrap(pub Identity, pub InitialSettings);

impl BootstrapSource for IdentityBootstrap {
    fn bootstrap_config(&self) -> Option<BootstrapConfig> {
        Some(BootstrapConfig { settings: self.1.clone(), ..self.0.bootstrap_config()? })
    }

    fn bootstrap_finished(&mut self) {
        if self.0.root_key_pem.is_some()
            && let Err(error) = self.0.remove_root_key_file()
        {
            // This node tries again when it next becomes leader. Until then, its disk has a second copy.
            tracing::warn!(%error, "root CA key removal failed");
        }
    }
}
