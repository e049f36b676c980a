//! Decides which images of an engine this node owns, and in which order they are removed.

use std::collections::{BTreeMap, BTreeSet};

use protocol::image::ImageReference;
use serde_json::{Value, json};

use crate::engine::answers::{items, text, texts};

/// How many pairs of a service and an image are remembered. Images without one count as the oldest.
const USES_MAX: usize = 1024;

/// How many images of a service are removed last: its current one, and that of its rollback.
const RECENT_VERSIONS: usize = 2;

/// The tags and digests of each image of an engine, by its ID.
pub(super) type ImageNames = BTreeMap<String, BTreeSet<String>>;

/// An image that the engine did not have before this node pulled it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PulledImage {
    pub(super) id: String,
    /// The tags and digests that the pulls have added. Any other name is the user's.
    names: BTreeSet<String>,
    /// Whether the engine showed a time of tagging after the pull. If not, such a time reveals `docker tag` or `build`.
    had_tag_time: bool,
}

/// A task of a service was started with an image, as its spec names that.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ImageUse {
    pub(super) service_id: String,
    pub(super) image: String,
}

/// An image that may be removed unless a task or a container needs it.
pub(super) struct RemovalCandidate {
    pub(super) image: PulledImage,
    pub(super) serves_rollback: bool,
}

/// What this node has pulled and used, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PullRecord {
    images: Vec<PulledImage>,
    uses: Vec<ImageUse>,
}

impl PulledImage {
    /// Whether the image of a spec means this one.
    pub(super) fn is_named_by(&self, image: &str) -> bool {
        self.id == image || self.names.iter().any(|name| refers_to(image, name))
    }

    /// Whether an inspection shows that the user has tagged, built or pulled the image too.
    pub(super) fn is_claimed_by_user(&self, inspection: &Value) -> bool {
        let was_tagged = has_tag_time(inspection) && !self.had_tag_time;
        was_tagged || !names_of(inspection).is_subset(&self.names)
    }
}

impl PullRecord {
    pub(super) fn is_empty(&self) -> bool {
        self.images.is_empty()
    }

    /// Records a successful pull of `image`, from the engine's images before it and the inspection after it.
    pub(super) fn add_pull(&mut self, image: &str, before: &ImageNames, inspection: &Value) {
        let id = text(&inspection["Id"]);
        let mut names = names_of(inspection);
        // A tag of the user stays the user's when the pull moves it to a newer image.
        names.retain(|name| is_added_by_pull(image, name) && !self.is_name_of_user(name, before));

        let is_recorded = self.images.iter().any(|pulled| pulled.id == id);
        if !is_recorded && !before.contains_key(id) && !id.is_empty() {
            let had_tag_time = has_tag_time(inspection);
            self.images.push(PulledImage { id: id.into(), names: BTreeSet::new(), had_tag_time });
        }

        for pulled in &mut self.images {
            if pulled.id == id {
                pulled.names.extend(names.iter().cloned());
            } else {
                pulled.names.retain(|name| !names.contains(name));
            }
        }
    }

    fn is_name_of_user(&self, name: &str, present: &ImageNames) -> bool {
        let Some((id, _)) = present.iter().find(|(_, names)| names.contains(name)) else {
            return false;
        };
        !self.images.iter().any(|pulled| pulled.id == *id && pulled.names.contains(name))
    }

    pub(super) fn add_use(&mut self, latest: ImageUse) {
        self.uses.retain(|earlier| *earlier != latest);
        self.uses.push(latest);
        if self.uses.len() > USES_MAX {
            self.uses.remove(0);
        }
    }

    pub(super) fn ids(&self) -> Vec<String> {
        self.images.iter().map(|pulled| pulled.id.clone()).collect()
    }

    /// Forgets an image that has left the engine. If it returns, it may be the user's.
    pub(super) fn forget(&mut self, id: &str) {
        self.images.retain(|pulled| pulled.id != id);
    }

    /// Returns the images from the least recently used one on, but those for rollbacks of `services` last.
    pub(super) fn removal_order(&self, services: &BTreeSet<String>) -> Vec<RemovalCandidate> {
        let mut recent: Vec<&ImageUse> = Vec::new();
        for service_id in services {
            let uses = self.uses.iter().rev().filter(|used| used.service_id == *service_id);
            recent.extend(uses.take(RECENT_VERSIONS));
        }

        let mut candidates = Vec::new();
        for image in &self.images {
            let serves_rollback = recent.iter().any(|used| image.is_named_by(&used.image));
            candidates.push(RemovalCandidate { image: image.clone(), serves_rollback });
        }

        candidates.sort_by_cached_key(|RemovalCandidate { image, serves_rollback }| {
            let last_use = self.uses.iter().rposition(|used| image.is_named_by(&used.image));
            (*serves_rollback, last_use)
        });
        candidates
    }

    pub(super) fn to_json(&self) -> Value {
        let images = self.images.iter().map(|PulledImage { id, names, had_tag_time }| {
            json!({ "id": id, "names": names, "had_tag_time": had_tag_time })
        });
        let uses = self.uses.iter().map(
            |ImageUse { service_id, image }| json!({ "service_id": service_id, "image": image }),
        );
        json!({ "images": images.collect::<Value>(), "uses": uses.collect::<Value>() })
    }

    pub(super) fn from_json(saved: &Value) -> Self {
        let images = items(&saved["images"]).map(|image| PulledImage {
            id: text(&image["id"]).to_owned(),
            names: texts(&image["names"]).map(str::to_owned).collect(),
            had_tag_time: image["had_tag_time"] == true,
        });
        let uses = items(&saved["uses"]).map(|used| ImageUse {
            service_id: text(&used["service_id"]).to_owned(),
            image: text(&used["image"]).to_owned(),
        });
        Self { images: images.collect(), uses: uses.collect() }
    }
}

/// Returns the tags and digests of an image that the engine lists or inspects.
pub(super) fn names_of(image: &Value) -> BTreeSet<String> {
    let names = texts(&image["RepoTags"]).chain(texts(&image["RepoDigests"]));
    names.filter(|name| !name.starts_with("<none>")).map(str::to_owned).collect()
}

/// Whether a listed container has a volume without a name, whose data could not be found without the container.
pub(super) fn has_anonymous_volume(container: &Value) -> bool {
    items(&container["Mounts"]).any(|mount| {
        let name = text(&mount["Name"]);
        name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}

fn has_tag_time(inspection: &Value) -> bool {
    // Engines write the year 1 for "never".
    inspection["Metadata"]["LastTagTime"].as_str().is_some_and(|time| !time.starts_with("0001-"))
}

/// Whether the image of a spec means a name of the engine. A digest overrides a tag.
fn refers_to(image: &str, name: &str) -> bool {
    let image = ImageReference::of(image);
    let name = ImageReference::of(name);

    let is_same_version = match image.digest {
        Some(digest) => name.digest == Some(digest),
        None => name.tag == Some(image.tag.unwrap_or("latest")),
    };
    is_same_version && repository(image) == repository(name)
}

/// Whether a pull of `image` creates a name in the engine: the requested one, or a digest of its repository.
fn is_added_by_pull(image: &str, name: &str) -> bool {
    let added = ImageReference::of(name);
    let is_its_digest =
        added.digest.is_some() && repository(added) == repository(ImageReference::of(image));
    is_its_digest || refers_to(image, name)
}

/// Returns a repository as engines show it: without the default registry and namespace.
fn repository(image: ImageReference<'_>) -> &str {
    let path = image.name.trim_start_matches("index.docker.io/").trim_start_matches("docker.io/");
    path.trim_start_matches("library/")
}
