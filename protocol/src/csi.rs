//! The messages of the Container Storage Interface, and what the leader and agents both put into them.

use std::{collections::BTreeMap, str};

pub use self::generated::*;
use crate::wire::{
    self, VolumeAccessMode, VolumeCapability, VolumeSecret,
    volume_access_mode::{AccessType, Scope, Sharing},
    volume_capability::{self, AccessMode, BlockVolume, MountVolume, access_mode::Mode},
};

#[allow(
    missing_docs,
    clippy::all,
    clippy::pedantic,
    unreachable_pub,
    unused_qualifications,
    clippy::allow_attributes_without_reason,
    reason = "generated code"
)]
mod generated {
    tonic::include_proto!("csi.v1");
}

/// Returns how a volume with this access mode is used, in the terms of CSI.
pub fn capability(access: Option<&VolumeAccessMode>) -> VolumeCapability {
    let access = access.cloned().unwrap_or_default();
    let mode = match (access.scope(), access.sharing()) {
        (Scope::SingleNode, Sharing::ReadOnly) => Mode::SingleNodeReaderOnly,
        (Scope::SingleNode, _) => Mode::SingleNodeWriter,
        (Scope::MultiNode, Sharing::ReadOnly) => Mode::MultiNodeReaderOnly,
        (Scope::MultiNode, Sharing::None | Sharing::OneWriter) => Mode::MultiNodeSingleWriter,
        (Scope::MultiNode, Sharing::All) => Mode::MultiNodeMultiWriter,
    };
    let access_type = access.access_type.map(|kind| match kind {
        AccessType::Block(_) => volume_capability::AccessType::Block(BlockVolume {}),
        AccessType::Mount(mount) => volume_capability::AccessType::Mount(MountVolume {
            fs_type: mount.fs_type,
            mount_flags: mount.mount_flags,
        }),
    });
    VolumeCapability { access_type, access_mode: Some(AccessMode { mode: mode.into() }) }
}

/// A secret of a volume cannot be passed to its plugin.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnusableSecret {
    /// No secret has this ID.
    #[error("secret not found: {0}")]
    Missing(String),
    /// CSI passes secrets as text.
    #[error("secret {0} is not UTF-8 text, which CSI plugins need")]
    Binary(String),
}

/// Returns the secrets of a volume by their keys. `find` returns a secret by its ID.
pub fn secrets(
    references: &[VolumeSecret],
    find: impl Fn(&str) -> Option<wire::Secret>,
) -> Result<BTreeMap<String, String>, UnusableSecret> {
    let pair = |VolumeSecret { key, secret: id }: &VolumeSecret| {
        let spec = find(id).and_then(|secret| secret.spec);
        let spec = spec.ok_or_else(|| UnusableSecret::Missing(id.clone()))?;
        let text = str::from_utf8(&spec.data).map_err(|_| UnusableSecret::Binary(id.clone()))?;
        Ok((key.clone(), text.to_owned()))
    };
    references.iter().map(pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scope_and_sharing_select_the_access_mode() {
        let sharings = [Sharing::None, Sharing::ReadOnly, Sharing::OneWriter, Sharing::All];
        for (scope, expected) in
            [(Scope::SingleNode, [1, 2, 1, 1]), (Scope::MultiNode, [4, 3, 4, 5])]
        {
            let modes = sharings.map(|sharing| {
                let (scope, sharing) = (scope.into(), sharing.into());
                let access = VolumeAccessMode { scope, sharing, access_type: None };
                capability(Some(&access)).access_mode.unwrap().mode
            });
            assert_eq!(modes, expected, "{scope:?}");
        }
    }

    #[test]
    fn only_text_is_a_secret_for_a_plugin() {
        let references = [VolumeSecret { key: "password".into(), secret: "s".into() }];
        let read = |data: Option<&'static [u8]>| {
            secrets(&references, |_| {
                let spec = wire::SecretSpec { data: data?.into(), ..Default::default() };
                Some(wire::Secret { spec: Some(spec), ..Default::default() })
            })
        };
        assert_eq!(read(Some(b"open")), Ok([("password".into(), "open".into())].into()));
        assert_eq!(read(Some(b"\xff")), Err(UnusableSecret::Binary("s".into())));
        assert_eq!(read(None), Err(UnusableSecret::Missing("s".into())));
    }
}
