//! What a node has applied to its machine. The next change begins with it, so that the state of all services need not
//! be read and planned again for one endpoint.

use std::{collections::BTreeMap, net::Ipv4Addr, path::Path, sync::Arc};

use protocol::swarm::{NetworkProblem, NetworkUpdate};

use crate::{
    logic::router::RouterPlan,
    machine::{FileVersion, MachineState},
};

/// The plans of the routers, by the ID of their network.
pub(super) type RouterPlans = BTreeMap<String, RouterPlan>;

/// What is in the kernel. Clones share everything but the problems.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct AppliedNetworks {
    pub(crate) state: Arc<MachineState>,
    pub(crate) problems: Vec<NetworkProblem>,
    pub(super) plans: Arc<RouterPlans>,
    /// The version of the machine's file that has `state`.
    pub(super) file: Option<FileVersion>,
}

impl AppliedNetworks {
    /// The result on a machine without routers.
    pub(super) fn unrouted(networks: NetworkUpdate) -> Self {
        let state = MachineState { networks, ..MachineState::default() };
        Self { state: Arc::new(state), ..Self::default() }
    }

    /// Plans a state that was read from the machine's file.
    pub(super) fn of_loaded(state: MachineState) -> Self {
        Self { plans: Arc::new(router_plans(&state)), state: Arc::new(state), ..Self::default() }
    }

    /// The result of a change that has failed as a whole.
    pub(crate) fn with_problems(&self, problems: Vec<NetworkProblem>) -> Self {
        Self { problems, ..self.clone() }
    }

    /// Returns the addresses on the interfaces of a local task, each with the VXLAN ID of its router.
    pub(crate) fn interfaces_of(&self, task_id: &str) -> Vec<(u32, Ipv4Addr)> {
        let mut interfaces = Vec::new();
        for (id, plan) in self.plans.iter() {
            let network = self.state.networks.networks.get(id);
            let Some(endpoint) = network.and_then(|network| network.endpoints.get(task_id)) else {
                continue;
            };

            let address = Ipv4Addr::from(endpoint.address);
            if !plan.behind_entrances.contains_key(&address) {
                interfaces.push((plan.settings.vxlan_id, address));
            }
        }
        interfaces
    }

    /// Whether the machine's file still has this state. Another node of the machine may have replaced it.
    pub(super) fn is_in(&self, state_file: &Path) -> bool {
        self.file.is_some() && self.file == FileVersion::of(state_file)
    }
}

pub(super) fn router_plans(state: &MachineState) -> RouterPlans {
    let update = state.without_withdrawn();
    let plan = |(id, network): (&String, _)| {
        Some((id.clone(), RouterPlan::new(network, update.host, &state.peer_numbers)?))
    };

    let mut plans = update.networks.iter().filter_map(plan).collect();
    if let Some(passages) = &state.passages {
        passages.add_to(&mut plans, &update);
    }
    plans
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn remembered_state_counts_only_until_its_file_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state");
        assert!(!AppliedNetworks::default().is_in(&path), "nothing was saved");

        fs::write(&path, "one").unwrap();
        let applied = AppliedNetworks { file: FileVersion::of(&path), ..Default::default() };
        assert!(applied.is_in(&path));

        let of_other_node = folder.path().join("state.new");
        fs::write(&of_other_node, "two").unwrap();
        fs::rename(of_other_node, &path).unwrap();
        assert!(!applied.is_in(&path));
    }
}
