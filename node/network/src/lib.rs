//! The container network of a node (`docs/internals/design/overlay.md`). Each overlay network has a router on the
//! machine: a network namespace that containers join through `macvlan`. The kernel forwards their packets,
//! and this crate only programs it.
//!
//! `logic` maps the networks that the leader sends to kernel objects and names, `kernel` creates the objects,
//! and `apply` does both for the whole machine. The `resolver` is a process of its own.

mod apply;
mod data_path;
mod handle;
mod isolation_watch;
mod kernel;
mod logic;
mod machine;
mod peer_watch;
mod ports;
mod programmer;
pub mod resolver;
mod surroundings;

pub use self::{
    data_path::{AddressSources, default_source},
    handle::{NodeNetwork, NotRouted, RouterLink},
    kernel::{probe::probe, wireguard::probe_encryption},
    logic::{
        container::{BridgeAddress, ContainerSetup, EngineLinks, TaskAddress, resolv_conf},
        host::GATEWAY,
        passages::engine_range,
    },
    machine::NameSources,
    ports::PORT_TAKEN,
    programmer::Config,
    surroundings::{GATEWAY_SUBNETS, firewall_obstacle, free_subnet, ingress_subnet},
};
