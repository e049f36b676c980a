//! Decides from the record of a volume whether a starting task changes its files.
//!
//! Services that share a folder can name different images, for example after `up --no-deps`. So a task changes the
//! files only if its wish is newer than they are, and not when it merely starts with an older image.

use std::collections::BTreeSet;

use bytes::Bytes;
use protocol::swarm::{FolderListing, ListedEntry, SentFolderRecord, listed_entry::Kind};

/// How long the permission to overwrite counts. A deployment that was given up must not overwrite files days later.
const OVERWRITE_SECONDS: u64 = 3600;

/// The most services that a record lists.
const USERS_MAX: usize = 1000;

/// How many images a record remembers that differ from its volume.
const OTHER_IMAGES_MAX: usize = 8;

/// The content that a starting task asks for.
#[derive(Clone)]
pub(crate) struct TaskWish {
    pub(crate) service: String,
    pub(crate) image: String,
    /// The value of the label with which a rollback restores folders; 0 without it.
    pub(crate) restoration: u64,
}

/// What a wish needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    Nothing,
    /// A change, unless there is a conflict.
    Change,
    /// A change despite all conflicts.
    Overwrite,
}

/// What a volume has at a path.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum FoundEntry {
    Absent,
    Listed(ListedEntry),
    /// A socket, a pipe or a device.
    Special,
}

impl FoundEntry {
    /// Whether this is what a version has at the path.
    pub(super) fn matches(&self, listed: Option<&ListedEntry>) -> bool {
        match (self, listed) {
            (Self::Listed(found), Some(listed)) => found.has_content_of(listed),
            // The loss of a folder shows in its files, and an empty one is created again.
            (Self::Absent, Some(listed)) => listed.kind() == Kind::Folder,
            (Self::Absent, None) => true,
            (Self::Listed(_), None) | (Self::Special, _) => false,
        }
    }

    /// Whether any of these versions has this at a path.
    pub(super) fn is_from<'v>(
        &self,
        versions: impl IntoIterator<Item = &'v FolderListing>,
        path: &[u8],
    ) -> bool {
        let listed = Vec::from_iter(versions.into_iter().map(|version| version.get(path)));

        // While a file becomes a link, for example, nothing is at its path.
        let kinds = BTreeSet::from_iter(listed.iter().flatten().map(|entry| entry.kind));
        let is_between_kinds = *self == Self::Absent && kinds.len() > 1;
        is_between_kinds || listed.into_iter().any(|entry| self.matches(entry))
    }

    pub(super) fn is_folder(&self) -> bool {
        matches!(self, Self::Listed(entry) if entry.kind() == Kind::Folder)
    }
}

/// Returns what the wish of a starting task needs.
pub(super) fn need(record: &SentFolderRecord, wish: &TaskWish, unix_seconds: u64) -> Need {
    let announcement =
        record.announcement.as_ref().filter(|announced| announced.image == wish.image);
    let may_overwrite = announcement.is_some_and(|announced| {
        announced.overwrites && unix_seconds.abs_diff(announced.unix_seconds) < OVERWRITE_SECONDS
    });
    if may_overwrite {
        return Need::Overwrite;
    }
    if record.versions.is_empty() || record.image == wish.image {
        return Need::Nothing;
    }

    let leaves_present_image = record.users.contains(&wish.service);
    let is_restoration = wish.restoration > record.restoration;
    let was_interrupted = record.image.is_empty();

    let is_due =
        announcement.is_some() || leaves_present_image || is_restoration || was_interrupted;
    if is_due { Need::Change } else { Need::Nothing }
}

/// Records a wish that was dealt with. That ends the announcement of its image, and a restoration ends any.
pub(super) fn note_wish(record: &mut SentFolderRecord, wish: &TaskWish) {
    let is_restoration = wish.restoration > record.restoration;
    record.announcement.take_if(|announced| announced.image == wish.image || is_restoration);
    record.restoration = record.restoration.max(wish.restoration);

    let is_listed = record.users.contains(&wish.service);
    if record.image != wish.image {
        record.users.retain(|user| *user != wish.service);
    } else if !is_listed && record.users.len() < USERS_MAX {
        record.users.push(wish.service.clone());
    }
}

/// Records that the volume has the content of an image.
pub(super) fn note_image(record: &mut SentFolderRecord, image: &str) {
    image.clone_into(&mut record.image);
    record.users.clear();
}

/// Whether the content of a volume is unknown, and was not compared with an image yet.
pub(super) fn may_recognize(record: &SentFolderRecord, image: &str) -> bool {
    record.versions.is_empty() && !record.other_images.iter().any(|other| other == image)
}

/// Records that a volume does not have the content of an image.
pub(super) fn note_other_image(record: &mut SentFolderRecord, image: &str) {
    record.other_images.insert(0, image.to_owned());
    record.other_images.truncate(OTHER_IMAGES_MAX);
}

/// Returns paths for people.
pub(super) fn readable(paths: &[Bytes]) -> Vec<String> {
    paths.iter().map(|path| String::from_utf8_lossy(path).into_owned()).collect()
}

/// Returns the remark for the status of a task whose volume has these conflicts, if any.
pub(super) fn describe_conflicts(volume: &str, conflicts: &[Bytes]) -> Option<String> {
    let paths = readable(conflicts).join(", ");
    (!conflicts.is_empty())
        .then(|| format!("volume {volume} keeps its files, because tasks have written to {paths}"))
}
