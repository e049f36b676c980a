//! Asks the Docker engine of this machine, if there is one, which volumes its images declare.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::Stdio,
    time::Duration,
};

use futures_util::{StreamExt, stream};
use protocol::{image::is_host, swarm::DeclaredVolumes};
use serde_json::Value;
use tokio::{process::Command, time::sleep};

/// How long the engine may take for all images. A plan can do without its answers.
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// How many images are inspected at once.
const INSPECTIONS_MAX: usize = 4;

/// Returns the paths that each image declares. Images that the engine lacks or does not describe are left out.
pub(super) async fn declared_paths(images: BTreeSet<&str>) -> BTreeMap<String, Vec<String>> {
    let images = images.into_iter().filter(|image| !is_host(image));
    let inspections = stream::iter(images).map(inspect).buffer_unordered(INSPECTIONS_MAX);

    let answers: Vec<_> = inspections.take_until(sleep(INSPECTION_TIMEOUT)).collect().await;
    answers.into_iter().flatten().collect()
}

/// Returns the name of an image with the paths that it declares.
async fn inspect(image: &str) -> Option<(String, Vec<String>)> {
    let mut command = Command::new("docker");
    command.args(["image", "inspect", "--", image]).stdin(Stdio::null()).kill_on_drop(true);

    let output = command.output().await.ok()?;
    let inspections: Value = serde_json::from_slice(&output.stdout).ok()?;
    Some((image.to_owned(), paths_in(&inspections[0])?))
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
