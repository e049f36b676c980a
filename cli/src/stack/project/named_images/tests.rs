//! Tests of where a local image comes from, and of the image that a service gets.

use serde_json::json;
use swarm_client::image::PinnedImage;

use super::logic::{
    DeployedImage, ImageChoice, ImagePlan, LocalImage, Origin, choose, is_from_registry,
};
use crate::stack::images::ImageResolution::{Always, Changed, Never};

/// Returns an image that was built at second 100.
fn build() -> LocalImage {
    LocalImage::read("app", &json!({ "Created": "1970-01-01T00:01:40Z" }))
}

fn only(choice: ImageChoice<'_>) -> ImagePlan<'_> {
    ImagePlan { asks_registry: false, choice }
}

fn registry_or(choice: ImageChoice<'_>) -> ImagePlan<'_> {
    ImagePlan { asks_registry: true, choice }
}

fn of_registry() -> DeployedImage {
    DeployedImage::Registry { pinned: "app:latest@sha256:1".into(), since: 50 }
}

#[test]
fn image_is_from_a_registry_only_with_a_digest_of_its_own_name() {
    let origin = |digests| LocalImage::read("app:1", &json!({ "RepoDigests": digests })).origin;

    assert_eq!(origin(json!([])), Origin::Built);
    assert_eq!(origin(json!(["busybox@sha256:1"])), Origin::Built);
    assert_eq!(origin(json!(["localhost/app@sha256:1"])), Origin::Built);
    assert_eq!(origin(json!(["docker.io/library/app@sha256:1"])), Origin::Registry);
}

#[test]
fn containerd_store_does_not_tell_the_origin() {
    let inspection = json!({ "RepoDigests": ["app@sha256:1"], "Descriptor": {} });

    let origin = LocalImage::read("app", &inspection).origin;

    assert_eq!(origin, Origin::Unknown { pinned: "app@sha256:1".into() });
}

#[test]
fn later_tag_of_an_old_image_counts() {
    let metadata = json!({ "LastTagTime": "1970-01-01T01:05:00+01:00" });
    let inspection = json!({ "Created": "1970-01-01T00:01:40Z", "Metadata": metadata });

    assert_eq!(LocalImage::read("app", &inspection).named_at, 300);
}

#[test]
fn local_build_is_pushed_without_asking_the_registry() {
    let build = build();
    for deployed in [DeployedImage::Nothing, of_registry()] {
        assert_eq!(choose(Some(&build), &deployed, Changed), only(ImageChoice::Local(&build)));
    }
}

#[test]
fn older_local_image_does_not_replace_the_digest_of_a_registry() {
    let deployed = DeployedImage::Registry { pinned: "app:latest@sha256:1".into(), since: 101 };

    assert_eq!(choose(Some(&build()), &deployed, Changed), only(ImageChoice::NewerThanLocal));
}

#[test]
fn pull_prefers_the_registry_and_never_gives_up_its_digest() {
    let build = build();

    let new = DeployedImage::Nothing;
    assert_eq!(choose(Some(&build), &new, Always), registry_or(ImageChoice::Local(&build)));
    assert_eq!(choose(Some(&build), &of_registry(), Always), only(ImageChoice::AsNamed));
}

#[test]
fn machine_without_the_build_keeps_the_deployed_one() {
    let pinned = PinnedImage { image: "swarm.invalid/app@sha256:1".into(), platforms: Vec::new() };
    let deployed = DeployedImage::Cluster(pinned.clone());

    assert_eq!(choose(None, &deployed, Changed), registry_or(ImageChoice::Deployed(&pinned)));
    assert_eq!(choose(None, &deployed, Never), only(ImageChoice::Deployed(&pinned)));
}

#[test]
fn unpinned_tasks_stay_only_if_all_run_since_the_build() {
    let build = build();
    let is_pushed = |running_since| {
        let deployed = DeployedImage::Unpinned { running_since };
        choose(Some(&build), &deployed, Changed) == only(ImageChoice::Local(&build))
    };

    assert_eq!([Some(101), Some(99), None].map(is_pushed), [false, true, true]);
}

#[test]
fn export_tells_a_pulled_image_from_another_name_for_it() {
    let annotations = json!({
        "containerd.io/distribution.source.docker.io": "library/redis",
        "containerd.io/distribution.source.example.com": "other,team/app",
    });
    let index = json!({ "manifests": [{ "annotations": annotations }] });

    assert!(is_from_registry("redis:7", &index));
    assert!(is_from_registry("example.com:5000/team/app:1", &index));
    assert!(!is_from_registry("my-redis", &index));
    assert!(!is_from_registry("redis:7", &json!({ "manifests": [{}] })));
}
