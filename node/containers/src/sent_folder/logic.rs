//! Decides from the record of a volume whether a starting task changes its files.
//!
//! Services that share a folder can name different images, for example after `up --no-deps`. So a task changes the
//! files only if its wish is newer than they are, and not when it merely starts with an older image.

use bytes::Bytes;
use protocol::{injected_bug, project_path::describe_contested, swarm::SentFolderRecord};

/// How long the permission to overwrite counts. A deployment that was given up must not overwrite files days later.
const OVERWRITE_SECONDS: u64 = 3600;

/// The most services that a record lists.
const USERS_MAX: usize = 1000;

/// How many images a record remembers that differ from its volume.
const OTHER_IMAGES_MAX: usize = 8;

/// The content that a starting task asks for.
#[derive(Clone)]
pub(crate) struct TaskWish {
    /// `None` for a one-off run. It has no earlier version to leave, so it brings only an announced image.
    pub(crate) service: Option<String>,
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
    // The same image is announced again if a declaration has released changes that were withheld.
    let has_image = record.image == wish.image && announcement.is_none();
    let is_skipped = injected_bug!(RunKeepsOldFiles) && wish.service.is_none();
    if record.versions.is_empty() || has_image || is_skipped {
        return Need::Nothing;
    }

    let leaves_present_image =
        wish.service.as_ref().is_some_and(|service| record.users.contains(service));
    let is_restoration = wish.restoration > record.restoration;
    let was_interrupted = record.image.is_empty();

    let is_due =
        announcement.is_some() || leaves_present_image || is_restoration || was_interrupted;
    if is_due { Need::Change } else { Need::Nothing }
}

/// Whether a deployment has announced an image, and a task will merge it into the volume.
pub(super) fn awaits(record: &SentFolderRecord, image: &str) -> bool {
    let announcement = record.announcement.as_ref().filter(|announced| announced.image == image);

    announcement.is_some_and(|announced| announced.overwrites || !record.versions.is_empty())
}

/// Records a wish that was dealt with. That ends the announcement of its image, and a restoration ends any.
pub(super) fn note_wish(record: &mut SentFolderRecord, wish: &TaskWish) {
    let is_restoration = wish.restoration > record.restoration;
    record.announcement.take_if(|announced| announced.image == wish.image || is_restoration);
    record.restoration = record.restoration.max(wish.restoration);

    let Some(service) = &wish.service else { return };
    let is_listed = record.users.contains(service);
    if record.image != wish.image {
        record.users.retain(|user| user != service);
    } else if !is_listed && record.users.len() < USERS_MAX {
        record.users.push(service.clone());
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
    (!conflicts.is_empty()).then(|| describe_contested(volume, &paths))
}
