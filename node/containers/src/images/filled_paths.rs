//! Finds out at which paths an image has files. The engine shows the files only of a container, so one is created and
//! never started.

use bollard::{
    Docker, models::ContainerCreateBody, query_parameters::CreateContainerOptionsBuilder,
};
use http::Method;
use protocol::{
    anonymous_volume::{PROBED_BYTES_MAX, has_files},
    container_option::volume_name,
    image_volume::{PATHS_MAX, is_usable_path},
};

use super::cluster_images::send;
use crate::{
    CALL_TIMEOUT,
    engine::{Engine, EngineError, answers, unfinished_request::CHANGE_TIMEOUT},
    plan::local_name,
};

/// Returns those of some paths at which an image of the engine has files.
pub(crate) async fn find(
    engine: &Engine,
    image: &str,
    paths: &[String],
) -> Result<Vec<String>, EngineError> {
    let container = volume_name("swarm-probe", image);
    let removal = format!("/containers/{container}?v=1");

    // An interrupted call may have left the container.
    send(engine, Method::DELETE, &removal).await.ok();
    create(engine, &container, image).await?;

    let mut filled = Vec::new();
    for path in paths.iter().filter(|path| is_usable_path(path)).take(PATHS_MAX) {
        if has_files_at(engine, &container, path).await {
            filled.push(path.clone());
        }
    }

    send(engine, Method::DELETE, &removal).await.ok();
    Ok(filled)
}

async fn create(engine: &Engine, container: &str, image: &str) -> Result<(), EngineError> {
    let body = Box::new(ContainerCreateBody {
        image: Some(local_name(image)),
        cmd: Some(vec!["never-started".to_owned()]),
        ..Default::default()
    });
    let options = CreateContainerOptionsBuilder::new().name(container).build();

    let create = async |docker: Docker| {
        answers::accepted(docker.create_container(Some(options), *body).await)
    };
    engine.call(CHANGE_TIMEOUT, create).await
}

/// A path that cannot be read counts as empty, so that its volume stays as it is.
async fn has_files_at(engine: &Engine, container: &str, path: &str) -> bool {
    let Ok(query) = serde_urlencoded::to_string([("path", format!("{path}/."))]) else {
        return false;
    };
    let target = format!("/containers/{container}/archive?{query}");

    let read = |docker| answers::beginning(docker, &target, PROBED_BYTES_MAX);
    engine.call(CALL_TIMEOUT, read).await.is_ok_and(|archive| has_files(&archive))
}
