//! Receives the listing of a client's folder. Any deployer can send one, so its paths are checked.

use std::io;

use bytes::Bytes;
use prost::Message;
use protocol::{
    local_volume::ArchiveChecksum,
    sent_folder::{ENTRIES_MAX, LISTING_BYTES_MAX},
    swarm::{ArchivePart, FolderListing, ListedEntry},
};
use tokio::sync::mpsc;

const PATH_BYTES_MAX: usize = 4096;

/// Returns the encoded listing.
pub(super) async fn receive(mut parts: mpsc::Receiver<ArchivePart>) -> io::Result<Bytes> {
    let mut checksum = ArchiveChecksum::default();
    let mut encoded = Vec::new();

    while encoded.len() <= LISTING_BYTES_MAX
        && let Some(part) = parts.recv().await
    {
        encoded.extend_from_slice(&part.data);

        let is_last = checksum.verify(&part).map_err(io::Error::other)?;
        if is_last {
            return Ok(encoded.into());
        }
    }
    Err(io::Error::other("the listing of the folder is incomplete"))
}

/// Decodes one entry at a time, because tiny ones would take far more memory than their encoding.
pub(super) fn decode(mut encoded: Bytes) -> io::Result<FolderListing> {
    let mut entries = Vec::new();

    while !encoded.is_empty() {
        prost::encoding::decode_key(&mut encoded)?;
        let entry = ListedEntry::decode_length_delimited(&mut encoded)?;

        let mut names = entry.path.split(|byte| *byte == b'/');
        let is_too_large = entries.len() == ENTRIES_MAX || entry.path.len() > PATH_BYTES_MAX;
        if is_too_large || names.any(|name| matches!(name, b"" | b"." | b"..")) {
            return Err(io::Error::other(
                "the listing is too large, or has a path outside its folder",
            ));
        }
        entries.push(entry);
    }
    Ok(FolderListing::new(entries))
}
