//! Tests of which images are removed, and in which order.

use node_os::disk_space::SpaceLevel;
use protocol::wire::task_spec::Runtime;
use serde_json::json;
use tokio::time::sleep;

use super::{collector::collect, *};
use crate::{
    plan::TASK_LABEL,
    tests::fake_engine::{FakeEngine, run},
};

/// Pulls an image. The fake engine uses its name as its ID.
async fn pull(pulled: &PulledImages, fake: &FakeEngine, image: &str) {
    let request = async {
        fake.add_image(image);
        Ok(())
    };
    pulled.record_pull(&Engine::new(fake.address()), image, request).await.unwrap();
}

/// Pulls an image for a task, whose ID is the name of the image.
async fn deploy(pulled: &PulledImages, fake: &FakeEngine, image: &str) {
    let container = wire::ContainerSpec { image: image.to_owned(), ..Default::default() };
    let runtime = Some(Runtime::Container(container));
    pulled.add_user(&wire::Task {
        id: image.to_owned(),
        service_id: image.split(':').next().unwrap().to_owned(),
        spec: Some(wire::TaskSpec { runtime, ..Default::default() }),
        ..Default::default()
    });
    pull(pulled, fake, image).await;
}

/// Pulls an image with the ID `id` and the tag `web:1`.
async fn pull_tagged(pulled: &PulledImages, fake: &FakeEngine) {
    let inspection = json!({ "Id": "id", "RepoTags": ["web:1"] });
    fake.set_answer("GET /images/web:1/json", inspection.clone());
    fake.set_answer("GET /images/id/json", inspection);

    pull(pulled, fake, "web:1").await;
    fake.add_image("id");
}

fn removed(fake: &FakeEngine) -> Vec<String> {
    let calls = fake.calls();
    let targets = calls.iter().filter_map(|call| call.strip_prefix("DELETE /images/"));
    targets.map(|target| target.trim_end_matches("?noprune=true").to_owned()).collect()
}

/// Collects on a disk that is low on space until `count` images are removed, and returns the removed ones.
async fn free(pulled: &PulledImages, fake: &FakeEngine, count: usize) -> Vec<String> {
    let level = || if removed(fake).len() < count { SpaceLevel::Low } else { SpaceLevel::Ample };
    collect_at(pulled, fake, level).await
}

/// Collects on a disk of the given level, and returns the removed images.
async fn collect_at(
    pulled: &PulledImages,
    fake: &FakeEngine,
    level: impl Fn() -> SpaceLevel,
) -> Vec<String> {
    sleep(REMOVAL_DELAY).await;
    let no_takeovers = crate::takeovers::Takeovers::load(Default::default());
    collect(pulled, &no_takeovers, &Engine::new(fake.address()), async || level()).await.unwrap();
    removed(fake)
}

#[test]
fn oldest_images_go_first_and_those_of_rollbacks_last() {
    run(async |fake: FakeEngine| {
        let pulled = PulledImages::default();
        for image in ["db:1", "db:2", "web:1", "web:2", "web:3", "web:4"] {
            deploy(&pulled, &fake, image).await;
        }
        for task in ["db:1", "web:1", "web:2", "web:3"] {
            pulled.end_user(task);
        }

        assert_eq!(free(&pulled, &fake, 1).await, ["web:1"]);
        assert_eq!(free(&pulled, &fake, 6).await, ["web:1", "web:2", "db:1", "web:3"]);
    });
}

#[test]
fn images_that_the_user_had_or_tagged_stay() {
    run(async |fake: FakeEngine| {
        let pulled = PulledImages::default();
        fake.add_image("had:1");
        for image in ["had:1", "tagged:1", "built:1", "ours:1"] {
            pull(&pulled, &fake, image).await;
        }
        fake.set_answer("GET /images/tagged:1/json", json!({ "RepoTags": ["mine:1"] }));
        let built = json!({ "Metadata": { "LastTagTime": "2026-01-02T03:04:05Z" } });
        fake.set_answer("GET /images/built:1/json", built);

        assert_eq!(free(&pulled, &fake, 4).await, ["ours:1"]);
    });
}

#[test]
fn only_containers_of_ended_tasks_go_with_their_image() {
    run(async |fake: FakeEngine| {
        let pulled = PulledImages::default();
        for image in ["web:1", "web:2"] {
            deploy(&pulled, &fake, image).await;
            pulled.end_user(image);
        }
        fake.add_container("mine", json!({ "Image": "web:1" }));
        fake.add_container("task", json!({ "Image": "web:2", "Labels": { TASK_LABEL: "web:2" } }));

        assert_eq!(free(&pulled, &fake, 2).await, ["web:2"]);
        assert_eq!(Vec::from_iter(fake.containers().into_keys()), ["mine"]);
    });
}

#[test]
fn logs_and_rollbacks_stay_until_the_disk_is_low() {
    run(async |fake: FakeEngine| {
        let pulled = PulledImages::default();
        for image in ["web:1", "web:2", "web:3", "web:4"] {
            deploy(&pulled, &fake, image).await;
            pulled.end_user(image);
        }
        fake.add_container("task", json!({ "Image": "web:1", "Labels": { TASK_LABEL: "web:1" } }));

        assert_eq!(collect_at(&pulled, &fake, || SpaceLevel::Short).await, ["web:2"]);
        assert_eq!(fake.containers().len(), 1);

        let all = ["web:2", "web:1", "web:3", "web:4"];
        assert_eq!(collect_at(&pulled, &fake, || SpaceLevel::Low).await, all);
    });
}

#[test]
fn base_of_another_image_keeps_its_name_and_containers() {
    run(async |fake: FakeEngine| {
        let pulled = PulledImages::default();
        deploy(&pulled, &fake, "web:1").await;
        pulled.end_user("web:1");
        fake.add_container("task", json!({ "Image": "web:1", "Labels": { TASK_LABEL: "web:1" } }));

        let images = json!([{ "Id": "web:1" }, { "Id": "built", "ParentId": "web:1" }]);
        fake.set_answer("GET /images/json", images);

        assert_eq!(free(&pulled, &fake, 1).await, [""; 0]);
        assert_eq!(fake.containers().len(), 1);
    });
}

#[test]
fn record_survives_a_restart() {
    run(async |fake: FakeEngine| {
        let folder = tempfile::tempdir().unwrap();
        pull(&PulledImages::open(folder.path().into()), &fake, "web:1").await;

        assert_eq!(free(&PulledImages::open(folder.path().into()), &fake, 1).await, ["web:1"]);
    });
}

#[test]
fn pull_without_space_frees_a_disk_that_looks_fine() {
    run(async |fake: FakeEngine| {
        let pulled = PulledImages::default();
        pull(&pulled, &fake, "web:1").await;

        pulled.note_failed_pull(&ExecutorError::Temporary("no space left on device".into()));

        assert_eq!(free(&pulled, &fake, 0).await, ["web:1"]);
    });
}

#[test]
fn tag_that_a_pull_moves_keeps_its_owner() {
    let old = json!({ "Id": "old", "RepoTags": ["web:latest"] });
    let new = json!({ "Id": "new", "RepoTags": ["web:latest"], "RepoDigests": ["web@sha256:1"] });
    for is_of_user in [true, false] {
        let mut record = PullRecord::default();
        if !is_of_user {
            record.add_pull("web", &ImageNames::new(), &old);
        }

        record.add_pull("library/web", &[("old".to_owned(), names_of(&old))].into(), &new);

        let newest = record.removal_order(&[].into()).pop().unwrap();
        assert_eq!(newest.image.is_claimed_by_user(&new), is_of_user);
    }
}

#[test]
fn image_goes_although_a_full_disk_fails_the_removal_of_its_tag() {
    run(async |fake: FakeEngine| {
        let pulled = PulledImages::default();
        pull_tagged(&pulled, &fake).await;

        fake.fail_next("DELETE /images/web:1", 500, NO_SPACE);

        assert_eq!(free(&pulled, &fake, 1).await, ["web:1", "id"]);
    });
}

#[test]
fn tag_that_the_user_moves_during_a_removal_stays() {
    run(async |fake: FakeEngine| {
        let pulled = PulledImages::default();
        pull_tagged(&pulled, &fake).await;

        fake.set_answer("GET /images/web:1/json", json!({ "Id": "built" }));

        assert_eq!(free(&pulled, &fake, 1).await, ["id"]);
    });
}
