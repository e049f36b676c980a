//! The clients that push and remove images. Each calls the leader once, and does not wait for the answer.

use actors::images::{ImageReplication, logic::sweep::SweepScope, retention};
use protocol::swarm::{Blob, StoredImage};

use super::ImageWorld;
use crate::worker::spawn;

/// Returns the image `app{number}` with two blobs: a configuration that no other image has, and a
/// layer that all images with the same `layer` share.
fn image(number: u32, layer: u32) -> StoredImage {
    // The digests are the numbers, padded to 64 hex digits. The leading `c` keeps the digest of a
    // configuration from equalling the digest of a layer.
    let configuration = Blob { digest: format!("sha256:c{number:063x}"), bytes: 1 };
    let layer = Blob { digest: format!("sha256:{layer:064x}"), bytes: 1 };

    StoredImage {
        name: format!("app{number}"),
        tags: vec!["latest".to_owned()],
        digest: configuration.digest.clone(),
        blobs: vec![configuration, layer],
        ..Default::default()
    }
}

impl ImageWorld {
    /// Puts the blobs of a new image with this layer on the leader's disk, and commits the push in
    /// the background. If the commit succeeds, the checks expect the image to survive from then on.
    pub(super) fn push(&mut self, layer: u32) {
        let Some(leader) = self.leader() else { return };
        let replication = self.replication_of(leader);
        self.pushes_begun += 1;
        let image = image(self.pushes_begun, layer);

        let uploaded = image.blobs.iter().map(|blob| (blob.digest.clone(), replication.now()));
        self.hosts[&leader].send_modify(|host| host.blobs.extend(uploaded));

        let acknowledged = self.acknowledged.clone();
        self.spawn_call(leader, async move {
            if let Ok(stored) = replication.commit_push(image).await {
                acknowledged.borrow_mut().push(stored);
            }
        });
    }

    /// Begins to remove the newest image. The checks stop expecting the image at once, because even
    /// a call that fails may have removed the image.
    pub(super) fn remove_newest(&mut self) {
        let Some(leader) = self.leader() else { return };
        let Some(image) = self.acknowledged.borrow_mut().pop() else { return };

        self.spawn_call(leader, remove(self.replication_of(leader), image));
    }

    /// Runs a call in the background, until it ends or its manager crashes.
    fn spawn_call(&mut self, manager: u64, call: impl Future<Output = ()> + 'static) {
        let daemon = self.daemons.get_mut(&manager).expect("the manager runs");
        daemon.calls.push(spawn(call).abort_handle());
    }
}

/// Removes an image and frees its space on the leader, as `swarmctl image rm` does.
async fn remove(leader: ImageReplication, image: StoredImage) {
    let name = image.pinned();
    let is_admin = true;
    let removal = leader.store.transact(move |tx| {
        let changes = retention::remove(tx, &name, is_admin)?;
        changes.iter().try_for_each(|change| change.apply(tx))
    });

    if removal.await.is_ok() {
        leader.sweep(&[image], SweepScope::Removed).await;
    }
}
