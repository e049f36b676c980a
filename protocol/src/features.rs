//! The version and the features of a node. They are engine labels, which every leader stores. The
//! module also says which features a task needs.
//!
//! A feature is the name of a setting or an ability that older nodes lack.

use std::{cell::LazyCell, collections::BTreeSet};

use crate::{
    cluster_image,
    compose_project::{PLANS_FEATURE, RERUNS_FEATURE},
    container_option::{HookPhase, IMAGE_MOUNT, NETWORK_OF},
    exec, sent_folder,
    settings::{CLUSTER, RELEASED_LEVEL, SERVICE, SERVICE_PARTS, Setting},
    swarm::RunStreams,
    wire::{ContainerSpec, Node, NodeDescription, NodeRole, ServiceSpec, TaskSpec},
};

/// The metadata key with the features of a manager that joins. It may have no description yet.
pub const METADATA_KEY: &str = "swarm-features";

/// The feature of nodes that can hold, send and restore the paths of projects, and mount parts.
pub const PROJECT_PATHS: &str = "project-paths";

/// The feature of nodes that know restart permits and lasting addresses.
pub const LASTING_CONTAINERS: &str = "lasting-containers";

/// The feature of nodes that know hooks, mounted images, operations on containers, runs with options, and stops of any service.
pub const COMPOSE_COMMANDS: &str = "compose-commands";

/// The feature of managers that execute the commands of projects, such as `stop` and `down`.
pub const PROJECT_COMMANDS: &str = "project-commands";

/// The feature of nodes that record the directly mounted folders of projects, and check them before each start.
pub const FOLDER_PLACES: &str = "folder-places";

/// The feature of nodes that keep the anonymous volumes of a slot if the assignment of its task says so.
pub const KEPT_VOLUMES: &str = "kept-volumes";

/// The feature of nodes that can copy volumes while their writers are paused.
pub const PAUSED_BACKUPS: &str = "paused-backups";

/// The feature of nodes that say which images, networks and containers they have, and that join the networks of their engines.
pub const NODE_OBJECTS: &str = "node-objects";

/// The feature of nodes that report their vitals, and as leaders list problems and send notifications.
pub const PROBLEMS: &str = "problems";

pub(crate) const VERSION_LABEL: &str = "swarm.version";
const FEATURES_LABEL: &str = "swarm.features";

/// The features that are no settings.
const OTHERS: [&str; 18] = [
    cluster_image::FEATURE,
    COMPOSE_COMMANDS,
    exec::SETTINGS_FEATURE,
    FOLDER_PLACES,
    KEPT_VOLUMES,
    LASTING_CONTAINERS,
    NETWORK_OF,
    NODE_OBJECTS,
    PAUSED_BACKUPS,
    PLANS_FEATURE,
    PROBLEMS,
    PROJECT_COMMANDS,
    PROJECT_PATHS,
    RERUNS_FEATURE,
    RunStreams::FEATURE,
    sent_folder::FEATURE,
    sent_folder::MERGE_FEATURE,
    "stacks",
];

/// The features of this release, separated by commas.
pub fn own() -> String {
    let mut features = BTreeSet::from(OTHERS);
    features.extend(gated(SERVICE).map(|setting| setting.name));
    features.extend(gated(SERVICE_PARTS).map(|setting| setting.name));
    features.extend(gated(CLUSTER).map(|setting| setting.name));

    Vec::from_iter(features).join(",")
}

/// Whether a list of features, separated by commas, has a feature.
pub fn contains(list: &str, feature: &str) -> bool {
    list.split(',').any(|listed| listed == feature)
}

/// Returns the settings of `table` that a node supports only if it reports their name as a feature. The
/// settings up to `RELEASED_LEVEL` date from before release 0.3, which introduced these reports, and need
/// no feature.
pub fn gated<S>(table: &[Setting<S>]) -> impl Iterator<Item = &Setting<S>> {
    table.iter().filter(|setting| setting.level > RELEASED_LEVEL)
}

/// Returns the features that a node must report to get this task. A node of an older release would ignore
/// the fields that it does not know, and run the task without them.
pub fn of_task(table: &[Setting<ServiceSpec>], task: &TaskSpec) -> Vec<&'static str> {
    // Settings can only be read from the spec of a service.
    let spec = LazyCell::new(|| ServiceSpec { task: Some(task.clone()), ..Default::default() });
    let applied_by_node =
        gated(table).filter(|setting| setting.needs_node && setting.get(&spec).is_some());
    let mut features = Vec::from_iter(applied_by_node.map(|setting| setting.name));

    // Routes are not part of a task spec, so the settings above miss them. The task has only their
    // target ports.
    if !task.http_targets.is_empty() {
        features.push(crate::http::FEATURE);
    }
    if task.container().is_some_and(|container| container.cluster_images().next().is_some()) {
        features.push(cluster_image::FEATURE);
    }
    if task.instructions().network_owner().is_some() {
        features.push(NETWORK_OF);
    }
    if task.binding_mounts().any(|mount| mount.project_part().is_some()) {
        features.push(PROJECT_PATHS);
    }
    let has_hooks =
        |container: &ContainerSpec| HookPhase::ALL.iter().any(|phase| container.has_hooks(*phase));
    if task.container().is_some_and(has_hooks) || task.has_option(IMAGE_MOUNT) {
        features.push(COMPOSE_COMMANDS);
    }
    let run_streams = task.container().and_then(ContainerSpec::run_streams);
    if run_streams.is_some_and(RunStreams::needs_feature) {
        features.push(RunStreams::FEATURE);
    }
    features
}

impl Node {
    /// Whether this node is known to lack a feature. A node that has only just started has no description yet.
    pub fn lacks_feature(&self, feature: &str) -> bool {
        self.description
            .as_ref()
            .is_some_and(|description| !contains(description.features(), feature))
    }

    /// Whether this node is a manager that runs Docker or SwarmKit, and so knows none of our settings.
    pub fn is_docker_manager(&self) -> bool {
        self.role() == NodeRole::Manager
            && self.description.as_ref().is_some_and(NodeDescription::is_engine)
    }

    /// Whether this node can connect a run to its client, as the leader or as the node of the task.
    pub fn can_attach_runs(&self) -> bool {
        let Some(description) = &self.description else { return false };
        contains(description.features(), RunStreams::FEATURE)
    }
}

impl NodeDescription {
    /// Adds the version and the features of this release, as engine labels. A leader of Docker or of an
    /// older release stores labels, but would drop a new field.
    pub fn set_own_version(&mut self) {
        let labels = &mut self.engine.get_or_insert_default().labels;
        labels.insert(VERSION_LABEL.to_owned(), env!("CARGO_PKG_VERSION").to_owned());
        labels.insert(FEATURES_LABEL.to_owned(), own());
    }

    /// Returns the value of an engine label of the node.
    pub(crate) fn engine_label(&self, key: &str) -> Option<&str> {
        self.engine.as_ref()?.labels.get(key).map(String::as_str)
    }

    /// Returns the features of the node, separated by commas.
    pub fn features(&self) -> &str {
        self.engine_label(FEATURES_LABEL).unwrap_or_default()
    }

    /// Whether the node is a Docker engine or SwarmKit's own daemon. Only nodes of this project
    /// name a runtime among their plugins.
    pub fn is_engine(&self) -> bool {
        let Some(engine) = &self.engine else { return false };
        engine.plugins.iter().all(|plugin| plugin.r#type != "Runtime")
    }

    /// Returns the program of the node and its version, for people; empty if they are unknown.
    pub fn version(&self) -> String {
        let Some(engine) = &self.engine else { return String::new() };
        if self.is_engine() {
            return format!("Docker {}", engine.engine_version);
        }

        match engine.labels.get(VERSION_LABEL) {
            Some(version) => format!("swarmd {version}"),
            // Release 0.3.0 introduced the label.
            None => "swarmd before 0.3.0".to_owned(),
        }
    }
}
