//! Clusters and secrets as responses and watches show them.

use protocol::defaults;
use protocol::{
    objects::{Cluster, Secret},
    wire::{self, RootCa},
};

/// Returns the cluster for a response: without keys, and with defaults for unset fields.
pub fn cluster(cluster: &Cluster) -> wire::Cluster {
    let whole = wire::Cluster::from(cluster);
    let mut spec = whole.spec.unwrap_or_default();
    if let Some(config) = &mut spec.ca_config {
        config.signing_ca_key.clear();
        config.signing_ca_cert.clear();
    }
    let root = whole.root_ca.unwrap_or_default();
    let rotation = root.root_rotation.map(|mut rotation| {
        rotation.ca_key.clear();
        rotation
    });
    let root_ca = RootCa { ca_key: Default::default(), root_rotation: rotation, ..root };
    let unset = whole.default_address_pool.is_empty();
    wire::Cluster {
        id: whole.id,
        meta: whole.meta,
        spec: Some(spec),
        root_ca: Some(root_ca),
        blacklisted_certificates: whole.blacklisted_certificates,
        default_address_pool: match unset {
            true => vec![defaults::ADDRESS_POOL.to_owned()],
            false => whole.default_address_pool,
        },
        subnet_size: if unset { defaults::SUBNET_SIZE.into() } else { whole.subnet_size },
        vxlanudp_port: match whole.vxlanudp_port {
            0 => defaults::DATA_PATH_PORT,
            port => port,
        },
        ..wire::Cluster::default()
    }
}

/// The secret as responses show it: without its data.
pub fn secret(secret: &Secret) -> wire::Secret {
    let mut shown = wire::Secret::from(secret);
    if let Some(spec) = &mut shown.spec {
        spec.data.clear();
    }
    shown
}
