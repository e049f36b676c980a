//! Which images are in use, and the removal of the others: by the garbage collection, or by `swarmctl image rm`.
//!
//! A *user* of an image is a service, a revision of a stack or a task whose spec names the image.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use actors_state::store::{Transaction, View};
use prost_types::Timestamp;
use protocol::{
    cluster_image::reference,
    image::ImageReference,
    objects::{TaskState, unix_nanos},
    swarm::{Stack, StoredImage},
    wire::ContainerSpec,
};

use super::catalog::{find, named, remove_tag};
use crate::{control::Error, stacks::logic::content};

/// How many pushes of a name stay while it has any tag or user. Those of admins count separately.
const PUSHES_KEPT: usize = 3;

/// How long an image stays after nothing keeps it any more.
const UNUSED_SECONDS: i64 = 24 * 60 * 60;

/// Maps the key of each image in use to a description of one user, such as `service web`. This is slow, because it
/// reads all tasks and revisions.
pub fn users(view: &View) -> BTreeMap<String, String> {
    // The first user of an image is reported, so the most telling kinds come first.
    let mut users = ImageUsers::default();
    users.add_services(view);
    users.add_stack_revisions(view);
    users.add_service_histories(view);
    users.add_tasks(view);

    let mut by_key = BTreeMap::new();
    for (name, user) in users.by_name {
        if let Ok(image) = find(view, &name) {
            by_key.insert(image.key(), user);
        }
    }
    by_key
}

/// The first user that was found for each name of an image in a spec.
#[derive(Default)]
struct ImageUsers {
    by_name: BTreeMap<String, String>,
}

impl ImageUsers {
    /// Records a user for each cluster image of a container, unless the image has a user already.
    fn add(&mut self, container: Option<&ContainerSpec>, describe_user: impl Fn() -> String) {
        let Some(container) = container else { return };

        for name in container.cluster_images() {
            if !self.by_name.contains_key(name) {
                self.by_name.insert(name.to_owned(), describe_user());
            }
        }
    }

    fn add_services(&mut self, view: &View) {
        for service in view.services() {
            self.add(service.spec.container(), || format!("service {}", service.name()));
        }
    }

    /// Adds the images that a rollback of a stack may need.
    fn add_stack_revisions(&mut self, view: &View) {
        for stack in view.all_states::<Stack>() {
            for revision in &stack.revisions {
                let content = content::load(view, &stack.name, revision).unwrap_or_default();
                let user = || format!("revision {} of stack {}", revision.number, stack.name);

                for spec in content.services.iter().flat_map(|service| &service.spec) {
                    self.add(spec.container(), user);
                }
            }
        }
    }

    /// Adds the images that a rollback of a service may need.
    fn add_service_histories(&mut self, view: &View) {
        for service in view.services() {
            let history = service.history.iter().map(|version| &*version.spec);
            let previous = service.previous_spec.as_deref();
            let stable = service.stable_spec_copy();

            for spec in history.chain(previous).chain(stable) {
                self.add(spec.container(), || format!("the history of service {}", service.name()));
            }
        }
    }

    /// Adds the images of the tasks that are not shut down. Their service may have changed since.
    fn add_tasks(&mut self, view: &View) {
        for task in view.tasks().filter(|task| task.desired_state <= TaskState::COMPLETE) {
            self.add(task.spec.container(), || format!("task {}", task.id));
        }
    }
}

/// A write of one image that was decided on a view, outside a transaction.
#[derive(Debug)]
pub struct ImageChange {
    pub before: StoredImage,
    /// `None` removes the image.
    pub after: Option<StoredImage>,
}

impl ImageChange {
    pub fn is_removal(&self) -> bool {
        self.after.is_none()
    }

    /// Writes the change, unless the decision is outdated: the image has changed since, or a service has begun
    /// to use an image that would be removed.
    pub fn apply(&self, tx: &mut Transaction) -> Result<(), Error> {
        let key = self.before.key();
        let has_changed = tx.state(&key).as_ref() != Some(&self.before);
        let removes_used_image = self.is_removal() && is_used_by_a_service(tx, &self.before);
        if has_changed || removes_used_image {
            return Err(Error::FailedPrecondition(format!(
                "image {key} has just changed: try again"
            )));
        }

        match &self.after {
            Some(image) => tx.put_state(&key, image)?,
            None => tx.remove_state::<StoredImage>(&key)?,
        }
        Ok(())
    }
}

/// Whether the current spec of any service names this version of an image. Unlike [`users`], this reads no tasks or
/// revisions, so it is fast enough for a transaction.
fn is_used_by_a_service(view: &View, image: &StoredImage) -> bool {
    let containers = view.services().filter_map(|service| service.spec.container());

    containers
        .flat_map(ContainerSpec::cluster_images)
        .filter(|name| reference(name).is_some_and(|parts| parts.name == image.name))
        .filter_map(|name| find(view, name).ok())
        .any(|used| used.digest == image.digest)
}

/// Returns the writes of a garbage collection. An image is kept if it has an admin's tag, is a recent push, or has a
/// user. Any other image is marked as unused, and removed a day later.
pub fn collect(view: &View, now: Timestamp) -> Vec<ImageChange> {
    let users = users(view);
    let mut images = Vec::from_iter(view.all_states::<StoredImage>());
    images.sort_by_key(|image| Reverse(image.pushed_at.as_ref().map(unix_nanos)));
    let recent = recent_pushes(&images, &users);

    let mut changes = Vec::new();
    for before in images {
        let key = before.key();
        let has_admin_tag = !before.admin_tags.is_empty();
        let is_kept = has_admin_tag || recent.contains(&key) || users.contains_key(&key);

        let after = if is_kept {
            Some(StoredImage { unused_since: None, ..before.clone() })
        } else {
            mark_or_expire(&before, now)
        };
        if after.as_ref() != Some(&before) {
            changes.push(ImageChange { before, after });
        }
    }
    changes
}

/// Returns the keys of the last `PUSHES_KEPT` pushes of each name that still has a tag or a user. The garbage
/// collection spares these versions even if nothing runs them.
fn recent_pushes(
    newest_first: &[StoredImage],
    users: &BTreeMap<String, String>,
) -> BTreeSet<String> {
    let live_names: BTreeSet<_> = newest_first
        .iter()
        .filter(|image| !image.tags.is_empty() || users.contains_key(&image.key()))
        .map(|image| &image.name)
        .collect();

    let mut push_counts = BTreeMap::<_, usize>::new();
    let mut recent = BTreeSet::new();
    for image in newest_first.iter().filter(|image| live_names.contains(&image.name)) {
        // Separate counts keep a deployer's pushes from displacing an admin's.
        let count = push_counts.entry((&image.name, image.is_from_admin)).or_default();
        *count += 1;
        if *count <= PUSHES_KEPT {
            recent.insert(image.key());
        }
    }
    recent
}

/// Returns an unused image with `unused_since` set. Returns `None`, which removes the image, once it has been unused
/// for a day.
fn mark_or_expire(image: &StoredImage, now: Timestamp) -> Option<StoredImage> {
    let unused_since = image.unused_since.unwrap_or(now);
    if now.seconds - unused_since.seconds >= UNUSED_SECONDS {
        return None;
    }
    Some(StoredImage { unused_since: Some(unused_since), ..image.clone() })
}

/// Plans `swarmctl image rm`. Of several versions, it removes those that can go, and fails only if none can.
pub fn remove(view: &View, image: &str, is_admin: bool) -> Result<Vec<ImageChange>, Error> {
    let users = users(view);

    let mut changes = Vec::new();
    let mut first_refusal = None;
    for version in versions_to_remove(view, image)? {
        if version.is_from_admin && !is_admin {
            let refusal = "Permission denied: a deployer cannot remove an image \
                           that an admin has pushed: ask an admin";
            first_refusal.get_or_insert(Error::PermissionDenied(refusal.to_owned()));
        } else if let Some(user) = users.get(&version.key()) {
            let refusal = format!("image {image} is in use by {user}");
            first_refusal.get_or_insert(Error::FailedPrecondition(refusal));
        } else {
            changes.push(untag_or_remove(version, image));
        }
    }

    match first_refusal {
        Some(refusal) if changes.is_empty() => Err(refusal),
        Some(_) | None => Ok(changes),
    }
}

/// Returns the versions that `swarmctl image rm` means by `image`. A name without tag and digest means all versions,
/// not only `latest`. For an unknown name, `find` supplies the error.
fn versions_to_remove(view: &View, image: &str) -> Result<Vec<StoredImage>, Error> {
    if let Some(ImageReference { name, tag: None, digest: None, .. }) = reference(image) {
        let versions = Vec::from_iter(named(view, name));
        if !versions.is_empty() {
            return Ok(versions);
        }
    }

    Ok(vec![find(view, image)?])
}

/// Returns the change that removes a version. As in Docker, if `named_as` names one of several tags of the version,
/// only that tag is removed.
fn untag_or_remove(before: StoredImage, named_as: &str) -> ImageChange {
    if let Some(ImageReference { tag: Some(tag), digest: None, .. }) = reference(named_as)
        && before.tags.len() > 1
    {
        let mut untagged = before.clone();
        remove_tag(&mut untagged, tag);
        return ImageChange { before, after: Some(untagged) };
    }

    ImageChange { before, after: None }
}
