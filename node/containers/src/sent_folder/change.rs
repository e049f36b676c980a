//! Compares the files of a volume with versions, and changes them from one version to another.
//!
//! Before a change touches a file, the record has both versions. So after a crash each file is still known as sent, and
//! the next task completes the change or undoes it.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use node_images::digest_of;
use prost::Message;
use protocol::swarm::{
    CompareFolderRequest, DataPath, FolderAnnouncement, FolderComparison, FolderListing,
    FolderRules, SentFolderRecord, folder_comparison::State,
};

use super::{
    execution::FolderChange,
    image_note::ImageNote,
    layer::Layer,
    logic::{self, Need, TaskWish},
    merge::{FileAction, Merge, MergeRequest, NodeFiles, data_paths, unknown_file},
    record::LockedRecord,
    staging::Staging,
    summary::{self, NAMED_PATHS_MAX},
    volume_files::VolumeFiles,
};
use crate::engine::confinement::Confinement;

/// The beginning of the name of a folder beside the data, with the files that one change has set aside.
const OVERWRITTEN_PREFIX: &str = "overwritten-";

/// The folder that an engine has for a volume.
#[derive(Clone)]
pub(super) struct VolumeFolder {
    data: PathBuf,
    /// The folder around `data`.
    beside: PathBuf,
}

/// What a starting task brings into the volume.
#[derive(Clone, Copy)]
struct Update<'u> {
    image: &'u str,
    layer: &'u Layer,
    confinement: &'u Confinement,
    need: Need,
    unix_seconds: u64,
}

impl VolumeFolder {
    /// Returns the folder of the volume whose files are in `data`.
    pub(super) fn at(data: PathBuf) -> Option<Self> {
        Some(Self { beside: data.parent()?.to_owned(), data })
    }

    pub(super) fn data(&self) -> &Path {
        &self.data
    }

    /// Returns a folder on the disk of the volume that tasks do not see.
    pub(super) fn beside(&self) -> &Path {
        &self.beside
    }

    pub(super) fn record(&self) -> io::Result<SentFolderRecord> {
        Ok(self.lock()?.record)
    }

    /// Returns the paths that count as data. A volume without a record stands for no folder, and has none.
    pub(super) fn data_paths(&self) -> io::Result<Vec<DataPath>> {
        if !LockedRecord::exists(&self.beside) {
            return Ok(Vec::new());
        }
        data_paths(&self.record()?, &VolumeFiles::open(&self.data)?, &self.data)
    }

    pub(super) fn note_wish(&self, wish: &TaskWish) -> io::Result<()> {
        let mut locked = self.lock()?;
        logic::note_wish(&mut locked.record, wish);
        // The files are from a deployment that was given up.
        if locked.record.announcement.is_none() {
            Staging::discard(&self.beside).ok();
        }
        locked.save()
    }

    /// Records that an image was sent, if the volume has all its files, or has come from a volume that had got it.
    pub(super) fn recognize(&self, image: &str, layer: &Layer) -> io::Result<()> {
        let mut locked = self.lock()?;
        if !logic::may_recognize(&locked.record, image) {
            return Ok(());
        }

        let versions = vec![layer.listing()?];
        if let Some(note) = ImageNote::read(&self.beside).filter(|note| note.image == image) {
            self.take_over(&mut locked.record, &versions[0], &note)?;
        } else if self.conflicts(&versions)?.is_empty() {
            locked.record.began_empty = !versions[0].has_files();
            locked.record.versions = versions;
            logic::note_image(&mut locked.record, image);
        } else {
            logic::note_other_image(&mut locked.record, image);
        }
        locked.save()
    }

    /// Begins the record of a volume that was moved or restored, from the listing of its last image.
    fn take_over(
        &self,
        record: &mut SentFolderRecord,
        listing: &FolderListing,
        note: &ImageNote,
    ) -> io::Result<()> {
        let files = VolumeFiles::open(&self.data)?;

        // If changes were withheld, it is unknown what was sent to the paths that differ.
        let mut entries = Vec::new();
        for entry in listing.entries.iter().filter(|entry| !note.is_in_data(&entry.path)) {
            let is_known = !note.is_partial || files.find(&entry.path)?.matches(Some(entry));
            entries.push(if is_known { entry.clone() } else { unknown_file(&entry.path) });
        }

        // Until a deployment brings the rules, all files count as ignored, so a rollback deletes none.
        let ignore_files = [(String::new(), "*".to_owned())].into();
        record.rules.get_or_insert(FolderRules { ignore_files, ..Default::default() });

        record.versions = vec![FolderListing::new(entries)];
        record.is_partial = note.is_partial;
        record.data_folders = note.data_folders.iter().cloned().map(Bytes::from).collect();
        logic::note_image(record, &note.image);
        Ok(())
    }

    /// Says what a merge with the listing of a client would do. It changes no file, but may record new data folders.
    pub(super) fn preview(
        &self,
        request: &CompareFolderRequest,
        wanted: &FolderListing,
    ) -> io::Result<FolderComparison> {
        let mut locked = self.lock()?;
        let rules = request.rules.as_deref().cloned();
        let record = &SentFolderRecord { rules, ..locked.record.clone() };

        let request = MergeRequest { record, wanted, overwrites: request.overwrites };
        let merge = Merge::plan(request, &VolumeFiles::open(&self.data)?)?;

        // No merge follows if all changes are withheld, so the data that was found is remembered here.
        if !merge.is_needed(record) {
            merge.record_data(&mut locked.record);
            // The files still show it, so a full disk does not fail a preview.
            locked.save().ok();
        }

        Ok(summary::comparison(&merge, record, wanted))
    }

    /// Records the announcement and the rules of a deployment. A request without rules gets a
    /// comparison of the folder as a whole.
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

        let Some(rules) = request.rules.clone() else {
            return self.compare_whole(&locked.record, request);
        };
        locked.record.rules = Some(*rules);
        locked.save().map(|()| FolderComparison::default())
    }

    fn compare_whole(
        &self,
        record: &SentFolderRecord,
        request: &CompareFolderRequest,
    ) -> io::Result<FolderComparison> {
        let mut comparison = FolderComparison::default();
        if record.versions.is_empty() || record.began_empty {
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

        let mut conflicts = Vec::new();
        if need != Need::Nothing {
            let update = Update { image: &wish.image, layer, confinement, need, unix_seconds };
            let merged = self.merge(&mut locked, &update);
            // If this fails, the next change discards the folder.
            Staging::mark_used(&self.beside).ok();
            conflicts = merged?;
        }

        logic::note_wish(&mut locked.record, wish);
        locked.save()?;
        Ok(conflicts)
    }

    /// Changes the files and the record. Returns the conflicts that prevent it.
    fn merge(&self, locked: &mut LockedRecord<'_>, update: &Update<'_>) -> io::Result<Vec<Bytes>> {
        let Update { image, layer, confinement, need, unix_seconds } = *update;
        let staging = Staging::take_over_or_create(&self.beside, image, layer)?;
        let wanted = &staging.listing;
        let overwrites = need == Need::Overwrite;
        if !overwrites && !wanted.has_files() {
            return Ok(Vec::new());
        }

        let files = VolumeFiles::open(&self.data)?;
        let merge =
            Merge::plan(MergeRequest { record: &locked.record, wanted, overwrites }, &files)?;
        if !merge.contested.is_empty() {
            let conflicts = Vec::from_iter(merge.contested.into_iter().take(NAMED_PATHS_MAX));
            locked.record.refused_digest = digest_of(&wanted.encode_to_vec());
            locked.record.refused_paths.clone_from(&conflicts);
            return Ok(conflicts);
        }

        staging.fill(layer, |path| {
            merge.steps.get(path).is_some_and(|step| step.action == FileAction::Write)
        })?;
        merge.record_start(&mut locked.record);
        locked.save()?;

        let aside = self.free_aside_folder(unix_seconds);
        FolderChange { merge: &merge, files: &files, staging: &staging, confinement, aside }
            .apply(layer)?;

        merge.record_end(&mut locked.record);
        locked.record.merged_digest = digest_of(&wanted.encode_to_vec());
        locked.record.began_empty &= !overwrites;
        logic::note_image(&mut locked.record, image);
        Ok(Vec::new())
    }

    /// Stages the files in which an image differs from what was sent. The volume stays as it is.
    pub(super) fn prepare(&self, image: &str, layer: &Layer) -> io::Result<()> {
        let locked = self.lock()?;
        // During the download, a task may have brought the image, or another call may have prepared it.
        let is_prepared = Staging::prepared_layer(&self.beside, image).is_some();
        if is_prepared || !logic::awaits(&locked.record, image) {
            return Ok(());
        }

        let stage = || {
            let staging = Staging::take_over_or_create(&self.beside, image, layer)?;
            staging.fill(layer, |path| {
                let versions = &locked.record.versions;
                let wanted = staging.listing.get(path);
                versions.is_empty() || versions.iter().any(|sent| sent.get(path) != wanted)
            })?;
            staging.keep_for(image, layer)
        };
        // The cause may be a full disk, which the files must not keep full.
        stage().inspect_err(|_| drop(Staging::discard(&self.beside)))
    }

    /// Returns a folder that no earlier change has used, even within the same second.
    fn free_aside_folder(&self, unix_seconds: u64) -> PathBuf {
        let mut folders =
            (unix_seconds..).map(|time| self.beside.join(format!("{OVERWRITTEN_PREFIX}{time}")));
        folders.find(|folder| !folder.exists()).expect("the numbers do not end")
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
            if found.len() == NAMED_PATHS_MAX {
                break;
            }
            if !files.find(path)?.is_from(versions, path) {
                found.push(path.clone());
            }
        }
        Ok(found)
    }
}

/// Whether the last change is complete, and has brought the content with this digest.
fn has_only(record: &SentFolderRecord, digest: &str) -> bool {
    let [version] = &record.versions[..] else { return false };
    let is_merged = !record.is_partial && record.merged_digest == digest;
    !record.image.is_empty() && (is_merged || digest_of(&version.encode_to_vec()) == digest)
}

fn paths_of<'v>(versions: impl IntoIterator<Item = &'v FolderListing>) -> BTreeSet<&'v Bytes> {
    versions.into_iter().flat_map(|version| &version.entries).map(|entry| &entry.path).collect()
}
