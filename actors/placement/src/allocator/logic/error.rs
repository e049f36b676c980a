//! Allocation errors, whose texts users see, and the conditions that may resolve them.

use std::sync::Arc;

use protocol::{
    id::{NetworkId, ServiceId},
    reason::Sentence,
};

/// Why an allocation failed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(crate) enum AllocationError {
    #[error("ingress network is missing")]
    Ingress,
    #[error("ingress network {0} is already present")]
    SecondIngress(NetworkId),
    #[error("could not find network {0}")]
    Network(NetworkId),
    #[error("network {0} not allocated yet")]
    Unallocated(NetworkId),
    #[error("{}", Sentence::no_address(.network.as_str(), .usage))]
    Address { network: NetworkId, usage: String },
    #[error("address {address} is not available in network {network}")]
    RequestedAddress { address: String, network: NetworkId },
    #[error("could not find an available subnet")]
    Subnet,
    #[error("subnet {0} overlaps with another network")]
    Overlap(String),
    #[error("invalid {what} {text}")]
    Invalid { what: &'static str, text: String },
    #[error("could not find an available VXLAN id")]
    Vxlan,
    #[error("VXLAN ID {0} is not available")]
    RequestedVxlan(u32),
    #[error("plugin {0} not supported")]
    Plugin(String),
    #[error("could not find an available port")]
    Port,
    #[error("port {0} is not available")]
    RequestedPort(u32),
    #[error("could not find service {0}")]
    Service(ServiceId),
    /// The service has not been allocated yet, and no error is known.
    #[error("service {0} has pending allocations")]
    Pending(ServiceId),
    #[error("service {service} has pending allocations: {why}")]
    Failed { service: ServiceId, why: Arc<str> },
}

/// What may resolve an error, other than a change of the object itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WakeCondition {
    /// Any network is created, changed or deleted.
    Networks,
    /// A network changes.
    Network(NetworkId),
    /// Any address of the network is released.
    Address(NetworkId),
    /// An address of the network is released. The key needs a specific one.
    OneAddress(NetworkId),
    /// A port is released.
    Port,
    /// A service changes.
    Service(ServiceId),
    /// Only the periodic retry.
    Nothing,
}

impl AllocationError {
    pub(crate) fn wake_condition(&self) -> WakeCondition {
        match self {
            Self::Ingress
            | Self::SecondIngress(_)
            | Self::Subnet
            | Self::Overlap(_)
            | Self::Vxlan
            | Self::RequestedVxlan(_) => WakeCondition::Networks,
            Self::Network(network) | Self::Unallocated(network) => {
                WakeCondition::Network(network.clone())
            }
            Self::Address { network, .. } => WakeCondition::Address(network.clone()),
            Self::RequestedAddress { network, .. } => WakeCondition::OneAddress(network.clone()),
            Self::Port | Self::RequestedPort(_) => WakeCondition::Port,
            Self::Service(service) | Self::Pending(service) | Self::Failed { service, .. } => {
                WakeCondition::Service(service.clone())
            }
            Self::Invalid { .. } | Self::Plugin(_) => WakeCondition::Nothing,
        }
    }

    /// Returns the error for the status of a task.
    pub(crate) fn sentence(&self) -> Sentence {
        if let Self::Address { network, usage } = self {
            return Sentence::no_address(network.as_str(), usage);
        }
        self.to_string().into()
    }

    /// Whether users see the error. Errors that usually resolve at once are not worth a write.
    pub(crate) fn is_reported(&self) -> bool {
        !matches!(self, Self::Pending(_) | Self::Service(_))
    }
}
