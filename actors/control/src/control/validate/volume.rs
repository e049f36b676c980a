//! Checks of cluster volumes.

use prost::Message;
use protocol::wire::VolumeSpec;

use crate::control::Error;

/// The largest encoded spec. The leader adds a status for each node to the same object.
const SPEC_BYTES_MAX: usize = 64 << 10;

/// The spec of a new volume that has passed all checks that need no store.
#[derive(Clone, Debug, PartialEq)]
pub struct ValidVolume(VolumeSpec);

impl ValidVolume {
    /// Returns the checked spec.
    pub fn into_spec(self) -> VolumeSpec {
        self.0
    }
}

impl TryFrom<Option<VolumeSpec>> for ValidVolume {
    type Error = Error;

    fn try_from(spec: Option<VolumeSpec>) -> Result<Self, Error> {
        let spec = spec.ok_or_else(|| Error::invalid("spec must not be nil"))?;
        if spec.driver.as_ref().is_none_or(|driver| driver.name.is_empty()) {
            return Err(Error::invalid("driver must be specified"));
        }
        if spec.annotations.as_ref().is_none_or(|annotations| annotations.name.is_empty()) {
            return Err(Error::invalid("meta: name must be provided"));
        }
        let Some(access) = &spec.access_mode else {
            return Err(Error::invalid("AccessMode must not be nil"));
        };
        if access.access_type.is_none() {
            let text = "Volume AccessMode must specify either Mount or Block access type";
            return Err(Error::invalid(text));
        }
        check_volume_size(&spec)?;
        Ok(Self(spec))
    }
}

/// Checks the size of a new or updated spec.
pub(in crate::control) fn check_volume_size(spec: &VolumeSpec) -> Result<(), Error> {
    let bytes = spec.encoded_len();
    if bytes > SPEC_BYTES_MAX {
        let text = format!("volume spec too large: {bytes} bytes, limit {SPEC_BYTES_MAX}");
        return Err(Error::invalid(text));
    }
    Ok(())
}
