//! Prepares the change of the root for an update of the cluster. External authorities take time, so this comes
//! before the transaction.

use std::sync::Arc;

use actors_state::{api::Error, store};
use prost_types::Timestamp;
use protocol::{
    objects::Cluster,
    wire::{CaConfig, ClusterSpec, ExternalCa, RootCa},
};

use super::{
    logic::{
        issuer::urls_of,
        root_change::{RootPlan, plan},
    },
    traits::{RootMaker, RootPair},
};

/// The root of a cluster after an update. It may be the same as before.
#[derive(Clone, Debug)]
pub struct RootChange {
    before: Arc<RootCa>,
    after: RootCa,
    external_cas: Vec<ExternalCa>,
}

impl RootChange {
    /// Checks what a spec asks of the root of a cluster, and has a new root cross-signed.
    pub async fn prepare(
        cluster: &Cluster,
        spec: &ClusterSpec,
        maker: &dyn RootMaker,
        now: &Timestamp,
    ) -> Result<Self, Error> {
        let force_rotate = cluster.root_ca.last_forced_rotation;
        let config =
            spec.ca_config.clone().unwrap_or(CaConfig { force_rotate, ..Default::default() });
        let RootPlan { mut root, external_cas, begins_rotation, probes } =
            plan(cluster, &config, maker, now)?;
        for probe in probes {
            maker.probe(&probe.root, &probe.urls).await.map_err(|reason| probe.error(&reason))?;
        }
        if let Some(next) = root.root_rotation.as_mut().filter(|_| begins_rotation) {
            let old = RootPair { certificate: root.ca_cert.clone(), key: root.ca_key.clone() };
            let new = RootPair { certificate: next.ca_cert.clone(), key: next.ca_key.clone() };
            let urls = urls_of(&external_cas, &old.certificate, &old.certificate, maker);
            next.cross_signed_ca_cert =
                maker.cross_sign(&new, &old, &urls).await.map_err(|reason| {
                    Error::Internal(format!(
                        "unable to generate a cross-signed certificate for root rotation: {reason}"
                    ))
                })?;
        }
        Ok(Self { before: cluster.root_ca.clone(), after: root, external_cas })
    }

    /// Returns the new root, and gives `spec` the form in which it is stored. Fails if the `stored` root has
    /// changed since the preparation.
    pub fn apply(self, stored: &RootCa, spec: &mut ClusterSpec) -> Result<RootCa, Error> {
        if *self.before != *stored {
            return Err(store::Error::OutOfSequence.into());
        }
        let force_rotate = self.after.last_forced_rotation;
        if spec.ca_config.is_some() || force_rotate != 0 {
            let node_cert_expiry = spec.ca_config.as_ref().and_then(|it| it.node_cert_expiry);
            let external_cas = self.external_cas;
            // The spec keeps no copy of a key, which would outlast its root.
            spec.ca_config = Some(CaConfig {
                node_cert_expiry,
                external_cas,
                force_rotate,
                ..Default::default()
            });
        }
        Ok(self.after)
    }
}
