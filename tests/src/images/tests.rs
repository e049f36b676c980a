//! Named situations of the image keeper.
//!
//! The keeper of each manager fetches missing blobs and deletes unused blobs. It does so after a
//! change in the store, and in a regular pass every 60 seconds. An image is acknowledged once its
//! push has succeeded.

use std::time::Duration;

use tokio::time::sleep;

use super::{ImageWorld, disks::DiskCondition};
use crate::run::simulate;

const SEED: u64 = 1;
const LAYER: u32 = 0;

/// Three managers that all hold one image with `LAYER`.
async fn world_with_image() -> ImageWorld {
    let mut world = ImageWorld::new(SEED).await;
    world.push(LAYER);
    world.watch_seconds(5).await;

    assert_eq!(world.acknowledged.borrow().len(), 1);
    world.check_full_replication();
    world
}

fn followers(world: &ImageWorld) -> Vec<u64> {
    let leader = world.leader().unwrap();
    world.hosts.keys().copied().filter(|manager| *manager != leader).collect()
}

#[test]
fn push_fails_while_a_majority_has_full_disks() {
    simulate(async || {
        let mut world = ImageWorld::new(SEED).await;
        for follower in followers(&world) {
            world.set_disk(follower, DiskCondition::Full);
        }

        world.push(LAYER);
        // This outlasts the 45 seconds for which a push waits for copies.
        world.watch_seconds(60).await;

        assert!(world.acknowledged.borrow().is_empty());
    });
}

#[test]
fn manager_that_has_missed_a_push_fetches_the_image_when_it_returns() {
    simulate(async || {
        let mut world = ImageWorld::new(SEED).await;
        world.crash(followers(&world)[0]);
        world.push(LAYER);
        world.watch_seconds(5).await;
        assert_eq!(world.acknowledged.borrow().len(), 1);

        world.heal().await;
        world.watch_seconds(15).await;

        world.check_full_replication();
    });
}

#[test]
fn blobs_that_vanish_without_an_event_are_replaced() {
    simulate(async || {
        let world = world_with_image().await;

        // This changes only the disk, so no event of the store wakes the keeper.
        world.lose_blobs(followers(&world)[0]);
        // Only the next regular pass can notice the loss.
        sleep(Duration::from_secs(90)).await;

        world.check_full_replication();
    });
}

#[test]
fn removal_frees_all_disks_without_waiting_for_a_regular_pass() {
    simulate(async || {
        let mut world = world_with_image().await;

        world.remove_newest();
        world.watch_seconds(2).await;

        assert!(world.hosts.values().all(|host| host.borrow().blobs.is_empty()));
    });
}

/// Each seed checks the invariants itself. They hold trivially without images, so the seeds must also
/// end with one image each on average.
#[test]
fn invariants_hold_for_the_fixed_seeds() {
    let surviving_images: usize = (1..=12).map(super::run).sum();

    assert!(surviving_images >= 12, "too few pushes have succeeded: {surviving_images}");
}
