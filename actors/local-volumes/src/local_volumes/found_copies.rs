//! Asks the nodes for volumes whose bindings do not tell where they are, before a deployment or a run is admitted.
//!
//! It stores nothing, because the command may still be refused. The binder searches again for the first task.

use std::{collections::BTreeSet, time::Duration};

use actors_placement::bindings::{admission::FoundCopies, of_volume, record};
use actors_state::store::View;
use futures_util::future::join_all;
use protocol::{
    local_volume::{is_name, is_on_node},
    swarm::LocalVolume,
    wire::{ServiceSpec, node_status::State, service_spec::Mode},
};

use super::VolumeCalls;

/// How long a command waits for the answers of the nodes.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// How many volumes one command asks for. The tasks of further ones wait if they cannot reach their data.
const ASKED_MAX: usize = 200;

impl VolumeCalls {
    /// Returns the nodes with a usable copy of the volumes that some specs begin to mount. A silent node counts as having none.
    pub async fn find_copies(&self, specs: &[&ServiceSpec]) -> FoundCopies {
        let view = self.store.view();
        let mut names = BTreeSet::new();
        for spec in specs {
            names.extend(unlocated_volumes(&view, spec));
        }

        let names = Vec::from_iter(names.into_iter().take(ASKED_MAX));
        let mut found = FoundCopies::new();
        if names.is_empty() {
            return found;
        }

        let calls = self.nodes();
        let mut questions = Vec::new();
        for node in view.nodes() {
            if node.status.state() == State::Ready && node.program().has_extensions() {
                questions.push(calls.find_volumes(&view, node.id.as_str(), &names, ANSWER_TIMEOUT));
            }
        }

        let answers = join_all(questions).await;
        for copy in answers.into_iter().filter_map(Result::ok).flatten().filter(is_usable) {
            let node_ids = &mut found.entry(copy.name).or_default().ids;
            // Each executor of a node can have a copy.
            if !node_ids.contains(&copy.node_id) {
                node_ids.push(copy.node_id);
            }
        }
        found
    }
}

/// Returns the volumes that a spec begins to mount, and whose bindings do not name the nodes of its tasks' data.
fn unlocated_volumes(view: &View, spec: &ServiceSpec) -> Vec<String> {
    let deployed = view.service_named(spec.name()).filter(|service| !service.spec.is_placeholder());
    let deployed_task = deployed.and_then(|service| service.task_spec());
    let is_global = matches!(spec.mode, Some(Mode::Global(_) | Mode::GlobalJob(_)));

    let mut volumes = Vec::new();
    for mount in spec.task.iter().flat_map(|task| task.binding_mounts()) {
        let volume = &mount.source;
        let was_mounted = deployed_task
            .is_some_and(|task| task.binding_mounts().any(|old| old.source == *volume));
        if was_mounted || !is_name(volume) || record(view, volume).is_released {
            continue;
        }

        if is_global || of_volume(view, volume).next().is_none() {
            volumes.push(volume.clone());
        }
    }
    volumes
}

/// Whether a copy has current data, and ties its users to its node.
fn is_usable(copy: &LocalVolume) -> bool {
    let is_superseded = copy.identity.as_ref().is_some_and(|identity| identity.is_superseded);
    is_on_node(&copy.driver, &copy.options) && !is_superseded
}
