//! The new files of a change, written beside the volume while the old container still runs.
//!
//! The change itself then only renames them. All of them reach the disk in one flush before that: after a power loss, an
//! incomplete file in the volume would look like one that a task has written.
//!
//! The old files end up here, and are deleted after the change. Freeing their space takes longer than all renames.

use std::{
    cell::Cell,
    collections::BTreeMap,
    fs::{self, DirBuilder, File, Permissions},
    io::{self, ErrorKind},
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::{Path, PathBuf},
};

use bytes::Bytes;
use node_os::atomic_file::{MODE_PRIVATE, sync_folder, write_durable};
use prost::Message;
use protocol::swarm::{FolderListing, listed_entry::Kind};
use rustix::fs::{statvfs, syncfs};

use super::{
    layer::{Layer, LayerEntry},
    volume_files::{PERMISSIONS, VolumeFiles},
};

const FOLDER: &str = "swarm-staged";
/// The name of the folder after the change, until it is deleted.
const USED_FOLDER: &str = "swarm-staged-used";
const LAYER_FILE: &str = "layer";
const LISTING_FILE: &str = "listing";

/// It names the image, and exists only while all other files are complete.
const IMAGE_FILE: &str = "image";

/// The staged files of one image. Only the holder of the volume's record uses them.
pub(super) struct Staging {
    folder: PathBuf,
    /// The content of the image. A staged file is named after its position here.
    pub(super) listing: FolderListing,
    held_count: Cell<usize>,
}

impl Staging {
    /// Returns the layer of an image whose files were prepared.
    pub(super) fn prepared_layer(beside: &Path, image: &str) -> Option<Layer> {
        let folder = beside.join(FOLDER);
        if !is_prepared(&folder, image) {
            return None;
        }

        let layer = File::open(folder.join(LAYER_FILE)).ok()?;
        // The caller has no lock, so another preparation may have replaced the folder meanwhile.
        is_prepared(&folder, image).then_some(Layer(layer))
    }

    /// Takes over the files that were prepared for an image, or else begins without any.
    pub(super) fn take_over_or_create(
        beside: &Path,
        image: &str,
        layer: &Layer,
    ) -> io::Result<Self> {
        let folder = beside.join(FOLDER);
        if is_prepared(&folder, image)
            && let Ok(listing) = read_listing(&folder)
        {
            fs::remove_file(folder.join(IMAGE_FILE))?;
            sync_folder(&folder)?;
            return Ok(Self { folder, listing, held_count: Cell::new(0) });
        }

        Self::discard(beside)?;
        // `mark_used` needs its name.
        Self::delete_used(beside).ok();
        DirBuilder::new().mode(0o700).create(&folder)?;
        Ok(Self { folder, listing: layer.listing()?, held_count: Cell::new(0) })
    }

    /// Deletes all staged files.
    pub(super) fn discard(beside: &Path) -> io::Result<()> {
        let folder = beside.join(FOLDER);

        // The marker goes first, so that an interrupted removal leaves nothing that looks complete.
        ignore_absence(fs::remove_file(folder.join(IMAGE_FILE)))?;
        ignore_absence(fs::remove_dir_all(folder))
    }

    /// Moves the folder out of the way, for [`Self::delete_used`].
    pub(super) fn mark_used(beside: &Path) -> io::Result<()> {
        fs::rename(beside.join(FOLDER), beside.join(USED_FOLDER))
    }

    /// Deletes what the last change has left. It needs no lock.
    pub(super) fn delete_used(beside: &Path) -> io::Result<()> {
        ignore_absence(fs::remove_dir_all(beside.join(USED_FOLDER)))
    }

    /// Gives a second name to a file of the volume that is about to be removed. It must not be called earlier:
    /// a new name counts as a change of a database, whose saved journals would then be discarded.
    pub(super) fn hold_outdated(&self, path: &[u8], files: &VolumeFiles) {
        let number = self.held_count.replace(self.held_count.get() + 1);

        // Without the name, the change is only slower.
        files.link(path, &self.folder.join(format!("old-{number}"))).ok();
    }

    /// Returns where the file with a path of the volume is staged; `None` if the image has no file there.
    pub(super) fn file(&self, path: &[u8]) -> Option<PathBuf> {
        let entries = &self.listing.entries;
        let position = entries.binary_search_by(|entry| (*entry.path).cmp(path)).ok()?;

        (entries[position].kind() == Kind::File).then(|| self.folder.join(position.to_string()))
    }

    /// Stages the wanted files that are still missing. Returns when they are on the disk.
    pub(super) fn fill(&self, layer: &Layer, is_wanted: impl Fn(&[u8]) -> bool) -> io::Result<()> {
        let wanted = self.listing.entries.iter().filter(|entry| is_wanted(&entry.path));
        let files = wanted.filter_map(|entry| Some((&*entry.path, self.file(&entry.path)?)));
        let missing = BTreeMap::from_iter(files.filter(|(_, file)| !file.exists()));
        if missing.is_empty() {
            return Ok(());
        }

        let disk = statvfs(&self.folder)?;
        check_room(layer, |path| missing.contains_key(path), disk.f_bavail * disk.f_frsize)?;

        layer.for_each(|path, entry| match missing.get(path) {
            Some(file) => stage(entry, file),
            None => Ok(()),
        })?;
        Ok(syncfs(File::open(&self.folder)?)?)
    }

    /// Leaves the files and the layer to the task that will ask for the image.
    pub(super) fn keep_for(self, image: &str, layer: &Layer) -> io::Result<()> {
        layer.save_as(&self.folder.join(LAYER_FILE))?;
        write_durable(&self.folder, LISTING_FILE, &self.listing.encode_to_vec(), MODE_PRIVATE)?;

        write_durable(&self.folder, IMAGE_FILE, image.as_bytes(), MODE_PRIVATE)
    }
}

/// Writes a file with its permissions, so that the change seldom has to set them. The daemon must be able to open it again.
fn stage(entry: &mut LayerEntry<'_, '_>, path: &Path) -> io::Result<()> {
    const READ_BY_OWNER: u32 = 0o400;

    let mut file = File::create(path)?;
    io::copy(entry, &mut file)?;

    let mode = entry.header().mode()? & PERMISSIONS;
    file.set_permissions(Permissions::from_mode(mode | READ_BY_OWNER))
}

fn read_listing(folder: &Path) -> io::Result<FolderListing> {
    let bytes = Bytes::from(fs::read(folder.join(LISTING_FILE))?);
    Ok(FolderListing::decode(bytes)?)
}

fn is_prepared(folder: &Path, image: &str) -> bool {
    fs::read(folder.join(IMAGE_FILE)).is_ok_and(|named| named == image.as_bytes())
}

/// Fails if the wanted files do not fit. Writing them until the disk is full would harm the containers that run.
pub(super) fn check_room(
    layer: &Layer,
    is_wanted: impl Fn(&[u8]) -> bool,
    available_bytes: u64,
) -> io::Result<()> {
    let mut needed_bytes = 0;
    layer.for_each(|path, entry| {
        if is_wanted(path) {
            needed_bytes += entry.size();
        }
        Ok(())
    })?;

    if needed_bytes > available_bytes { Err(ErrorKind::StorageFull.into()) } else { Ok(()) }
}

fn ignore_absence(removal: io::Result<()>) -> io::Result<()> {
    match removal {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
