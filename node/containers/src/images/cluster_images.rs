//! Hands an image that the managers store to the engine, and removes it from the engine again.

use std::time::Duration;

use actors_agent::agent::traits::ExecutorError;
use bollard::{Docker, auth::DockerCredentials, query_parameters::ImportImageOptions};
use futures_util::TryStreamExt;
use http::Method;
use node_images::{ImageSources, LoopbackRegistry, docker_archive};
use protocol::{image::ImageReference, swarm::StoredImage};
use tonic::Code;

use crate::{
    CALL_TIMEOUT,
    engine::answers,
    engine::{Engine, EngineError},
    plan::local_name,
};

/// How long the engine may take to load a whole image from an archive.
const LOAD_TIMEOUT: Duration = Duration::from_secs(3600);

/// Gets an image of the cluster into the engine, under its local name. The engine does a `pull`
/// from a temporary registry on loopback, so it fetches only the layers that it lacks, and verifies
/// every digest. An engine that gets an archive instead reports no progress, so `on_progress` is
/// called for each part of the archive.
pub(crate) async fn hand_over(
    engine: &Engine,
    sources: &ImageSources,
    name: &str,
    pull: impl AsyncFnOnce(&str, DockerCredentials) -> Result<(), EngineError>,
    on_progress: impl Fn() + Send + 'static,
) -> Result<(), ExecutorError> {
    let temporary = |why: &str| ExecutorError::Temporary(format!("cannot get image {name}: {why}"));
    let image = match sources.get(name).await {
        Ok(image) => image,
        // All managers have answered and none knows the image, so another attempt would not help.
        Err(status) if status.code() == Code::NotFound => {
            return Err(ExecutorError::Failed(status.message().to_owned()));
        }
        Err(status) => return Err(temporary(status.message())),
    };

    let bound = LoopbackRegistry::bind(sources, name, &image).await;
    let registry = bound.map_err(|error| temporary(&error.to_string()))?;
    let name_in_registry = format!("{}/{}", registry.address, image.key());
    let credentials = DockerCredentials {
        // The temporary registry expects its password also as the name of the user.
        username: Some(registry.password.clone()),
        password: Some(registry.password.clone()),
        serveraddress: Some(registry.address.to_string()),
        ..Default::default()
    };
    let pulled = tokio::select! {
        biased;
        failure = registry.serve() => return Err(temporary(failure.message())),
        pulled = pull(&name_in_registry, credentials) => pulled,
    };

    let outcome = match pulled {
        Ok(()) => rename(engine, &name_in_registry, &local_name(name)).await,
        // The pull has never reached the registry, because a rootless or remote engine has another
        // loopback. Such an engine gets the image through its API.
        Err(_) if !registry.is_reached.get() => {
            load_archive(engine, sources, name, &image, on_progress).await
        }
        Err(error) => Err(error),
    };
    outcome.map_err(|error| temporary(&error.to_string()))
}

/// Renames an image from `pulled_as`, its name in the temporary registry, to `local`. The old name
/// is removed even if the tagging fails, because nothing would remove that name later.
async fn rename(engine: &Engine, pulled_as: &str, local: &str) -> Result<(), EngineError> {
    let ImageReference { name, tag, .. } = ImageReference::of(local);
    let target = format!("/images/{pulled_as}/tag?repo={name}&tag={}", tag.unwrap_or("latest"));
    let tagged = send(engine, Method::POST, &target).await;

    untag(engine, pulled_as).await;
    tagged
}

/// Sends a whole image, as `docker load` does, to an engine that cannot reach the registry.
async fn load_archive(
    engine: &Engine,
    sources: &ImageSources,
    name: &str,
    image: &StoredImage,
    on_progress: impl Fn() + Send + 'static,
) -> Result<(), EngineError> {
    let local = local_name(name);
    let archive = docker_archive(sources, name, image, &local).inspect_ok(move |_| on_progress());
    let options = ImportImageOptions { quiet: true, ..Default::default() };

    let load = async |docker: Docker| {
        docker.import_image_stream(options, archive, None).map_ok(drop).try_collect().await
    };
    engine.call(LOAD_TIMEOUT, load).await
}

/// Removes a name of an image, and with its last name the image. A failure is only logged: the
/// engine keeps an image that a container uses.
pub(crate) async fn untag(engine: &Engine, image: &str) {
    if let Err(error) = send(engine, Method::DELETE, &format!("/images/{image}")).await {
        tracing::debug!(image, %error, "image stays in the engine");
    }
}

/// Sends a request without a body to the engine, and discards the content of the answer.
pub(crate) async fn send(engine: &Engine, method: Method, target: &str) -> Result<(), EngineError> {
    let request = |docker| answers::lines(docker, method, target, None).map_ok(drop).try_collect();
    engine.call(CALL_TIMEOUT, request).await
}
