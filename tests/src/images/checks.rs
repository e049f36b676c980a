//! The invariants of images. A violation is a panic whose text begins with the name of the invariant.
//!
//! An image is acknowledged once its client has been told that the push has succeeded.

use std::time::Duration;

use protocol::swarm::StoredImage;
use tokio::time::{Instant, sleep};

use super::ImageWorld;

/// How often the disks are checked.
const TICK: Duration = Duration::from_millis(100);

impl ImageWorld {
    /// Lets time pass, and checks at every tick that a majority holds each acknowledged image.
    pub(super) async fn watch(&self, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end {
            sleep(TICK).await;
            self.check_majorities();
        }
    }

    pub(super) async fn watch_seconds(&self, seconds: u64) {
        self.watch(Duration::from_secs(seconds)).await;
    }

    /// Checks IMAGE-1: every acknowledged image would survive the loss of any minority of the managers.
    fn check_majorities(&self) {
        for image in self.acknowledged.borrow().iter() {
            let holders = self.holders_on_disk(image);
            assert!(
                holders.len() > self.hosts.len() / 2,
                "IMAGE-1: {} is acknowledged, but would be lost with the managers {holders:?}",
                image.name
            );
        }
    }

    /// Checks IMAGE-2: after the faults, all managers hold every acknowledged image, and the store says so.
    pub(super) fn check_full_replication(&self) {
        let view = self.cluster.newest_view().expect("the managers run");
        let managers = Vec::from_iter(self.hosts.keys().copied());

        for image in self.acknowledged.borrow().iter() {
            let name = &image.name;
            let holders = self.holders_on_disk(image);
            assert!(holders == managers, "IMAGE-2: {name} is only on the managers {holders:?}");

            let Some(stored) = view.state::<StoredImage>(&image.key()) else {
                panic!("IMAGE-2: {name} is acknowledged, but not in the store");
            };
            let recorded = stored.holders;
            assert!(recorded == managers, "IMAGE-2: {name} is recorded only on {recorded:?}");
        }
    }

    /// Returns the managers whose disks have all blobs of an image. The `holders` in the store are
    /// only what the leader believes.
    fn holders_on_disk(&self, image: &StoredImage) -> Vec<u64> {
        let holders = self.hosts.iter().filter(|(_, host)| host.borrow().has_image(image));
        holders.map(|(manager, _)| *manager).collect()
    }
}
