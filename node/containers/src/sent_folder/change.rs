//! Compares the files of a volume with versions, and changes them from one version to another.
//!
//! Before a change touches a file, the record has both versions. So after a crash each file is still known as sent, and
//! the next task completes the change or undoes it.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use node_images::digest_of;
use prost::Message;
use protocol::swarm::{
    CompareFolderRequest, FolderAnnouncement, FolderComparison, FolderListing, ListedEntry,
    SentFolderRecord, folder_comparison::State, listed_entry::Kind,
};
use walkdir::WalkDir;

use super::{
    layer::{Layer, LayerEntry},
    logic::{self, FoundEntry, Need, TaskWish},
    record::LockedRecord,
    volume_files::{NewAccess, VolumeFiles},
};
use crate::confinement::Confinement;

/// How many conflicts are named.
const CONFLICTS_MAX: usize = 5;

/// The beginning of the name of a folder beside the data, with the files of tasks that one change has overwritten.
const OVERWRITTEN_PREFIX: &str = "overwritten-";

/// The folder that an engine has for a volume.
#[derive(Clone)]
pub(super) struct VolumeFolder {
    data: PathBuf,
    /// The folder around `data`.
    beside: PathBuf,
}

impl VolumeFolder {
    /// Returns the folder of the volume whose files are in `data`.
    pub(super) fn at(data: PathBuf) -> Option<Self> {
        Some(Self { beside: data.parent()?.to_owned(), data })
    }

    /// Returns a folder on the disk of the volume that tasks do not see.
    pub(super) fn beside(&self) -> &Path {
        &self.beside
    }

    pub(super) fn record(&self) -> io::Result<SentFolderRecord> {
        Ok(self.lock()?.record)
    }

    pub(super) fn note_wish(&self, wish: &TaskWish) -> io::Result<()> {
        let mut locked = self.lock()?;
        logic::note_wish(&mut locked.record, wish);
        locked.save()
    }

    /// Records that an image was sent, if the volume has all its files. A folder that was sent without files is meant
    /// for data, and never gets a version.
    pub(super) fn recognize(&self, image: &str, layer: &Layer) -> io::Result<()> {
        let mut locked = self.lock()?;
        if !logic::may_recognize(&locked.record, image) {
            return Ok(());
        }

        let versions = vec![layer.listing()?];
        if versions[0].has_files() && self.conflicts(&versions)?.is_empty() {
            locked.record.versions = versions;
            logic::note_image(&mut locked.record, image);
        } else {
            logic::note_other_image(&mut locked.record, image);
        }
        locked.save()
    }

    /// Answers the question of a deployment, and records its announcement.
    pub(super) fn compare(
        &self,
        request: &CompareFolderRequest,
        unix_seconds: u64,
    ) -> io::Result<FolderComparison> {
        let mut locked = self.lock()?;
        if !request.announced_image.is_empty() {
            let image = request.announced_image.clone();
            let announcement =
                FolderAnnouncement { image, overwrites: request.overwrites, unix_seconds };
            locked.record.announcement = Some(announcement);
            locked.save()?;
        }

        let record = &locked.record;
        let mut comparison = FolderComparison::default();
        if record.versions.is_empty() {
            return Ok(comparison);
        }
        if has_only(record, &request.content_digest) {
            comparison.set_state(State::Current);
            comparison.image.clone_from(&record.image);
            return Ok(comparison);
        }

        let mut conflicts = self.conflicts(&record.versions)?;
        if conflicts.is_empty() && record.refused_digest == request.content_digest {
            conflicts = self.files_of_tasks(&record.refused_paths, &record.versions)?;
        }
        comparison.set_state(if conflicts.is_empty() { State::Outdated } else { State::Changed });
        comparison.changed_paths = logic::readable(&conflicts);
        Ok(comparison)
    }

    /// Gives the volume the content of a layer if the wish needs that. Returns the conflicts that prevent it.
    pub(super) fn change(
        &self,
        wish: &TaskWish,
        layer: &Layer,
        confinement: &Confinement,
        unix_seconds: u64,
    ) -> io::Result<Vec<Bytes>> {
        let mut locked = self.lock()?;
        // Another task may have made the change since the caller has read the record.
        let need = logic::need(&locked.record, wish, unix_seconds);
        let wanted = layer.listing()?;
        let wanted_digest = digest_of(&wanted.encode_to_vec());

        let mut conflicts = Vec::new();
        match need {
            Need::Nothing => {}
            // An empty folder, as after a failed checkout, deletes nothing.
            Need::Change if !wanted.has_files() => {}
            Need::Change if has_only(&locked.record, &wanted_digest) => {
                logic::note_image(&mut locked.record, &wish.image);
            }
            Need::Change | Need::Overwrite => {
                let aside = self.beside.join(format!("{OVERWRITTEN_PREFIX}{unix_seconds}"));
                let change = FolderChange::survey(self, &locked.record, &wanted, aside)?;

                if need == Need::Overwrite || change.conflicts.is_empty() {
                    change.apply(&mut locked, layer, confinement)?;
                    logic::note_image(&mut locked.record, &wish.image);
                } else {
                    conflicts = change.conflicts.into_iter().take(CONFLICTS_MAX).collect();
                    locked.record.refused_digest = wanted_digest;
                    locked.record.refused_paths.clone_from(&conflicts);
                }
            }
        }

        logic::note_wish(&mut locked.record, wish);
        locked.save()?;
        Ok(conflicts)
    }

    fn lock(&self) -> io::Result<LockedRecord<'_>> {
        LockedRecord::open(&self.beside, &self.data)
    }

    /// Returns the first paths of these versions at which tasks have written.
    fn conflicts(&self, versions: &[FolderListing]) -> io::Result<Vec<Bytes>> {
        self.files_of_tasks(paths_of(versions), versions)
    }

    /// Returns the first of these paths at which the volume has something that is from none of the versions.
    fn files_of_tasks<'p>(
        &self,
        paths: impl IntoIterator<Item = &'p Bytes>,
        versions: &[FolderListing],
    ) -> io::Result<Vec<Bytes>> {
        let files = VolumeFiles::open(&self.data)?;

        let mut found = Vec::new();
        for path in paths {
            if found.len() == CONFLICTS_MAX {
                break;
            }
            if !files.find(path)?.is_from(versions, path) {
                found.push(path.clone());
            }
        }
        Ok(found)
    }

    /// Whether a folder of the volume contains anything that was not sent.
    fn has_unsent_content(&self, path: &[u8], sent: &[FolderListing]) -> bool {
        let entries =
            WalkDir::new(self.data.join(OsStr::from_bytes(path))).follow_root_links(false);
        entries.into_iter().flatten().any(|entry| {
            let relative = entry.path().strip_prefix(&self.data).unwrap_or(entry.path());
            is_unsent(relative.as_os_str().as_bytes(), sent)
        })
    }
}

/// Whether the last change is complete, and has brought the content with this digest.
fn has_only(record: &SentFolderRecord, digest: &str) -> bool {
    let [version] = &record.versions[..] else { return false };
    !record.image.is_empty() && digest_of(&version.encode_to_vec()) == digest
}

fn is_unsent(path: &[u8], sent: &[FolderListing]) -> bool {
    sent.iter().all(|version| version.get(path).is_none())
}

fn paths_of<'v>(versions: impl IntoIterator<Item = &'v FolderListing>) -> BTreeSet<&'v Bytes> {
    versions.into_iter().flat_map(|version| &version.entries).map(|entry| &entry.path).collect()
}

/// One change of a volume.
struct FolderChange<'c> {
    files: VolumeFiles,
    sent: Vec<FolderListing>,
    wanted: &'c FolderListing,
    /// What the volume has at each path of the sent and the wanted versions.
    found: BTreeMap<Bytes, FoundEntry>,
    conflicts: BTreeSet<Bytes>,
    /// The files that tasks had written before a version brought the same.
    kept: BTreeSet<Bytes>,
    /// The folder for what tasks have written at a path of the wanted version.
    aside: PathBuf,
}

impl<'c> FolderChange<'c> {
    /// Reads what the volume has at the paths that the change concerns.
    fn survey(
        folder: &VolumeFolder,
        record: &SentFolderRecord,
        wanted: &'c FolderListing,
        aside: PathBuf,
    ) -> io::Result<Self> {
        let files = VolumeFiles::open(&folder.data)?;
        let sent = &record.versions;
        let known = || sent.iter().chain([wanted]);

        let mut found = BTreeMap::new();
        let mut conflicts = BTreeSet::new();
        let mut kept = BTreeSet::from_iter(record.kept_paths.iter().cloned());
        for path in paths_of(known()) {
            let entry = files.find(path)?;
            let becomes_file = wanted.get(path).is_some_and(|new| new.kind() != Kind::Folder);
            let is_in_the_way =
                entry.is_folder() && becomes_file && folder.has_unsent_content(path, sent);
            if is_in_the_way || !entry.is_from(known(), path) {
                conflicts.insert(path.clone());
            } else if becomes_file && entry != FoundEntry::Absent && is_unsent(path, sent) {
                kept.insert(path.clone());
            }
            found.insert(path.clone(), entry);
        }
        Ok(Self { files, sent: sent.clone(), wanted, found, conflicts, kept, aside })
    }

    /// Changes the files. The caller stores the record afterwards.
    fn apply(
        mut self,
        locked: &mut LockedRecord<'_>,
        layer: &Layer,
        confinement: &Confinement,
    ) -> io::Result<()> {
        // From here on, files may be from the wanted version too.
        if !locked.record.versions.contains(self.wanted) {
            locked.record.versions.push(self.wanted.clone());
        }
        locked.record.image.clear();
        locked.record.kept_paths = self.kept.iter().cloned().collect();
        locked.save()?;

        self.clear_paths()?;
        layer.for_each(|path, entry| {
            let written = self.write(path, entry, confinement);
            written.map_err(|error| {
                io::Error::new(error.kind(), format!("{}: {error}", path.escape_ascii()))
            })
        })?;
        self.files.sync()?;

        locked.record.versions = vec![self.wanted.clone()];
        locked.record.kept_paths.retain(|path| self.wanted.get(path).is_some());
        Ok(())
    }

    /// Removes the sent files that the wanted version lacks, and what is in the way of its files. The content of a
    /// folder goes before the folder.
    fn clear_paths(&mut self) -> io::Result<()> {
        for (path, found) in self.found.iter_mut().rev() {
            let wanted = self.wanted.get(path);
            let is_conflict = self.conflicts.contains(path);
            let is_replaced_in_place = match (&*found, wanted) {
                (FoundEntry::Listed(found), Some(wanted)) => {
                    found.kind == wanted.kind && !is_conflict
                }
                (FoundEntry::Listed(_) | FoundEntry::Special | FoundEntry::Absent, _) => false,
            };
            let stays_with_tasks = (is_conflict || self.kept.contains(path)) && wanted.is_none();
            if *found == FoundEntry::Absent || is_replaced_in_place || stays_with_tasks {
                continue;
            }

            if is_conflict {
                self.files.set_aside(path, &self.aside)?;
            } else if !found.is_folder() {
                self.files.remove_file(path)?;
            } else if !self.files.remove_empty_folder(path)? {
                continue;
            }
            *found = FoundEntry::Absent;
        }
        Ok(())
    }

    /// Writes an entry of the wanted version, unless the volume has it.
    fn write(
        &self,
        path: &[u8],
        entry: &mut LayerEntry<'_, '_>,
        confinement: &Confinement,
    ) -> io::Result<()> {
        let wanted = self.wanted.get(path).expect("the listing is from this layer");
        let header = entry.header();
        let owner = confinement.host_owner(header.uid()?, header.gid()?);
        let access = NewAccess { owner, mode: header.mode()? };

        if matches!(&self.found[path], FoundEntry::Listed(found) if found.has_content_of(wanted)) {
            return if self.has_new_mode(wanted) {
                self.files.set_mode(path, access.mode)
            } else {
                Ok(())
            };
        }
        match wanted.kind() {
            Kind::File => self.files.write_file(path, entry, access),
            Kind::Folder => self.files.create_folder(path, access),
            Kind::Link => self.files.write_link(path, &wanted.content, owner),
        }
    }

    /// Whether the user has changed the permissions of an entry. Otherwise, those that tasks have set stay.
    fn has_new_mode(&self, wanted: &ListedEntry) -> bool {
        let mut earlier = self.sent.iter().filter_map(|version| version.get(&wanted.path));
        earlier.any(|earlier| earlier.mode != wanted.mode)
    }
}
