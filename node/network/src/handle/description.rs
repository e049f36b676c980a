//! Describes this node to the leader, which plans the overlay networks.

use std::{collections::BTreeMap, fs, net::Ipv4Addr};

use ipnet::Ipv4Net;
use protocol::overlay::{DataPath, PRIVATE_ADDRESS_LABEL, SUBNETS_LABEL, key_label};

use super::NodeNetwork;
use crate::{
    data_path::{self, AddressSources},
    kernel::host::is_local,
    programmer::{SharedNetwork, blocking},
    surroundings::described_subnets,
};

impl NodeNetwork {
    /// Returns the labels from which the leader plans overlay networks: this node's address for
    /// tunnels, its WireGuard key, and the subnets that its machine already uses. `of_engine` is
    /// the reason why the node's Docker engine cannot use routers, if there is such a reason.
    pub async fn labels(&self, of_engine: Option<String>) -> BTreeMap<String, String> {
        let path = self.describe(of_engine).await;
        let mut labels = path.labels();

        let sources = (self.shared.config.address_sources)();
        let is_behind_nat = !is_local(path.address);
        let is_first_call = self.first_subnets.get().is_none();
        if is_behind_nat {
            // Peers in the same private network see the machine's own address as the sender, and
            // must admit it too. The selection finds that address when the configured ones are left
            // out.
            let own = AddressSources { fixed: None, advertised: None, ..sources }.address();
            labels.insert(PRIVATE_ADDRESS_LABEL.to_owned(), own.to_string());
        } else if is_first_call && sources.address() != path.address {
            // `describe` ignores the advertised address of a node that had routers before 0.3.0.
            tracing::warn!(
                addr = %path.address,
                "overlay networks keep their private address, see --data-path-addr"
            );
        }

        let public_key = self.shared.public_key().await.map_err(|error| error.to_string());
        labels.extend([key_label(public_key)]);
        labels.insert(SUBNETS_LABEL.to_owned(), self.subnet_list());
        labels
    }

    /// Returns the value of [`SUBNETS_LABEL`], such as `10.1.0.0/16,172.17.0.0/16`. The subnets of
    /// the first call are remembered, so that later bridges of the engine do not change the label.
    fn subnet_list(&self) -> String {
        let subnets = described_subnets(self.first_subnets.get());
        let list = Vec::from_iter(subnets.iter().map(Ipv4Net::to_string)).join(",");
        self.first_subnets.get_or_init(|| subnets);
        list
    }

    /// Describes how this node reaches others.
    pub async fn describe(&self, of_engine: Option<String>) -> DataPath {
        let of_kernel = self.shared.probe().await.err().map(|error| error.to_string());
        let shared = self.shared.clone();
        let mut path = blocking(move || path_of_machine(&shared)).await;
        path.obstacle = of_kernel.or(path.obstacle).or(of_engine);

        // A machine whose link is down for a moment keeps its tunnels.
        let last = self.data_path.borrow().clone();
        if path.address == Ipv4Addr::LOCALHOST
            && let Some(last) = &last
        {
            path.address = last.address;
            path.mtu = last.mtu;
        }

        let is_new_obstacle = last.is_none_or(|last| last.obstacle != path.obstacle);
        if is_new_obstacle && let Some(error) = &path.obstacle {
            tracing::info!(error, "overlay networks and ingress ports of containers unavailable");
        }

        self.data_path.send_replace(Some(path.clone()));
        path
    }
}

/// Chooses the address for tunnels, and checks that no other cluster uses the machine. This blocks.
fn path_of_machine(shared: &SharedNetwork) -> DataPath {
    let machine = &shared.node.machine;
    let config = &shared.config;
    let obstacle = machine.load().and_then(|state| machine.foreign_use(&state, &config.cluster_id));

    let mut sources = (config.address_sources)();
    // The marker file names the release with which the node first had routers, and is empty
    // for releases before 0.3.0. Such a node keeps its private address instead of the
    // advertised address, because its peers may depend on the private one.
    let has_empty_marker = || fs::metadata(&shared.node.marker).is_ok_and(|file| file.len() == 0);
    if sources.advertised.is_some() && has_empty_marker() {
        sources.advertised = None;
    }

    let (address, mtu) = data_path::select(&sources);
    DataPath { address, mtu, obstacle }
}
