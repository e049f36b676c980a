//! Asks the Docker engine of this machine, if there is one, which volumes its images declare.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use protocol::swarm::DeclaredVolumes;
use serde_json::Value;

use crate::stack::project::local_engine;

/// How long the engine may take for all images. A plan can do without its answers.
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the paths that each image declares. Images that the engine lacks or does not describe are left out.
pub(super) async fn declared_paths(images: BTreeSet<&str>) -> BTreeMap<String, Vec<String>> {
    let inspections = local_engine::inspect_all(images, INSPECTION_TIMEOUT).await;

    let paths_of = |(image, inspection)| Some((image, paths_in(&inspection)?));
    inspections.into_iter().flatten().filter_map(paths_of).collect()
}

/// Reads the declared paths from the inspection of an image; `None` if it lacks the configuration.
///
/// Engines 28.2 to 29.1.1 with the containerd store can omit `Config`, or give it only empty fields. A real
/// configuration has at least one of the fields that are checked here.
pub(super) fn paths_in(inspection: &Value) -> Option<Vec<String>> {
    let config = &inspection["Config"];
    if ["Volumes", "Env", "Cmd", "Entrypoint"].iter().all(|field| config[field].is_null()) {
        return None;
    }

    let declared = config["Volumes"].as_object().into_iter().flatten();
    Some(DeclaredVolumes::new(declared.map(|(path, _)| path)).paths)
}
