//! The listing by which a client and a node compare a folder that `swarmctl up` sends into a volume.

use bytes::Bytes;

use crate::swarm::{FolderListing, ListedEntry, listed_entry::Kind};

/// The file beside the data of a volume that names the image which has last brought files.
pub const IMAGE_FILE: &str = "swarm-sent-image";

/// The largest encoded listing.
pub const LISTING_BYTES_MAX: usize = 128 << 20;

/// The largest encoded size of the declarations and `.gitignore` files of a folder.
pub const RULES_BYTES_MAX: usize = 192 << 10;

/// The most files, folders and links in a listing.
pub const ENTRIES_MAX: usize = 500_000;

/// The permission of the owner to execute, and all permissions of other users. Those of the group differ between
/// checkouts.
const LISTED_PERMISSIONS: u32 = 0o107;

impl ListedEntry {
    /// Describes a file by the SHA-256 hash of its content.
    pub fn file(path: &[u8], hash: &[u8], mode: u32) -> Self {
        Self::new(path, Kind::File, hash, mode)
    }

    /// Describes a folder.
    pub fn folder(path: &[u8], mode: u32) -> Self {
        Self::new(path, Kind::Folder, &[], mode)
    }

    /// Describes a symbolic link. Its permissions mean nothing, and differ between systems.
    pub fn link(path: &[u8], target: &[u8]) -> Self {
        Self::new(path, Kind::Link, target, 0)
    }

    fn new(path: &[u8], kind: Kind, content: &[u8], mode: u32) -> Self {
        Self {
            path: Bytes::copy_from_slice(path),
            kind: kind.into(),
            content: Bytes::copy_from_slice(content),
            mode: mode & LISTED_PERMISSIONS,
        }
    }

    /// Whether two entries are equal apart from their permissions, which the entry points of many images change.
    pub fn has_content_of(&self, other: &Self) -> bool {
        self.kind == other.kind && self.content == other.content
    }
}

impl FolderListing {
    /// Sorts entries, so that equal folders have the same encoding, and each folder precedes what is in it.
    pub fn new(mut entries: Vec<ListedEntry>) -> Self {
        entries.sort_by(|one, other| one.path.cmp(&other.path));
        Self { entries }
    }

    /// Returns the entry at a path.
    pub fn get(&self, path: &[u8]) -> Option<&ListedEntry> {
        let position = self.entries.binary_search_by(|entry| entry.path[..].cmp(path)).ok()?;
        self.entries.get(position)
    }

    /// Whether the folder has anything but folders.
    pub fn has_files(&self) -> bool {
        self.entries.iter().any(|entry| entry.kind() != Kind::Folder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn umask_of_a_checkout_does_not_count_but_an_executable_does() {
        let with_mode = |mode| ListedEntry::file(b"a", b"hash", mode);

        assert_eq!(with_mode(0o644), with_mode(0o664));
        assert_ne!(with_mode(0o644), with_mode(0o744));
        assert_ne!(with_mode(0o644), with_mode(0o600));
    }
}
