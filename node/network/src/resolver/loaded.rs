//! The state of the machine as the resolver has read it. The daemon waits for the settings after
//! each change, so the names are derived only when a task asks for one.

use std::{cell::OnceCell, collections::BTreeMap};

use prost::Message;
use protocol::swarm::{OverlayPort, OverlaySettings};

use crate::{
    logic::names::Names,
    machine::{FileVersion, MachineState},
};

/// [`MachineState`] without services and endpoints.
#[derive(Message)]
struct StateOutline {
    #[prost(message, required, tag = "3")]
    update: UpdateOutline,
    #[prost(message, repeated, tag = "11")]
    ipv6_ports: Vec<OverlayPort>,
}

#[derive(Message)]
struct UpdateOutline {
    #[prost(btree_map = "string, message", tag = "4")]
    networks: BTreeMap<String, NetworkOutline>,
}

#[derive(Message, PartialEq)]
struct NetworkOutline {
    #[prost(message, optional, tag = "1")]
    settings: Option<OverlaySettings>,
}

#[derive(Default)]
pub(super) struct LoadedState {
    pub(super) version: Option<FileVersion>,
    pub(super) settings: Vec<OverlaySettings>,
    pub(super) ipv6_ports: Vec<OverlayPort>,
    bytes: Vec<u8>,
    names: OnceCell<Names>,
}

impl LoadedState {
    /// Decodes only the settings of the networks and the IPv6 ports, for which the daemon waits.
    /// The bytes are kept, so that the first DNS query can decode the names.
    pub(super) fn new(version: Option<FileVersion>, bytes: Vec<u8>) -> Option<Self> {
        let StateOutline { update, ipv6_ports } = Message::decode(&*bytes).ok()?;
        let settings =
            update.networks.into_values().filter_map(|network| network.settings).collect();
        Some(Self { version, settings, ipv6_ports, bytes, names: OnceCell::new() })
    }

    /// Returns the names of all networks. The first call decodes the whole state for them.
    pub(super) fn names(&self) -> &Names {
        self.names.get_or_init(|| {
            let state = MachineState::decode(&*self.bytes).unwrap_or_default();
            Names::new(&state.without_withdrawn())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `LoadedState` decodes a `MachineState` as a `StateOutline`, which repeats some of its
    /// protobuf tags.
    #[test]
    fn outline_has_the_field_numbers_of_the_state() {
        let mut state =
            MachineState { ipv6_ports: vec![OverlayPort::default()], ..Default::default() };
        let settings = OverlaySettings { vxlan_id: 7, ..Default::default() };
        let network = state.networks.networks.entry("a".into()).or_default();
        network.settings = Some(settings.clone());

        let loaded = LoadedState::new(None, state.encode_to_vec()).unwrap();

        assert_eq!(loaded.settings, [settings]);
        assert_eq!(loaded.ipv6_ports, state.ipv6_ports);
    }
}
