//! Finds the nodes that have the data of some volumes, before a deployment ties their services to a node.

use std::collections::{BTreeMap, BTreeSet};

use actors_placement::bindings::of_volume;
use actors_sessions::exec;
use protocol::swarm::ListLocalVolumesRequest;

use super::VolumeCalls;

impl VolumeCalls {
    /// Returns the IDs of the nodes of each volume: those of its bindings, or else those that have a volume of its name.
    pub async fn find_holders(
        self,
        mut names: Vec<String>,
    ) -> Result<BTreeMap<String, BTreeSet<String>>, exec::Error> {
        let view = self.store.view();
        let mut holders = BTreeMap::<String, BTreeSet<String>>::new();

        for name in &names {
            for (_, binding) in of_volume(&view, name) {
                holders.entry(name.clone()).or_default().insert(binding.node_id);
            }
        }

        names.retain(|name| !holders.contains_key(name));
        if names.is_empty() {
            return Ok(holders);
        }

        let request = ListLocalVolumesRequest { names, only_names: true, ..Default::default() };
        for copy in self.nodes().list_volumes(&view, request).await?.volumes {
            holders.entry(copy.name).or_default().insert(copy.node_id);
        }
        Ok(holders)
    }
}
