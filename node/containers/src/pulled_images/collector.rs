//! Removes unused images that this node has pulled, while the disk of the engine's images is short of space.

use std::{collections::BTreeSet, path::PathBuf, rc::Rc, time::Duration};

use http::Method;
use node_os::disk_space::{SpaceLevel, space_level};
use serde_json::Value;
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

use super::{
    NO_SPACE, PulledImages, REMOVAL_DELAY, inspect,
    logic::{PulledImage, RemovalCandidate, has_anonymous_volume, names_of},
};
use crate::{
    EngineFolders, NodeEngine,
    answers::{self, text},
    cluster_images::send,
    engine::{Engine, EngineError},
    plan::TASK_LABEL,
    read,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The further delay after a collection, because a disk can stay short of space for months.
const COLLECTION_DELAY: Duration = Duration::from_secs(10);

/// How often the engine is asked for its folders, which can change when it restarts.
const FOLDERS_INTERVAL: Duration = Duration::from_secs(60);

/// Keeps the folders of the engine known and the record saved, and removes images when that is needed.
pub(crate) async fn keep_collecting(node: Rc<NodeEngine>) {
    let pulled = &node.images.pulled;
    let started_at = Instant::now();
    let mut next_question = started_at;
    loop {
        sleep(CHECK_INTERVAL).await;
        pulled.save().await;

        if node.may_have_engine()
            && Instant::now() >= next_question
            && let Some(folders) = Box::pin(EngineFolders::ask(&node.engine)).await
        {
            node.folders.send_replace(Some(folders));
            next_question = Instant::now() + FOLDERS_INTERVAL;
        }

        // A new daemon has yet to learn its tasks.
        let is_starting = started_at.elapsed() < REMOVAL_DELAY;
        if node.config.keeps_images || is_starting || pulled.record.borrow().is_empty() {
            // A pull that still lacks space fails again.
            pulled.has_pull_lacked_space.set(false);
            continue;
        }

        let Some(folders) = node.folders.borrow().clone() else { continue };
        let is_short = async || is_short_of_space(folders.images.clone()).await;
        if pulled.has_pull_lacked_space.get() || is_short().await {
            if let Err(error) = Box::pin(collect(pulled, &node.engine, is_short)).await {
                tracing::debug!(%error, "removal of unused images failed, retrying");
            }
            sleep(COLLECTION_DELAY).await;
        }
    }
}

async fn is_short_of_space(folder: PathBuf) -> bool {
    let level = spawn_blocking(move || space_level(&folder, SpaceLevel::Ample)).await;
    matches!(level, Ok(Some(level)) if level >= SpaceLevel::Short)
}

/// Removes images while space `is_short`. A failed pull needs an unknown amount, so it costs all images that serve no
/// rollback, or else one that does.
pub(super) async fn collect(
    pulled: &PulledImages,
    engine: &Engine,
    is_short: impl AsyncFn() -> bool,
) -> Result<(), EngineError> {
    let is_for_pull = pulled.has_pull_lacked_space.take();
    pulled.list_images(engine).await?;
    let containers =
        read(engine, |docker| answers::list(docker, "/containers/json?all=true")).await?;

    let services: BTreeSet<_> =
        pulled.users.borrow().values().map(|user| user.used.service_id.clone()).collect();
    let candidates = pulled.record.borrow().removal_order(&services);

    let mut has_removed = false;
    for RemovalCandidate { image, serves_rollback } in candidates {
        let is_spared_by_pull = serves_rollback && has_removed;
        let yields_to_pull = is_for_pull && !is_spared_by_pull;
        if !yields_to_pull && !is_short().await {
            break;
        }

        match Box::pin(remove_if_unused(pulled, engine, &image, &containers)).await {
            Ok(is_removed) => has_removed |= is_removed,
            // For example, the user has built another image on this one.
            Err(error @ EngineError::Refused { .. }) => {
                tracing::debug!(image = image.id, %error, "image stays in the engine");
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Removes an image with the containers of its ended tasks, and returns whether it did. Nothing is forced, so the
/// engine protects a container that is newer than the list.
async fn remove_if_unused(
    pulled: &PulledImages,
    engine: &Engine,
    image: &PulledImage,
    containers: &[Value],
) -> Result<bool, EngineError> {
    let _removal = pulled.removal.lock().await;
    let its_containers: Vec<_> =
        containers.iter().filter(|container| container["ImageID"] == image.id).collect();
    let is_in_use = its_containers.iter().any(|container| !is_disposable(pulled, container));
    if is_in_use || pulled.is_needed(image) {
        return Ok(false);
    }

    let inspection = inspect(engine, &image.id).await?;
    if image.is_claimed_by_user(&inspection) {
        return Ok(false);
    }

    for container in its_containers {
        delete(engine, &format!("/containers/{}", text(&container["Id"]))).await?;
    }

    // An engine refuses the ID of an image with several names. Untagged parents may be the user's.
    let names = names_of(&inspection);
    for name in &names {
        Box::pin(remove_name(engine, name, &image.id)).await?;
    }
    delete(engine, &format!("/images/{}?noprune=true", image.id)).await?;

    tracing::info!(image = image.id, ?names, "unused image removed to free space");
    pulled.record.borrow_mut().forget(&image.id);
    Ok(true)
}

/// Removes a tag or digest, unless the user has moved it to another image in the meantime.
async fn remove_name(engine: &Engine, name: &str, image_id: &str) -> Result<(), EngineError> {
    match inspect(engine, name).await {
        Ok(named) if named["Id"] == image_id => {}
        Err(error) if !error.is_not_found() => return Err(error),
        Ok(_) | Err(_) => return Ok(()),
    }

    match delete(engine, &format!("/images/{name}?noprune=true")).await {
        // On a full disk, the engine forgets the name and only fails to save that. The image can then be removed.
        Err(error) if error.to_string().contains(NO_SPACE) => Ok(()),
        result => result,
    }
}

/// Whether a listed container only keeps the log of a task of this node that has ended.
fn is_disposable(pulled: &PulledImages, container: &Value) -> bool {
    let task_id = text(&container["Labels"][TASK_LABEL]);
    let has_ended = pulled.users.borrow().get(task_id).is_some_and(|user| !user.needs_image());
    let is_stopped = matches!(text(&container["State"]), "created" | "exited");

    has_ended && is_stopped && !has_anonymous_volume(container)
}

/// Deletes an object of the engine, unless it is gone already.
async fn delete(engine: &Engine, target: &str) -> Result<(), EngineError> {
    match send(engine, Method::DELETE, target).await {
        Err(error) if error.is_not_found() => Ok(()),
        result => result,
    }
}
