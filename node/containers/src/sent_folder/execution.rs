//! Carries out the steps of a merge.

use std::{io, path::PathBuf};

use protocol::swarm::listed_entry::Kind;

use super::{
    layer::{Layer, LayerEntry},
    merge::{FileAction, FileStep, FoundEntry, Merge},
    staging::Staging,
    volume_files::{NewAccess, VolumeFiles},
};
use crate::engine::confinement::Confinement;

/// One change of a volume.
pub(super) struct FolderChange<'c> {
    pub(super) merge: &'c Merge,
    pub(super) files: &'c VolumeFiles,
    /// It has each file that the merge writes.
    pub(super) staging: &'c Staging,
    pub(super) confinement: &'c Confinement,
    /// The folder for the replaced and deleted files that may have no other copy.
    pub(super) aside: PathBuf,
}

impl FolderChange<'_> {
    /// Returns when all changes are on the disk.
    pub(super) fn apply(&self, layer: &Layer) -> io::Result<()> {
        // The content of a folder goes before the folder.
        for (path, step) in self.merge.steps.iter().rev() {
            self.clear(path, step).map_err(|error| with_path(path, &error))?;
        }

        layer.for_each(|path, entry| {
            self.write(path, entry).map_err(|error| with_path(path, &error))
        })?;
        self.files.sync()
    }

    /// Removes what the client lacks, and what is in the way of another kind of entry.
    fn clear(&self, path: &[u8], step: &FileStep) -> io::Result<()> {
        let new_kind = self.merge.sent.get(path).map(|entry| entry.kind);
        let stays_until_replaced =
            matches!(&step.found, FoundEntry::Listed(found) if Some(found.kind) == new_kind);

        if stays_until_replaced && step.saves_old {
            self.files.link_aside(path, &self.aside)
        } else if stays_until_replaced || step.found == FoundEntry::Absent {
            Ok(())
        } else if step.saves_old {
            self.files.set_aside(path, &self.aside)
        } else if step.found.is_folder() {
            self.files.remove_empty_folder(path)
        } else {
            self.staging.hold_outdated(path, self.files);
            self.files.remove_file(path)
        }
    }

    fn write(&self, path: &[u8], entry: &LayerEntry<'_, '_>) -> io::Result<()> {
        let Some(step) = self.merge.steps.get(path) else { return Ok(()) };
        let Some(wanted) = self.merge.sent.get(path) else { return Ok(()) };

        let header = entry.header();
        let owner = self.confinement.host_owner(header.uid()?, header.gid()?);
        let access = NewAccess { owner, mode: header.mode()? };
        if step.action == FileAction::SetMode {
            return self.files.set_mode(path, access.mode);
        }

        match wanted.kind() {
            Kind::File => {
                let staged = self.staging.file(path).ok_or(io::ErrorKind::NotFound)?;
                self.files.move_in(&staged, path, access)
            }
            Kind::Folder => self.files.create_folder(path, access),
            Kind::Link => self.files.write_link(path, &wanted.content, owner),
        }
    }
}

fn with_path(path: &[u8], error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.escape_ascii()))
}
