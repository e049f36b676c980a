//! Resolves the tag of an image to its digest and its platforms.
//!
//! The engine does that if the node has one. Otherwise this node asks the registry, with the settings in
//! the files of Docker.
//!
//! For an image that the cluster itself stores, a manager is asked instead.

mod challenge;
mod docker_settings;
mod registry;
#[cfg(test)]
mod tests;
mod trust;

use std::{sync::Arc, time::Duration};

use http::{HeaderValue, Method, StatusCode};
use node_containers::EngineAddress;
use protocol::{
    cluster_image::MANIFEST_TYPE,
    swarm::{
        GetDistributionRequest, GetDistributionResponse, ImageList, ImageRequest,
        images_server::Images,
    },
    wire::Platform,
};
use serde_json::{Value, json};
use tokio::{sync::Semaphore, time::timeout};
use tonic::{Request, Response, Status};

use crate::{
    GrpcCalls,
    cluster::unary,
    engine::{self, EngineProxy},
    error::{Error, Result},
};

/// How long a look-up may take, with all its requests.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);

/// The words with which registries say that they lack a tag or a repository.
const ABSENCE_REASONS: [&str; 2] = ["manifest unknown", "name unknown"];

/// Limits how many look-ups the node itself makes at once.
static LOOKUPS: Semaphore = Semaphore::const_new(16);

/// Returns the answer of `/distribution`. `auth` has the credentials in Docker's encoding.
pub(crate) async fn inspect(engine: &EngineProxy, image: &str, auth: &str) -> Result<Value> {
    let lookup = async {
        if engine.ping().await.is_err() {
            let _turn = LOOKUPS.acquire().await;
            return registry::inspect(node_containers::SETTINGS_FOLDER.as_ref(), image, auth).await;
        }

        let name = Vec::from_iter(image.split('/').map(engine::escaped)).join("/");
        let mut request =
            engine::request(Method::GET, &format!("/distribution/{name}/json"), None)?;
        if let Some(auth) = HeaderValue::from_str(auth).ok().filter(|auth| !auth.is_empty()) {
            request.headers_mut().insert("x-registry-auth", auth);
        }
        let answer = engine::read(engine::checked(engine.send(request).await?).await?).await?;
        serde_json::from_slice(&answer).map_err(|error| Error::unavailable(error.to_string()))
    };

    let late =
        |_| Error::unavailable(format!("no answer from the registry within {LOOKUP_TIMEOUT:?}"));
    timeout(LOOKUP_TIMEOUT, Box::pin(lookup)).await.map_err(late)?
}

/// Returns the answer of `/distribution` for an image that the cluster itself stores.
pub(crate) async fn inspect_stored(calls: &GrpcCalls, image: &str) -> Result<Value> {
    let request = ImageRequest { image: image.to_owned(), with_users: false };
    let mut list: ImageList =
        unary(calls, "/swarm.v1.ClusterImages/ListImages".to_owned(), request).await?;
    let image = list.images.pop().unwrap_or_default();

    let Platform { os, architecture } = image.platform.clone().unwrap_or_default();
    let size = image.manifest().len();
    Ok(json!({
        "Descriptor": { "mediaType": MANIFEST_TYPE, "digest": image.digest, "size": size },
        "Platforms": [{ "os": os, "architecture": architecture }],
    }))
}

/// Returns `NotFound` if the registry has said that it lacks the image. A refusal does not say that.
fn lookup_status(error: Error) -> Status {
    // Some engines pass on only the words of the registry.
    let has_reason = ABSENCE_REASONS.iter().any(|reason| error.message.contains(reason));

    if error.status == StatusCode::NOT_FOUND || has_reason {
        Status::not_found(error.message)
    } else {
        Status::unknown(error.message)
    }
}

/// `swarm.v1.Images`.
#[derive(Clone)]
pub struct ImageService(Arc<EngineProxy>);

impl ImageService {
    /// Asks this engine, or the registries if it does not answer.
    pub fn new(engine: EngineAddress) -> Self {
        Self(EngineProxy::new(engine).into())
    }
}

#[tonic::async_trait]
impl Images for ImageService {
    async fn get_distribution(
        &self,
        request: Request<GetDistributionRequest>,
    ) -> Result<Response<GetDistributionResponse>, Status> {
        let GetDistributionRequest { image, registry_auth } = request.into_inner();
        let found = inspect(&self.0, &image, &registry_auth).await;
        let found = found.map_err(lookup_status)?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let platforms = found["Platforms"].as_array().into_iter().flatten();
        let platforms = platforms
            .map(|it| Platform { architecture: text(&it["architecture"]), os: text(&it["os"]) });
        let descriptor = &found["Descriptor"];
        Ok(Response::new(GetDistributionResponse {
            digest: text(&descriptor["digest"]),
            media_type: text(&descriptor["mediaType"]),
            size: descriptor["size"].as_u64().unwrap_or_default(),
            platforms: platforms.collect(),
        }))
    }
}
