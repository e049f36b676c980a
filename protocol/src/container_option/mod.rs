//! The options of a container that SwarmKit's spec cannot express. Together they are one setting.
//!
//! A spec stores them as one sorted list of `NAME=VALUE`, which only this module decodes. Other
//! code reads the list through two types: [`EngineFlags`], which the engine applies, and the
//! [`Instructions`] of `swarmctl up`, which the scheduler and the node follow. Both borrow the list
//! instead of copying it, because the scheduler reads them for every task.

mod check;
mod encoding;
mod engine_flags;
mod hooks;
mod image_mounts;
mod instructions;
mod table;
#[cfg(test)]
mod tests;

pub(crate) use self::encoding::parse_list;
pub use self::{
    check::{number, read},
    encoding::{admin_option_in, without_confidential_values},
    engine_flags::{EngineFlags, GpuRequest, HostConfigField, HostConfigValue, RequestedDevice},
    hooks::{Hook, HookPhase},
    image_mounts::ImageMount,
    instructions::{
        Instruction, Instructions, Namespace, PortAddress, UNPACKED_BYTES_MAX,
        UNPACKED_ENTRY_BYTES, VolumeFill, volume_name,
    },
    table::{
        ContainerOption, DEVICE, DOMAIN_NAME, FILL_VOLUME, GPUS, IMAGE_MOUNT, KEEP_IMAGE_VOLUMES,
        NETWORK, NETWORK_OF, OPTIONS, OWN_NAMES, OptionKind, PORT_ADDRESS, SHARE_VOLUMES, UNPACK,
    },
};

/// The name of the setting.
pub const SETTING: &str = "container-options";
