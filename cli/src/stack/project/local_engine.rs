//! Asks the Docker engine of this machine, if there is one, about its images.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::Read,
    process::Stdio,
    time::Duration,
};

use futures_util::{StreamExt, stream};
use protocol::{
    anonymous_volume::{PROBED_BYTES_MAX, has_files},
    image::is_host,
};
use serde_json::Value;
use tokio::{io::AsyncReadExt, process::Command, task::spawn_blocking, time::timeout};

/// How many images are inspected at once.
const INSPECTIONS_MAX: usize = 4;

/// How long the engine may take to export an image, and how much of its index is read.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(300);
const INDEX_BYTES_MAX: u64 = 1 << 20;

/// How long the engine may take for one step of the search for files in an image.
const PROBE_TIMEOUT: Duration = Duration::from_secs(60);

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

/// Returns those of some paths at which an image has files; none if the engine cannot tell. The engine shows the files
/// only of a container, so one is created and never started.
pub(super) async fn filled_paths(image: &str, paths: Vec<String>) -> Vec<String> {
    let mut filled = Vec::new();
    let Some(id) = start_of_output(&["create", "--pull=never", "--", image, "never-started"]).await
    else {
        return filled;
    };
    let container = String::from_utf8_lossy(&id).trim().to_owned();

    for path in paths {
        let folder = format!("{container}:{path}/.");
        if start_of_output(&["cp", &folder, "-"]).await.is_some_and(|archive| has_files(&archive)) {
            filled.push(path);
        }
    }

    start_of_output(&["rm", "--volumes", &container]).await;
    filled
}

/// Runs `docker`, and returns the beginning of its output; `None` if it prints nothing in time.
async fn start_of_output(arguments: &[&str]) -> Option<Vec<u8>> {
    let mut command = Command::new("docker");
    command.args(arguments).kill_on_drop(true);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());

    let mut docker = command.spawn().ok()?;
    let mut beginning = docker.stdout.take()?.take(PROBED_BYTES_MAX as u64);
    let mut output = Vec::new();
    timeout(PROBE_TIMEOUT, beginning.read_to_end(&mut output)).await.ok()?.ok()?;

    (!output.is_empty()).then_some(output)
}

/// Returns the `index.json` that the engine exports with an image. It follows the layers, so this reads the whole image.
pub(super) async fn exported_index(image: &str) -> Option<Value> {
    let mut command = Command::new("docker");
    command.args(["save", "--", image]).kill_on_drop(true);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());

    let mut export = command.spawn().ok()?;
    let archive = File::from(export.stdout.take()?.into_owned_fd().ok()?);
    timeout(EXPORT_TIMEOUT, spawn_blocking(move || read_index(archive))).await.ok()?.ok()?
}

fn read_index(archive: File) -> Option<Value> {
    let mut archive = tar::Archive::new(archive);
    let mut entries = archive.entries().ok()?.map_while(Result::ok);

    let index = entries.find(|entry| *entry.path_bytes() == *b"index.json")?;
    serde_json::from_reader(index.take(INDEX_BYTES_MAX)).ok()
}
