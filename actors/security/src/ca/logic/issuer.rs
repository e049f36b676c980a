//! Which root signs the certificates of nodes, where, and which certificates follow them.

use bytes::Bytes;
use protocol::{
    objects::Cluster,
    wire::{ExternalCa, RootCa},
};

use crate::ca::traits::Signer;

/// The authority that signs at present.
pub(crate) struct CurrentIssuer {
    /// Its certificate and key: during a rotation, those of the new root.
    pub(crate) root: RootCa,
    /// Its external authorities. If it has any, its key is not used.
    pub(crate) urls: Vec<String>,
    /// The cross-signed certificates that lead from it to the earlier roots, in PEM.
    pub(crate) chain: Vec<u8>,
}

impl CurrentIssuer {
    /// Returns the issuer for a certificate that is valid until `end_seconds`. The chain has no certificate
    /// that expires earlier, except that of the rotation in progress: Docker's nodes would reject all of it.
    pub(crate) fn of(cluster: &Cluster, signer: &dyn Signer, end_seconds: i64) -> Self {
        let RootCa { ca_cert, ca_key, root_rotation, cross_signed_roots, .. } = &*cluster.root_ca;
        let (certificate, key) =
            root_rotation.as_ref().map_or((ca_cert, ca_key), |next| (&next.ca_cert, &next.ca_key));
        let lasts = |pem: &&Bytes| {
            signer.describe(pem).is_some_and(|it| it.window.not_after_seconds >= end_seconds)
        };
        let pending = root_rotation.iter().map(|next| &next.cross_signed_ca_cert);
        let chain = pending.chain(cross_signed_roots.iter().take_while(lasts));
        let external = cluster.spec.ca_config.as_ref().map_or(&[][..], |it| &it.external_cas);
        Self {
            root: RootCa { ca_cert: certificate.clone(), ca_key: key.clone(), ..RootCa::default() },
            urls: urls_of(external, certificate, ca_cert, signer),
            chain: chain.flatten().copied().collect(),
        }
    }
}

/// Identifies the issuer and its chain: it changes when a rotation begins, is replaced or ends.
pub(crate) fn issuer_id(root: &RootCa) -> &Bytes {
    root.root_rotation.as_ref().map_or(&root.ca_cert, |next| &next.cross_signed_ca_cert)
}

/// Returns the URLs of the external authorities for `root`. One without a certificate belongs to `current`.
pub(crate) fn urls_of(
    external: &[ExternalCa],
    root: &[u8],
    current: &[u8],
    signer: &dyn Signer,
) -> Vec<String> {
    let signs = |one: &&ExternalCa| {
        is_same(if one.ca_cert.is_empty() { current } else { &one.ca_cert }, root, signer)
    };
    external.iter().filter(signs).map(|one| one.url.clone()).collect()
}

/// Whether two PEM texts begin with the same certificate.
pub(crate) fn is_same(one: &[u8], other: &[u8], signer: &dyn Signer) -> bool {
    one == other
        || signer.describe(one).zip(signer.describe(other)).is_some_and(|(a, b)| a.pem == b.pem)
}
