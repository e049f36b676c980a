//! Decides whether a service gets the image that this machine has built, the deployed one, or that of a registry.

use prost_types::Timestamp;
use protocol::{
    cluster_image,
    image::ImageReference,
    swarm::StoredImage,
    wire::{Platform, Service, ServiceSpec, Task},
};
use rollout::{
    compare::{IMAGE_LABEL, named_image},
    health::TaskCondition,
};
use serde_json::Value;
use swarm_client::{
    image::PinnedImage,
    object::task::{image, is_running, is_wanted},
};

use crate::{image::stored_name, stack::images::ImageResolution};

/// An image in the engine of this machine.
#[derive(Debug, PartialEq)]
pub(super) struct LocalImage {
    pub(super) id: String,
    pub(super) platform: Platform,
    pub(super) origin: Origin,
    /// When it got its name, in seconds since 1970.
    pub(super) named_at: i64,
    /// The digests of its uncompressed layers.
    pub(super) layers: Vec<String>,
}

/// Where a local image comes from.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// It was built, loaded or tagged here.
    Built,
    /// It was pulled from the registry of its name, or pushed there.
    Registry,
    /// The containerd store gives every image a digest, so its inspection does not tell. `pinned` is `NAME@DIGEST`.
    Unknown { pinned: String },
}

impl LocalImage {
    /// Reads the engine's inspection of the image with a name.
    pub(super) fn read(name: &str, inspection: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let seconds = |value: &Value| text(value).parse().map_or(0, |time: Timestamp| time.seconds);

        let repository = stored_name(name).name;
        let mut digests = inspection["RepoDigests"].as_array().into_iter().flatten().map(text);
        let origin = match digests.find(|pinned| stored_name(pinned).name == repository) {
            None => Origin::Built,
            // Podman gives its own builds the registry `localhost`.
            Some(pinned) if pinned.starts_with("localhost/") => Origin::Built,
            Some(pinned) if inspection["Descriptor"].is_object() => Origin::Unknown { pinned },
            Some(_) => Origin::Registry,
        };

        let layers = inspection["RootFS"]["Layers"].as_array().into_iter().flatten();
        let tagged_at = seconds(&inspection["Metadata"]["LastTagTime"]);
        Self {
            id: text(&inspection["Id"]),
            platform: Platform {
                os: text(&inspection["Os"]),
                architecture: text(&inspection["Architecture"]),
            },
            origin,
            named_at: tagged_at.max(seconds(&inspection["Created"])),
            layers: layers.map(text).collect(),
        }
    }

    pub(super) fn is_newer_than(&self, pushed: &StoredImage) -> bool {
        self.named_at > pushed.pushed_at.unwrap_or_default().seconds
    }

    /// Whether this image has the layers of a stored one, and has not been built since that was pushed. Only an export
    /// could show more, because the containerd store does not name the configuration of an image.
    pub(super) fn was_pushed_as(&self, stored: &StoredImage) -> bool {
        // The first blob is the configuration.
        let stored_layers = stored.blobs.iter().skip(1).map(|blob| &blob.digest);

        stored_layers.eq(&self.layers) && !self.is_newer_than(stored)
    }
}

/// The beginning of the annotations in which containerd records, for each registry, the repositories that have an image.
const SOURCE_ANNOTATION: &str = "containerd.io/distribution.source.";

/// Whether the exported index of an image says that it was pulled from the repository of its name, or pushed there.
pub(super) fn is_from_registry(name: &str, index: &Value) -> bool {
    let repository = ImageReference::of(name).name;
    // containerd records a registry without its port.
    let wanted = match repository.split_once(':').zip(repository.split_once('/')) {
        Some(((host, _), (_, path))) => stored_name(&format!("{host}/{path}")),
        None => stored_name(repository),
    };

    let mut annotations = index["manifests"][0]["annotations"].as_object().into_iter().flatten();
    annotations.any(|(key, paths)| {
        let Some(host) = key.strip_prefix(SOURCE_ANNOTATION) else { return false };
        let mut paths = paths.as_str().unwrap_or_default().split(',');
        paths.any(|path| stored_name(&format!("{host}/{path}")) == wanted)
    })
}

/// What a service runs under the image name that the files have now.
#[derive(Debug)]
pub(super) enum DeployedImage {
    /// The service is new, or has had another name for its image.
    Nothing,
    /// A digest of a registry, since about this time.
    Registry { pinned: String, since: i64 },
    /// An image that was built or pushed.
    Cluster(PinnedImage),
    /// Whatever its nodes have under that name. If all tasks run, `running_since` is the creation of the oldest one.
    Unpinned { running_since: Option<i64> },
}

impl DeployedImage {
    /// Compares a deployed service with its `wanted` spec. `tasks` can include those of other services.
    pub(super) fn of(service: Option<&Service>, wanted: &ServiceSpec, tasks: &[Task]) -> Self {
        let Some(service) = service else { return Self::Nothing };
        let spec = service.spec.as_ref().filter(|spec| named_image(spec) == named_image(wanted));
        let Some(task_spec) = spec.and_then(|spec| spec.task.as_ref()) else {
            return Self::Nothing;
        };

        let pinned = image(Some(task_spec)).to_owned();
        if pinned.starts_with(cluster_image::PREFIX) {
            let platforms = task_spec.placement.clone().unwrap_or_default().platforms;
            return Self::Cluster(PinnedImage { image: pinned, platforms });
        }
        if pinned.contains('@') {
            let with_image = tasks.iter().filter(|task| {
                task.service_id == service.id && image(task.spec.as_ref()) == pinned
            });
            let last_update = service.meta.and_then(|meta| meta.updated_at).unwrap_or_default();
            let since = with_image.filter_map(created_at).min().unwrap_or(last_update.seconds);
            return Self::Registry { pinned, since };
        }

        let mut own = tasks.iter().filter(|task| task.service_id == service.id && is_wanted(task));
        let oldest = own.clone().filter_map(created_at).min();
        Self::Unpinned { running_since: oldest.filter(|_| own.all(is_running)) }
    }

    /// Whether this is the registry's image with the digest of another reference.
    pub(super) fn has_digest_of(&self, other: &str) -> bool {
        let Self::Registry { pinned, .. } = self else { return false };
        ImageReference::of(pinned).digest == ImageReference::of(other).digest
    }
}

/// Returns a service as one of its serving tasks knows it, if the `wanted` spec returns to the image name of that task.
/// That is the correction of a mistyped tag, which has replaced nothing.
pub(super) fn before_mistake(
    service: &Service,
    wanted: &ServiceSpec,
    tasks: &[Task],
) -> Option<Service> {
    if named_image(service.spec.as_ref()?) == named_image(wanted) {
        return None;
    }

    let has_wanted_name = |task: &&Task| {
        let name = task.service_annotations.as_ref().and_then(|own| own.labels.get(IMAGE_LABEL));
        task.service_id == service.id && name == named_image(wanted)
    };
    let survivor = tasks
        .iter()
        .filter(has_wanted_name)
        .find(|task| is_wanted(task) && TaskCondition::of(task).is_serving())?;

    let spec = ServiceSpec {
        annotations: survivor.service_annotations.clone(),
        task: survivor.spec.clone(),
        ..Default::default()
    };
    Some(Service { spec: Some(spec), ..service.clone() })
}

/// Returns the image of a service, if it has a digest.
pub(super) fn pinned_image(service: &Service) -> Option<PinnedImage> {
    let task = service.spec.as_ref()?.task.as_ref()?;
    let image = image(Some(task)).to_owned();
    let platforms = task.placement.clone().unwrap_or_default().platforms;

    image.contains('@').then_some(PinnedImage { image, platforms })
}

fn created_at(task: &Task) -> Option<i64> {
    Some(task.meta?.created_at?.seconds)
}

/// The image that a service gets.
#[derive(Debug, PartialEq)]
pub(super) enum ImageChoice<'c> {
    /// The name is resolved, or keeps its digest, as that of any other service.
    AsNamed,
    /// As [`Self::AsNamed`], because the local build is older than the deployed digest.
    NewerThanLocal,
    Deployed(&'c PinnedImage),
    Local(&'c LocalImage),
}

/// How a service gets its image.
#[derive(Debug, PartialEq)]
pub(super) struct ImagePlan<'c> {
    /// Whether the registry is asked first. `choice` then applies only if that fails.
    pub(super) asks_registry: bool,
    pub(super) choice: ImageChoice<'c>,
}

/// Decides what a name such as `app:1` means for a service: a build on this machine, the deployed image, or the image in
/// the registry. If the result has `asks_registry`, the caller tries the registry first, and uses `choice` only if that fails.
///
/// `build` is the image of that name on this machine, if it is from no registry and fits the nodes. `deployed` is what the
/// service runs under that name now.
pub(super) fn choose<'c>(
    build: Option<&'c LocalImage>,
    deployed: &'c DeployedImage,
    resolution: ImageResolution,
) -> ImagePlan<'c> {
    // With `Always`, the user wants the image to which the tag points in the registry now.
    let follows_tag = resolution == ImageResolution::Always;
    let as_named = ImagePlan { asks_registry: false, choice: ImageChoice::AsNamed };

    match (build, deployed) {
        // The service runs a build that this machine lacks, for example one from another machine. The service keeps it,
        // unless the registry has the name.
        (None, DeployedImage::Cluster(pinned)) => ImagePlan {
            asks_registry: resolution != ImageResolution::Never,
            choice: ImageChoice::Deployed(pinned),
        },
        // Without a build, here or in the cluster, the name means the image in the registry.
        (None, _) => as_named,
        // The service runs the registry's image and follows its tag. The local build is no fallback here, or an outage
        // of the registry would switch the service to that build.
        (Some(_), DeployedImage::Registry { .. }) if follows_tag => as_named,
        // A local build that is older than the deployed image must not downgrade the service.
        (Some(build), DeployedImage::Registry { since, .. }) if build.named_at < *since => {
            ImagePlan { asks_registry: false, choice: ImageChoice::NewerThanLocal }
        }
        // The service was deployed without a digest, as release 0.3 did. Its tasks are newer than the local build, so they
        // are taken to run it already. Pushing the build would change the spec, and replace them for nothing.
        (Some(build), DeployedImage::Unpinned { running_since: Some(since) })
            if build.named_at < *since =>
        {
            as_named
        }
        // In all other cases the local build is used, unless the tag is followed and the registry has it.
        (Some(build), _) => {
            ImagePlan { asks_registry: follows_tag, choice: ImageChoice::Local(build) }
        }
    }
}
