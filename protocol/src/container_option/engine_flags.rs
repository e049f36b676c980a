//! The options that are flags of `docker run`, and that the engine applies. Two of them also decide
//! where a task runs: a node must report the requested devices, and GPUs are reserved as generic
//! resources.

use super::{
    check::{number, read},
    encoding::EncodedOptions,
    table::{ALL_GPUS, DEVICE, DOMAIN_NAME, GPUS, NETWORK, NO_NETWORK, OptionKind},
};
use crate::{
    device::{self, DeviceMapping},
    wire::{
        ContainerSpec, DiscreteGenericResource, GenericResource, Task, TaskSpec,
        generic_resource::Resource,
    },
};

/// The flags that a container has for its engine.
#[derive(Clone, Copy, Debug, Default)]
pub struct EngineFlags<'a>(EncodedOptions<'a>);

/// How many GPUs a container asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GpuRequest {
    /// Exactly this number.
    Count(i64),
    /// All GPUs that are free on its node, and at least one.
    AllFree,
}

/// A device that a container asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestedDevice<'a> {
    /// A device file of the node.
    Path(DeviceMapping<'a>),
    /// A device of the Container Device Interface, named `VENDOR/CLASS=NAME`.
    Cdi(&'a str),
}

/// A flag that the engine takes as one field of its `HostConfig`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostConfigField<'a> {
    /// The name of the field in the Engine API.
    pub name: &'static str,
    /// What the flag writes to the field.
    pub value: HostConfigValue<'a>,
}

/// What a flag writes to a field of the engine's `HostConfig`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostConfigValue<'a> {
    /// The field becomes true.
    On,
    /// The field becomes this number.
    Number(i64),
    /// The field becomes this text.
    Text(&'a str),
    /// The field is a list, and gets one more item.
    ListItem(&'a str),
    /// The field is a map, and gets one more entry.
    MapEntry { key: &'a str, value: &'a str },
}

impl<'a> EngineFlags<'a> {
    /// Returns the devices that the container names with the flag `device`. GPUs that it asks for
    /// with the flag `gpus` are not among them.
    pub fn devices(self) -> impl Iterator<Item = RequestedDevice<'a>> {
        self.0.values(DEVICE).map(|text| match DeviceMapping::parse(text) {
            Some(mapping) => RequestedDevice::Path(mapping),
            None => RequestedDevice::Cdi(text),
        })
    }

    /// Returns how many GPUs the container asks for.
    pub fn gpus(self) -> Option<GpuRequest> {
        if self.0.values(GPUS).eq([ALL_GPUS]) {
            return Some(GpuRequest::AllFree);
        }

        // A client of the API can repeat the flag. Only the first value then counts. If that value is
        // `all`, it does not parse as a number, and means one GPU.
        let count = self.0.values(GPUS).next()?;
        Some(GpuRequest::Count(count.parse().unwrap_or(1)))
    }

    /// Returns the domain of the container.
    pub fn domain_name(self) -> Option<&'a str> {
        self.0.values(DOMAIN_NAME).next()
    }

    /// Whether the container has only a loopback interface.
    pub fn is_network_disabled(self) -> bool {
        // The only valid value of this option is `none`.
        self.0.contains(NETWORK)
    }

    /// Returns the flags that are fields of the engine's `HostConfig`. Any unknown or invalid
    /// option is an error, so that a node does not run a container without one of its options.
    pub fn host_config_fields(self) -> impl Iterator<Item = Result<HostConfigField<'a>, String>> {
        let EncodedOptions(items) = self.0;
        items.iter().filter_map(|item| HostConfigField::decode(item).transpose())
    }
}

impl<'a> HostConfigField<'a> {
    /// Converts a stored `NAME=VALUE` to its field in the engine's `HostConfig`. Returns `None` for a valid
    /// option without such a field, like `gpus`, which the node applies in another way.
    fn decode(item: &'a str) -> Result<Option<Self>, String> {
        let (option, text) = read(item)?;
        if option.field.is_empty() {
            return Ok(None);
        }

        let value = match option.kind {
            OptionKind::Switch => HostConfigValue::On,
            OptionKind::Number | OptionKind::Bytes => {
                HostConfigValue::Number(number(text).expect("`read` has checked the number"))
            }
            OptionKind::Text | OptionKind::Word(_) | OptionKind::Device => {
                HostConfigValue::Text(text)
            }
            OptionKind::List => HostConfigValue::ListItem(text),
            OptionKind::Pairs => {
                let (key, value) = text.split_once('=').expect("`read` has checked the pair");
                HostConfigValue::MapEntry { key, value }
            }
        };
        Ok(Some(Self { name: option.field, value }))
    }
}

impl<'a> RequestedDevice<'a> {
    /// Returns the name under which a node lists the device in its description, such as `dri` for
    /// `/dev/dri/`. Returns `None` for a device that nodes never list, such as `/dev/null`.
    fn reported_name(self) -> Option<&'a str> {
        match self {
            Self::Cdi(name) => Some(name),
            Self::Path(mapping) => {
                let name = mapping.on_node.trim_end_matches('/').strip_prefix("/dev/")?;
                device::is_reported(name).then_some(name)
            }
        }
    }
}

impl ContainerSpec {
    /// Returns the options that the engine applies.
    pub fn engine_flags(&self) -> EngineFlags<'_> {
        EngineFlags(EncodedOptions(&self.options))
    }

    /// Returns the names of the devices that a node must report to run the container.
    pub fn required_devices(&self) -> impl Iterator<Item = &str> {
        self.engine_flags().devices().filter_map(RequestedDevice::reported_name)
    }

    /// Leaves the container with only a loopback interface.
    pub fn disable_network(&mut self) {
        self.add_option(NETWORK, NO_NETWORK).expect("the table declares this value");
    }
}

impl Task {
    /// Returns the engine flags of the container. A task without a container has none.
    pub fn engine_flags(&self) -> EngineFlags<'_> {
        self.container().map(ContainerSpec::engine_flags).unwrap_or_default()
    }
}

impl TaskSpec {
    /// Returns the engine flags of the container. A task without a container has none.
    pub fn engine_flags(&self) -> EngineFlags<'_> {
        self.container().map(ContainerSpec::engine_flags).unwrap_or_default()
    }

    /// Makes the reservation of GPUs match the flag `gpus`, because the scheduler assigns GPUs as
    /// generic resources.
    pub fn reserve_gpus(&mut self) {
        let request = self.engine_flags().gpus();
        let resources = self.resources.get_or_insert_default();
        let reserved = &mut resources.reservations.get_or_insert_default().generic;
        reserved.retain(|resource| !is_gpu_count(resource));

        let count = match request {
            None => return,
            Some(GpuRequest::Count(count)) => count,
            // The scheduler adds the other free GPUs when it has chosen the node.
            Some(GpuRequest::AllFree) => 1,
        };
        let gpus = DiscreteGenericResource { kind: device::GPU.to_owned(), value: count };
        reserved.push(GenericResource { resource: Some(Resource::DiscreteResourceSpec(gpus)) });
    }
}

/// Whether a reservation is for a number of GPUs.
fn is_gpu_count(reservation: &GenericResource) -> bool {
    match &reservation.resource {
        Some(Resource::DiscreteResourceSpec(counted)) => counted.kind == device::GPU,
        Some(Resource::NamedResourceSpec(_)) | None => false,
    }
}
