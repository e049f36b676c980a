//! The blobs of simulated managers, and the calls between them.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use actors::{
    environment::Clock,
    images::{
        ImageReplication,
        logic::sweep::Sweep,
        traits::{BlobError, BlobFuture, ImagePeers, LocalBlobs},
    },
};
use futures_util::future::BoxFuture;
use protocol::swarm::{Blob, HoldBlobsRequest, StoredImage};
use tokio::{sync::watch, time::sleep};

use crate::clock::WallClock;

/// How long a request or an answer travels, and how long a sweep waits for its thread.
const LATENCY: Duration = Duration::from_millis(20);

/// How long the copy of a blob takes: long enough for faults to meet it.
const COPY_TIME: Duration = Duration::from_millis(700);

/// How long the copy of a blob takes on a slow disk. The two blobs of an image then take longer
/// than the 45 seconds for which a push waits.
const SLOW_COPY_TIME: Duration = Duration::from_secs(25);

/// The gRPC code of all simulated failures.
const UNAVAILABLE: i32 = 14;

/// How a disk takes new blobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum DiskCondition {
    #[default]
    Good,
    Slow,
    Full,
}

/// The part of one machine that concerns images.
#[derive(Default)]
pub(super) struct ImageHost {
    /// The last use of each blob, by its digest. Blobs survive crashes.
    pub(super) blobs: BTreeMap<String, SystemTime>,
    pub(super) disk: DiskCondition,
    pub(super) is_cut_off: bool,
    /// `None` while the daemon does not run.
    pub(super) daemon: Option<ImageReplication>,
}

impl ImageHost {
    pub(super) fn has_image(&self, image: &StoredImage) -> bool {
        image.blobs.iter().all(|blob| self.blobs.contains_key(&blob.digest))
    }

    fn is_reachable(&self) -> bool {
        self.daemon.is_some() && !self.is_cut_off
    }
}

/// A host that clones share. It is a channel and no `RefCell`, because the traits of replication must be `Sync`.
pub(super) type SharedHost = watch::Sender<ImageHost>;

/// Gives the production code of one manager access to the simulated hosts.
pub(super) struct HostAccess {
    pub(super) own: SharedHost,
    /// All hosts, by raft ID.
    pub(super) hosts: BTreeMap<u64, SharedHost>,
    pub(super) clock: WallClock,
}

fn failure(message: &str) -> BlobError {
    BlobError { code: UNAVAILABLE, message: message.to_owned() }
}

impl HostAccess {
    fn can_reach(&self, other: &SharedHost) -> bool {
        self.own.borrow().is_reachable() && other.borrow().is_reachable()
    }

    /// Returns the daemon of another manager. Fails if either manager is down or cut off.
    fn connect(&self, raft_id: u64) -> Result<ImageReplication, BlobError> {
        let other = &self.hosts[&raft_id];
        if !self.can_reach(other) {
            return Err(failure("it does not answer"));
        }
        Ok(other.borrow().daemon.clone().expect("a reachable host runs"))
    }

    /// Whether this manager can reach any manager that has the blob.
    fn has_source_of(&self, digest: &str) -> bool {
        let mut reachable = self.hosts.values().filter(|host| self.can_reach(host));
        reachable.any(|host| host.borrow().blobs.contains_key(digest))
    }
}

impl LocalBlobs for HostAccess {
    /// Whether this manager's own disk has no blobs. The other hosts do not count.
    fn is_empty(&self) -> bool {
        self.own.borrow().blobs.is_empty()
    }

    /// Returns those of `blobs` that this manager's disk lacks. It answers at once and never fails, because
    /// simulated disk faults affect only new copies.
    fn missing(&self, mut blobs: Vec<Blob>) -> BlobFuture<'_, Vec<Blob>> {
        blobs.retain(|blob| !self.own.borrow().blobs.contains_key(&blob.digest));
        Box::pin(async { Ok(blobs) })
    }

    /// Marks the blobs on this disk as used at `now`, which protects them from deletion while their
    /// push is in progress. Returns the blobs that the disk lacks.
    fn lease(&self, blobs: Vec<Blob>, now: SystemTime) -> BlobFuture<'_, Vec<Blob>> {
        self.own.send_modify(|host| {
            for blob in &blobs {
                if let Some(last_used) = host.blobs.get_mut(&blob.digest) {
                    *last_used = now;
                }
            }
        });

        self.missing(blobs)
    }

    /// Simulates copying a blob from another manager. The source is looked for after the copy time,
    /// so that a fault during the copy lets the copy fail.
    fn fetch(&self, blob: Blob) -> BlobFuture<'_, ()> {
        let disk = self.own.borrow().disk;

        Box::pin(async move {
            match disk {
                DiskCondition::Good => sleep(COPY_TIME).await,
                DiskCondition::Slow => sleep(SLOW_COPY_TIME).await,
                DiskCondition::Full => return Err(failure("no space left on device")),
            }
            if !self.has_source_of(&blob.digest) {
                return Err(failure("no reachable manager has the blob"));
            }

            let now = self.clock.now().try_into().expect("simulated times are valid");
            self.own.send_modify(|host| {
                host.blobs.insert(blob.digest, now);
            });
            Ok(())
        })
    }

    /// Deletes the blobs that the sweep does not keep. The delay lets a push come in between the
    /// planning of the sweep and the deletion, as on a real manager.
    fn sweep(&self, sweep: Sweep) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            sleep(LATENCY).await;
            self.own.send_modify(|host| {
                host.blobs.retain(|digest, last_used| sweep.keeps(digest, *last_used));
            });
        })
    }
}

impl ImagePeers for HostAccess {
    /// Asks another manager to keep copies of blobs, over a network that delays the request and the
    /// answer.
    fn hold(&self, raft_id: u64, request: HoldBlobsRequest) -> BlobFuture<'_, Vec<Blob>> {
        Box::pin(async move {
            sleep(LATENCY).await;
            let answer = self.connect(raft_id)?.hold(request).await;

            // The answer is lost if either manager has crashed or been cut off meanwhile.
            sleep(LATENCY).await;
            self.connect(raft_id)?;
            answer
        })
    }
}
