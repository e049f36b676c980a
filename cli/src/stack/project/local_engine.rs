//! Asks the Docker engine of this machine, if there is one, about its images.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::Stdio,
    time::Duration,
};

use futures_util::{StreamExt, stream};
use protocol::image::is_host;
use serde_json::Value;
use tokio::{process::Command, time::timeout};

/// How many images are inspected at once.
const INSPECTIONS_MAX: usize = 4;

/// Returns the inspections of the images that the engine has, by name; `None` if it has not answered in time.
pub(super) async fn inspect_all(
    images: BTreeSet<&str>,
    limit: Duration,
) -> Option<BTreeMap<String, Value>> {
    let images = images.into_iter().filter(|image| !is_host(image));
    let inspections = stream::iter(images).map(inspect).buffer_unordered(INSPECTIONS_MAX);

    let answers: Vec<_> = timeout(limit, inspections.collect()).await.ok()?;
    Some(answers.into_iter().flatten().collect())
}

/// Returns the name of an image with its inspection.
async fn inspect(image: &str) -> Option<(String, Value)> {
    let mut command = Command::new("docker");
    command.args(["image", "inspect", "--", image]).stdin(Stdio::null()).kill_on_drop(true);

    let output = command.output().await.ok()?;
    let mut inspections: Value = serde_json::from_slice(&output.stdout).ok()?;
    Some((image.to_owned(), inspections.get_mut(0)?.take()))
}
