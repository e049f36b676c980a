//! Tests of the decisions about images. `tests/src/images/` runs the keeper under faults.

mod collection;
mod replication;
mod rights;

use actors_state::store::{Transaction, View};
use prost_types::Timestamp;
use protocol::{
    cluster_image::digest,
    swarm::{Blob, StoredImage},
    wire::{self, task_spec::Runtime},
};

use super::catalog::commit;

/// A deployer's push of `a:latest`, which member 1 holds. Higher versions are newer, and share no blob.
fn image(version: u8) -> StoredImage {
    let digest = digest(&[version; 32]);
    StoredImage {
        name: "a".into(),
        tags: vec!["latest".into()],
        // A valid image needs two blobs: its configuration and a layer.
        blobs: vec![Blob { digest: digest.clone(), bytes: 1 }; 2],
        pushed_at: Some(Timestamp { seconds: version.into(), nanos: 0 }),
        holders: vec![1],
        digest,
        ..Default::default()
    }
}

fn admin_image(version: u8) -> StoredImage {
    StoredImage { is_from_admin: true, ..image(version) }
}

/// A store after a deployer has pushed this many versions, beginning with 0.
fn with_images(count: u8) -> Transaction {
    let mut tx = Transaction::begin(&View::default());
    for version in 0..count {
        commit(&mut tx, image(version)).unwrap();
    }
    tx
}

/// The spec of a service that runs this version of the image.
fn spec(version: u8) -> wire::ServiceSpec {
    let container = wire::ContainerSpec { image: image(version).pinned(), ..Default::default() };
    let task =
        wire::TaskSpec { runtime: Some(Runtime::Container(container)), ..Default::default() };
    wire::ServiceSpec { task: Some(task), ..Default::default() }
}
