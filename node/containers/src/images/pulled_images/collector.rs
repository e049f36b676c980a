//! Removes unused images that this node has pulled, while the disk of the engine's images is short of space.

use std::{cell::Cell, collections::BTreeSet, path::PathBuf, rc::Rc, time::Duration};

use http::Method;
use node_os::{
    blocking::spawn_blocking,
    disk_space::{self, SpaceLevel},
};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::{
    NO_SPACE, PulledImages, REMOVAL_DELAY, inspect,
    logic::{PulledImage, RemovalCandidate, has_anonymous_volume, names_of},
};
use crate::{
    EngineFolders, NodeEngine,
    engine::answers::{self, text},
    engine::{Engine, EngineError},
    images::cluster_images::send,
    plan::TASK_LABEL,
    read,
    takeovers::Takeovers,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The further delay after a collection, because a disk can stay short of space for months.
const COLLECTION_DELAY: Duration = Duration::from_secs(10);

/// How often the engine is asked for its folders, which can change when it restarts, and for its images.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

/// What is lost with an image. The cheapest removal is the least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RemovalCost {
    /// The image has no containers and serves no rollback.
    Nothing,
    /// The containers of ended tasks go with the image, and so do their logs.
    Logs,
    /// A rollback, or the next run of a job, has to pull the image again.
    Rollback,
}

impl RemovalCost {
    fn of(candidate: &RemovalCandidate, containers: &[Value]) -> Self {
        if candidate.serves_rollback {
            Self::Rollback
        } else if containers.iter().any(|container| container["ImageID"] == candidate.image.id) {
            Self::Logs
        } else {
            Self::Nothing
        }
    }

    /// Returns how full the disk must be. An operator loses nothing before an alert would fire.
    fn required_level(self) -> SpaceLevel {
        match self {
            Self::Nothing => SpaceLevel::Short,
            Self::Logs | Self::Rollback => SpaceLevel::Low,
        }
    }
}

/// Keeps the folders of the engine known and the record saved, and removes images when that is needed.
pub(crate) async fn keep_collecting(node: Rc<NodeEngine>) {
    let pulled = &node.images.pulled;
    let started_at = Instant::now();
    let mut next_refresh = started_at;
    let was_low = Cell::new(false);
    loop {
        sleep(CHECK_INTERVAL).await;
        pulled.save().await;

        if node.may_have_engine()
            && Instant::now() >= next_refresh
            && let Some(folders) = EngineFolders::ask(&node.engine).await
        {
            node.folders.send_replace(Some(folders));
            pulled.forget_removed_images(&node.engine).await;
            next_refresh = Instant::now() + REFRESH_INTERVAL;
        }

        // A new daemon has yet to learn its tasks.
        let is_starting = started_at.elapsed() < REMOVAL_DELAY;
        if node.config.keeps_images || is_starting || pulled.record.borrow().is_empty() {
            // A pull that still lacks space fails again.
            pulled.has_pull_lacked_space.set(false);
            continue;
        }

        let Some(folders) = node.folders.borrow().clone() else { continue };
        let level = async || measure_space(folders.images.clone(), &was_low).await;
        if pulled.has_pull_lacked_space.get() || level().await >= SpaceLevel::Short {
            if let Err(error) = collect(pulled, &node.takeovers, &node.engine, level).await {
                tracing::debug!(%error, "removal of unused images failed, retrying");
            }
            sleep(COLLECTION_DELAY).await;
        }
    }
}

/// Returns the level of the disk of `folder`. `Low` lasts as long as the condition of the node, so that a collection
/// frees enough to end the alert.
async fn measure_space(folder: PathBuf, was_low: &Cell<bool>) -> SpaceLevel {
    let previous = if was_low.get() { SpaceLevel::Low } else { SpaceLevel::Ample };
    let measured =
        spawn_blocking(move || Some(disk_space::measure(&folder, previous)?.level)).await;

    let level = measured.ok().flatten().unwrap_or(SpaceLevel::Ample);
    was_low.set(level >= SpaceLevel::Low);
    level
}

/// Removes images while the `level` of the disk justifies their cost. A failed pull needs an unknown amount, so it
/// costs all images that serve no rollback, or else one that does.
pub(super) async fn collect(
    pulled: &PulledImages,
    takeovers: &Takeovers,
    engine: &Engine,
    level: impl AsyncFn() -> SpaceLevel,
) -> Result<(), EngineError> {
    let is_for_pull = pulled.has_pull_lacked_space.take();
    let images = pulled.list_images(engine).await?;
    let containers =
        read(engine, |docker| answers::list(docker, "/containers/json?all=true")).await?;

    let services: BTreeSet<_> =
        pulled.users.borrow().values().map(|user| user.used.service_id.clone()).collect();
    let mut candidates = pulled.record.borrow().removal_order(&services);
    // The engine would refuse the base of another image only after its containers and names are gone.
    candidates.retain(|base| !images.iter().any(|image| image["ParentId"] == base.image.id));
    candidates.sort_by_cached_key(|candidate| RemovalCost::of(candidate, &containers));

    let mut has_removed = false;
    for candidate in candidates {
        let cost = RemovalCost::of(&candidate, &containers);
        let is_spared_by_pull = cost == RemovalCost::Rollback && has_removed;
        let yields_to_pull = is_for_pull && !is_spared_by_pull;
        if !yields_to_pull && level().await < cost.required_level() {
            break;
        }

        let image = candidate.image;
        match remove_if_unused(pulled, takeovers, engine, &image, &containers).await {
            Ok(is_removed) => has_removed |= is_removed,
            // For example, the user has just created a container of the image.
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
    takeovers: &Takeovers,
    engine: &Engine,
    image: &PulledImage,
    containers: &[Value],
) -> Result<bool, EngineError> {
    let _removal = pulled.removal.lock().await;
    let its_containers: Vec<_> =
        containers.iter().filter(|container| container["ImageID"] == image.id).collect();
    let is_in_use =
        its_containers.iter().any(|container| !is_disposable(pulled, takeovers, container));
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
        remove_name(engine, name, &image.id).await?;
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
fn is_disposable(pulled: &PulledImages, takeovers: &Takeovers, container: &Value) -> bool {
    let owner = takeovers.owner(text(&container["Labels"][TASK_LABEL]));
    let users = pulled.users.borrow();
    let has_ended = users.get(&owner).is_some_and(|user| !user.needs_image());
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
