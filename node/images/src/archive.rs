//! Streams an image as an archive for `docker load`. This serves engines that cannot reach the registry on this node's
//! loopback, such as an engine in a virtual machine.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use protocol::swarm::{Blob, StoredImage};
use tonic::Status;

use crate::sources::ImageSources;

/// A tar archive consists of blocks of this size, and ends with two empty ones.
const BLOCK_BYTES: u64 = 512;

/// Streams an image as a tar archive. `name` is the image as the task names it, by which managers authorize the
/// download. The engine stores the image under `tag`. Each blob is fetched only when the stream reaches its file.
pub fn docker_archive(
    sources: &ImageSources,
    name: &str,
    image: &StoredImage,
    tag: &str,
) -> impl Stream<Item = Result<Bytes, Status>> + use<> {
    let manifest = manifest(image, tag);
    let manifest_entry =
        entry("manifest.json", manifest.len() as u64, stream::iter([Ok(manifest.into())]));

    // An image can have the same layer twice, and the archive needs it once.
    let files = BTreeMap::from_iter(image.blobs.iter().map(|blob| (file_name(blob), blob)));
    let mut blob_entries = Vec::new();
    for (file, blob) in files {
        let data = sources.fetch(name, &blob.digest, 0).map_ok(|part| part.data);
        blob_entries.push(entry(&file, blob.bytes, data));
    }

    manifest_entry.chain(stream::iter(blob_entries).flatten()).chain(zeros(2 * BLOCK_BYTES))
}

/// Returns the archive's table of contents. Valid digests and tags need no escaping, so `Debug` writes JSON.
fn manifest(image: &StoredImage, tag: &str) -> String {
    let files = Vec::from_iter(image.blobs.iter().map(file_name));
    let (config, layers) = files.split_first().expect("a stored image has a configuration");

    format!(r#"[{{"Config":{config:?},"RepoTags":[{tag:?}],"Layers":{layers:?}}}]"#)
}

/// Returns the name of a blob in the archive: `sha256-HEX`.
fn file_name(blob: &Blob) -> String {
    blob.digest.replace(':', "-")
}

/// Streams one file of a tar archive: its header, its data, and zeros up to the end of the last block.
fn entry<S: Stream<Item = Result<Bytes, Status>>>(
    name: &str,
    bytes: u64,
    data: S,
) -> impl Stream<Item = S::Item> + use<S> {
    let padding = zeros(bytes.next_multiple_of(BLOCK_BYTES) - bytes);
    stream::iter([header(name, bytes)]).chain(data).chain(padding)
}

fn header(name: &str, bytes: u64) -> Result<Bytes, Status> {
    let mut header = tar::Header::new_gnu();
    header.set_path(name)?;
    header.set_size(bytes);
    header.set_mode(0o600);
    header.set_cksum();

    Ok(Bytes::copy_from_slice(header.as_bytes()))
}

fn zeros(count: u64) -> impl Stream<Item = Result<Bytes, Status>> {
    stream::iter([Ok(vec![0; count as usize].into())])
}
