//! One pass over a volume, which brings its mirror up to date. It blocks, and uses the threads of rayon.
//!
//! The folder of a mirror has the copy in [`DATA`]. A file with several names also has one in [`LINKS`], which is made of the
//! inode of its source. So each of its names finds the same copy, whichever of them a pass has to look at.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::{OsStr, OsString},
    fs::{self, File, Permissions},
    io,
    os::unix::{
        ffi::{OsStrExt, OsStringExt},
        fs::{MetadataExt, PermissionsExt},
    },
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

use node_os::trusted_path::{MissingPath, OpenPath};
use rayon::iter::{IntoParallelIterator, ParallelIterator};
use rustix::{
    fs::{AtFlags, FileType, Stat, fstat, lstat, statat},
    io::Errno,
};
use tokio::sync::Mutex;

use super::{
    attributes::{copy_attributes, have_same_status},
    content::update_content,
    effort::Effort,
    entries::{Presence, create_folder, delete, ensure_entry, status_of},
    fault::Fault,
    index::{Index, Listing, ListingFile, ListingPlace, NamedRecord, Record, Stamp},
    source::SourceEntry,
    trust::Trust,
};

pub(super) const DATA: &str = "data";
const LINKS: &str = "links";

/// Tasks decide how deep their folders are, and each level takes a descriptor and some stack.
pub(super) const DEPTH_MAX: usize = 256;

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// What a mirror is to show.
#[derive(Clone, Debug, Default)]
pub(super) struct Layout {
    /// A singly mounted file has none.
    pub(super) folder: Option<PathBuf>,
    /// Further files at the top, by their names in the mirror. They hide the entries of the folder with these names.
    pub(super) files: BTreeMap<OsString, PathBuf>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PassReport {
    /// The space that the source takes.
    pub(super) bytes: u64,
    /// The space of the files that were read, and that the next pass can skip.
    pub(super) settled_bytes: u64,
    /// The space of those that it has to read again.
    pub(super) unsettled_bytes: u64,
    /// Whether anything differs from the previous pass.
    pub(super) has_changed: bool,
    /// Whether an entry has changed or vanished while it was read.
    pub(super) was_disturbed: bool,
}

/// Updates the mirror in the folder `mirror`. Without an `earlier` index, it compares everything.
pub(super) fn run_pass(
    layout: &Layout,
    mirror: &Path,
    earlier: Option<&Index>,
    trust: &Trust,
    effort: &Effort,
) -> Result<(Index, PassReport), Fault> {
    effort.check_room(0)?;
    let store = lstat(&effort.store).map_err(Fault::of_mirror)?;
    let pass = Pass {
        effort,
        trust,
        store: identity(&store),
        links: mirror.join(LINKS),
        earlier: earlier.map(|index| &index.listings),
        listings: ListingFile::create(mirror).map_err(Fault::of_mirror)?,
        updated_links: Mutex::default(),
        counted_links: Mutex::default(),
        tally: Tally::default(),
    };

    let top = pass.visit_top(layout, &mirror.join(DATA), earlier.map(|index| index.top))?;

    let Pass { listings, tally, .. } = pass;
    let report = PassReport {
        bytes: tally.bytes.into_inner(),
        settled_bytes: tally.settled_bytes.into_inner(),
        unsettled_bytes: tally.unsettled_bytes.into_inner(),
        has_changed: tally.has_changed.into_inner(),
        was_disturbed: tally.was_disturbed.into_inner(),
    };
    Ok((Index { listings, top, bytes: report.bytes }, report))
}

/// Deletes the copies in [`LINKS`] that have lost all their other names.
pub(super) fn prune_links(mirror: &Path) -> io::Result<()> {
    for entry in fs::read_dir(mirror.join(LINKS)).into_iter().flatten() {
        let entry = entry?;
        if entry.metadata()?.nlink() == 1 {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// The device and the inode.
type Identity = (u64, u64);

fn identity(status: &Stat) -> Identity {
    (status.st_dev, status.st_ino)
}

fn disk_bytes(status: &Stat) -> u64 {
    status.st_blocks as u64 * BLOCK_BYTES
}

fn has_several_names(status: &Stat) -> bool {
    status.st_nlink > 1 && FileType::from_raw_mode(status.st_mode) != FileType::Directory
}

/// A [`PassReport`] while threads add to it.
#[derive(Default)]
struct Tally {
    bytes: AtomicU64,
    settled_bytes: AtomicU64,
    unsettled_bytes: AtomicU64,
    has_changed: AtomicBool,
    was_disturbed: AtomicBool,
}

/// Where the source of an entry of the mirror is.
struct Origin<'o> {
    folder: &'o File,
    /// Only if it is another than in the mirror.
    name: Option<&'o OsStr>,
}

/// The entries that a folder of the mirror is to have, by their names.
type Origins<'o> = BTreeMap<OsString, Origin<'o>>;

fn origins_in(folder: &SourceEntry) -> Result<Origins<'_>, Fault> {
    let names = folder.names().map_err(Fault::of_source)?;
    let with_origin = |name| (name, Origin { folder: &folder.handle, name: None });

    Ok(names.into_iter().map(with_origin).collect())
}

fn open_folder(path: &Path) -> Result<File, Fault> {
    Ok(OpenPath::open(path, MissingPath::Fail, &[]).map_err(Fault::of_source)?.file)
}

struct Pass<'p> {
    effort: &'p Effort,
    trust: &'p Trust,
    /// The folder of all mirrors, which a project's folder may contain.
    store: Identity,
    links: PathBuf,
    earlier: Option<&'p ListingFile>,
    listings: ListingFile,
    /// The records of the files with several names that this pass has read. The lock keeps two threads from writing one copy.
    updated_links: Mutex<BTreeMap<Identity, Record>>,
    counted_links: Mutex<BTreeSet<Identity>>,
    tally: Tally,
}

impl Pass<'_> {
    fn visit_top(
        &self,
        layout: &Layout,
        copy: &Path,
        earlier: Option<Record>,
    ) -> Result<Record, Fault> {
        let mut parents = Vec::new();
        for path in layout.files.values() {
            // Unlike an entry of a folder, such a file must not just be left out.
            fs::symlink_metadata(path).map_err(Fault::of_source)?;
            parents.push(open_folder(path.parent().unwrap_or(path))?);
        }
        let mut files = Origins::new();
        for ((name, path), folder) in layout.files.iter().zip(&parents) {
            files.insert(name.clone(), Origin { folder, name: path.file_name() });
        }

        if let Some(folder) = &layout.folder {
            let source = SourceEntry::of(open_folder(folder)?).map_err(Fault::of_source)?;
            if source.kind() != FileType::Directory {
                return Err(Fault::of_source(Errno::NOTDIR));
            }
            return self.visit_folder(&source, files, copy, earlier, 0);
        }

        // The file may be restored into a volume, whose tasks must be able to enter this folder.
        create_folder(copy).map_err(Fault::of_mirror)?;
        fs::set_permissions(copy, Permissions::from_mode(0o755)).map_err(Fault::of_mirror)?;

        let listing = self.visit_entries(files, copy, earlier.and_then(|top| top.listing), 0)?;
        Ok(Record { listing: Some(listing), ..Record::default() })
    }

    fn visit_folder(
        &self,
        source: &SourceEntry,
        further_files: Origins<'_>,
        copy: &Path,
        earlier: Option<Record>,
        depth: usize,
    ) -> Result<Record, Fault> {
        if depth > DEPTH_MAX {
            let reason = format!("it has more than {DEPTH_MAX} levels of folders");
            return Err(Fault::Unwritable(io::Error::other(reason)));
        }

        let presence = ensure_entry(source, copy, self.effort)?;
        let earlier = earlier.filter(|_| presence == Presence::Kept);
        let mut origins = origins_in(source)?;
        origins.extend(further_files);
        let earlier_listing = earlier.and_then(|record| record.listing);
        let listing = self.visit_entries(origins, copy, earlier_listing, depth)?;

        let stamp = Stamp::of(&source.status);
        let is_vouched_for = earlier.is_some_and(|record| record.vouches_for(stamp));
        // Replacing an entry has changed the time of the copy, even if the source folder is unchanged.
        let present = lstat(copy).map_err(Fault::of_mirror)?;
        if !is_vouched_for || !have_same_status(&source.status, &present) {
            copy_attributes(source, copy)?;
        }

        self.note_reading(source, earlier)?;
        let is_trusted = is_vouched_for || self.trust.is_settled(source);
        Ok(Record { stamp, is_trusted, listing: Some(listing) })
    }

    /// Gives a folder of the mirror exactly these entries.
    fn visit_entries(
        &self,
        origins: Origins<'_>,
        copy: &Path,
        earlier: Option<ListingPlace>,
        depth: usize,
    ) -> Result<ListingPlace, Fault> {
        let earlier = match (self.earlier, earlier) {
            (Some(listings), Some(place)) => listings.read(place),
            (None, _) | (_, None) => list_without_trust(copy),
        };
        let earlier = earlier.map_err(Fault::of_mirror)?;

        for entry in &earlier.entries {
            let name = OsStr::from_bytes(&entry.name);
            if !origins.contains_key(name) {
                self.effort.advance(1)?;
                self.tally.has_changed.store(true, Relaxed);
                delete(&copy.join(name)).map_err(Fault::of_mirror)?;
            }
        }

        let visit = |(name, origin): (OsString, Origin<'_>)| {
            let visited = self.visit(&origin, &name, copy, earlier.find(name.as_bytes()), depth);
            let record = visited.map_err(|fault| fault.within(&name))?;
            Ok(record.map(|record| NamedRecord { name: name.into_vec(), record }))
        };
        let visited: Result<Vec<_>, Fault> = origins.into_par_iter().map(visit).collect();

        let listing = Listing { entries: visited?.into_iter().flatten().collect() };
        self.listings.add(&listing).map_err(Fault::of_mirror)
    }

    /// Updates the entry `name` in a folder of the mirror. Returns `None` if the mirror is not to have it.
    fn visit(
        &self,
        origin: &Origin<'_>,
        name: &OsStr,
        folder: &Path,
        earlier: Option<Record>,
        depth: usize,
    ) -> Result<Option<Record>, Fault> {
        self.effort.advance(1)?;
        let source_name = origin.name.unwrap_or(name);

        // Nearly all entries end here, after a single call.
        if let Some(record) = earlier.filter(|record| record.listing.is_none())
            && record.is_trusted
            && let Ok(status) = statat(origin.folder, source_name, AtFlags::SYMLINK_NOFOLLOW)
            && record.vouches_for(Stamp::of(&status))
        {
            self.count(&status);
            return Ok(Some(record));
        }

        let copy = folder.join(name);
        let source = SourceEntry::open(origin.folder, source_name).map_err(Fault::of_source)?;
        if source.is_none() {
            self.tally.was_disturbed.store(true, Relaxed);
            self.tally.has_changed.store(true, Relaxed);
        }
        let Some(source) = source.filter(|source| self.belongs_in_mirror(source)) else {
            delete(&copy).map_err(Fault::of_mirror)?;
            return Ok(None);
        };

        self.count(&source.status);
        if source.kind() == FileType::Directory {
            return self.visit_folder(&source, Origins::new(), &copy, earlier, depth + 1).map(Some);
        }

        let record = if has_several_names(&source.status) {
            self.update_with_several_names(&source, &copy)?
        } else {
            self.update_with_one_name(&source, &copy)?
        };
        self.note_reading(&source, earlier)?;
        Ok(Some(record))
    }

    fn belongs_in_mirror(&self, source: &SourceEntry) -> bool {
        source.kind() != FileType::Socket && identity(&source.status) != self.store
    }

    fn update_with_one_name(&self, source: &SourceEntry, copy: &Path) -> Result<Record, Fault> {
        // Writing to such a copy would also change its other names.
        let present = status_of(copy).map_err(Fault::of_mirror)?;
        if present.as_ref().is_some_and(has_several_names) {
            delete(copy).map_err(Fault::of_mirror)?;
        }

        self.update(source, copy)
    }

    fn update_with_several_names(
        &self,
        source: &SourceEntry,
        copy: &Path,
    ) -> Result<Record, Fault> {
        let (device, inode) = identity(&source.status);
        let shared = self.links.join(format!("{device}-{inode}"));

        let mut updated = self.updated_links.blocking_lock();
        let record = match updated.get(&(device, inode)) {
            Some(record) => *record,
            None => {
                create_folder(&self.links).map_err(Fault::of_mirror)?;
                self.update(source, &shared)?
            }
        };
        updated.insert((device, inode), record);
        drop(updated);

        let link = || {
            let wanted = identity(&lstat(&shared)?);
            if status_of(copy)?.is_some_and(|present| identity(&present) == wanted) {
                return Ok(());
            }
            delete(copy)?;
            fs::hard_link(&shared, copy)
        };
        link().map_err(Fault::of_mirror)?;
        Ok(record)
    }

    /// Makes `copy` equal to an entry that is no folder.
    fn update(&self, source: &SourceEntry, copy: &Path) -> Result<Record, Fault> {
        ensure_entry(source, copy, self.effort)?;

        let is_trusted = if source.kind() == FileType::RegularFile {
            self.update_file(source, copy)?
        } else {
            self.trust.is_settled(source)
        };

        copy_attributes(source, copy)?;
        Ok(Record { stamp: Stamp::of(&source.status), is_trusted, listing: None })
    }

    /// Returns whether the content can be trusted.
    fn update_file(&self, source: &SourceEntry, copy: &Path) -> Result<bool, Fault> {
        let content = source.open_content().map_err(Fault::of_source)?;
        let is_trusted = self.trust.protect(source, &content).map_err(Fault::of_source)?;

        let copy = File::options().read(true).write(true).open(copy).map_err(Fault::of_mirror)?;
        if update_content(&content, source.status.st_size as u64, &copy, self.effort)? {
            self.tally.has_changed.store(true, Relaxed);
        }

        let sum = if is_trusted { &self.tally.settled_bytes } else { &self.tally.unsettled_bytes };
        sum.fetch_add(disk_bytes(&source.status), Relaxed);
        Ok(is_trusted)
    }

    /// Notes whether an entry that was just read has changed before or during that.
    fn note_reading(&self, source: &SourceEntry, earlier: Option<Record>) -> Result<(), Fault> {
        let before = Stamp::of(&source.status);
        let after = Stamp::of(&fstat(&source.handle).map_err(Fault::of_source)?);

        if after != before {
            self.tally.was_disturbed.store(true, Relaxed);
        }
        if after != before || earlier.is_none_or(|record| record.stamp != before) {
            self.tally.has_changed.store(true, Relaxed);
        }
        Ok(())
    }

    fn count(&self, status: &Stat) {
        if !has_several_names(status) || self.counted_links.blocking_lock().insert(identity(status))
        {
            self.tally.bytes.fetch_add(disk_bytes(status), Relaxed);
        }
    }
}

/// Lists a folder of the mirror about whose entries nothing is known.
fn list_without_trust(copy: &Path) -> io::Result<Listing> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(copy)? {
        entries.push(NamedRecord { name: entry?.file_name().into_vec(), ..Default::default() });
    }

    entries.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(Listing { entries })
}
