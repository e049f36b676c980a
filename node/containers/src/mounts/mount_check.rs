//! Runs a container that reads files of this machine, for `swarmd check`. An engine can answer every
//! call and still start no container, or see other files than the daemon, as Ubuntu's snap does.
//!
//! The image consists of this machine's shell and its libraries, so the check needs no registry.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::{self, Command},
};

use bollard::{
    Docker, body_full,
    models::{ContainerCreateBody, HostConfig, Mount, MountType},
    query_parameters::{CreateContainerOptionsBuilder, CreateImageOptionsBuilder},
};
use futures_util::TryStreamExt;
use http::Method;
use serde_json::Value;

use crate::{
    CALL_TIMEOUT,
    engine::answers,
    engine::{Engine, EngineAddress, EngineError},
    images::cluster_images::{send, untag},
};

const SHELL: &str = "/bin/sh";

/// The exit code of a container that cannot read a file. Shells and engines use other codes.
const UNREADABLE_EXIT_CODE: i64 = 3;

/// Why no container has read the files.
#[derive(Debug, thiserror::Error)]
pub enum MountCheckError {
    /// The containers of tasks would fail in the same way.
    #[error("{0}")]
    Failed(String),
    /// The check has no result, for example because the engine is busy.
    #[error("{0}")]
    Inconclusive(String),
}

impl From<EngineError> for MountCheckError {
    fn from(error: EngineError) -> Self {
        if matches!(error, EngineError::Refused { .. }) {
            Self::Failed(error.to_string())
        } else {
            Self::Inconclusive(error.to_string())
        }
    }
}

/// Runs a container that mounts `files` and reads a line of each. Removes the container and its
/// image afterwards.
pub async fn check_mounts(address: &EngineAddress, files: &[&Path]) -> Result<(), MountCheckError> {
    let image = ShellImage::pack().map_err(|error| {
        MountCheckError::Inconclusive(format!("cannot make an image of {SHELL}: {error}"))
    })?;
    let engine = Engine::new(address.clone());
    let name = format!("swarmd-check-{}", process::id());

    let exit_code = run_container(&engine, &name, image, files).await;

    // After a failure, the container may not exist.
    send(&engine, Method::DELETE, &format!("/containers/{name}?force=true")).await.ok();
    untag(&engine, &name).await;

    match exit_code? {
        Some(0) => Ok(()),
        Some(UNREADABLE_EXIT_CODE) => {
            Err(MountCheckError::Failed(format!("a container cannot read its mounts of {files:?}")))
        }
        Some(code) => Err(MountCheckError::Inconclusive(format!("{SHELL} has exited with {code}"))),
        None => Err(MountCheckError::Inconclusive("the engine reports no exit code".to_owned())),
    }
}

/// Imports the image, runs a container of the same name, and returns its exit code.
async fn run_container(
    engine: &Engine,
    name: &str,
    image: ShellImage,
    files: &[&Path],
) -> Result<Option<i64>, EngineError> {
    let body = Box::new(container_body(name, &image.library_path, files));

    let options = CreateImageOptionsBuilder::new().from_src("-").repo(name).build();
    let archive = body_full(image.archive.into());
    let import = |docker: Docker| async move {
        let progress = docker.create_image(Some(options), Some(archive), None);
        progress.map_ok(drop).try_collect::<()>().await
    };
    engine.call(CALL_TIMEOUT, import).await?;

    let options = CreateContainerOptionsBuilder::new().name(name).build();
    let create = |docker: Docker| async move {
        answers::accepted(docker.create_container(Some(options), *body).await)
    };
    engine.call(CALL_TIMEOUT, create).await?;
    send(engine, Method::POST, &format!("/containers/{name}/start")).await?;

    let target = format!("/containers/{name}/wait");
    let wait = |docker| answers::lines(docker, Method::POST, &target, None).try_collect();
    let ends: Vec<Value> = engine.call(CALL_TIMEOUT, wait).await?;
    Ok(ends.first().and_then(|end| end["StatusCode"].as_i64()))
}

fn container_body(image: &str, library_path: &str, files: &[&Path]) -> ContainerCreateBody {
    let mounts = files.iter().enumerate().map(|(index, file)| Mount {
        typ: Some(MountType::BIND),
        source: Some(file.display().to_string()),
        target: Some(format!("/check/{index}")),
        read_only: Some(true),
        ..Mount::default()
    });
    let script =
        format!("for file in /check/*; do read line <$file || exit {UNREADABLE_EXIT_CODE}; done");

    ContainerCreateBody {
        image: Some(image.to_owned()),
        cmd: Some(vec![SHELL.to_owned(), "-c".to_owned(), script]),
        env: Some(vec![format!("LD_LIBRARY_PATH={library_path}")]),
        host_config: Some(HostConfig {
            mounts: Some(mounts.collect()),
            network_mode: Some("none".to_owned()),
            ..HostConfig::default()
        }),
        ..ContainerCreateBody::default()
    }
}

/// The file system of an image in which this machine's shell runs.
struct ShellImage {
    archive: Vec<u8>,
    /// The folders of the libraries, which the loader may not find without the machine's cache.
    library_path: String,
}

impl ShellImage {
    fn pack() -> io::Result<Self> {
        let libraries = shell_libraries()?;

        let mut archive = tar::Builder::new(Vec::new());
        for path in libraries.iter().map(PathBuf::as_path).chain([Path::new(SHELL)]) {
            let content = fs::read(path)?;
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            header.set_mode(0o755);
            let relative_path = path.strip_prefix("/").unwrap_or(path);
            archive.append_data(&mut header, relative_path, content.as_slice())?;
        }

        let folders = libraries.iter().filter_map(|library| library.parent()?.to_str());
        let library_path = Vec::from_iter(folders).join(":");
        Ok(Self { archive: archive.into_inner()?, library_path })
    }
}

/// Returns the loader and the libraries of the shell. For a static shell, `ldd` fails and lists none.
fn shell_libraries() -> io::Result<Vec<PathBuf>> {
    let output = Command::new("ldd").arg(SHELL).output();
    let output = output.map_err(|error| io::Error::other(format!("ldd: {error}")))?;

    let listing = io::read_to_string(output.stdout.as_slice())?;
    Ok(listing.split_whitespace().map(PathBuf::from).filter(|path| path.is_absolute()).collect())
}
