//! What a move or a restore passes on of the record of a sent folder.
//!
//! The first line names the image. Each further line names a folder that is data.

use std::{fs, io, path::Path};

use node_os::atomic_file::{MODE_PRIVATE, write_durable};
use protocol::{sent_folder::IMAGE_FILE, swarm::SentFolderRecord};

use super::merge::as_path;

const PARTIAL: &str = " partial";

/// How many bytes the folders of a note can have. The note is part of every listing of its volume.
const FOLDER_BYTES_MAX: usize = 4 << 10;

#[derive(PartialEq)]
pub(super) struct ImageNote {
    /// The image that has last brought files.
    pub(super) image: String,
    /// Whether some of its files were withheld.
    pub(super) is_partial: bool,
    /// The folders that tasks have filled. The image can have files there that were never sent.
    pub(super) data_folders: Vec<String>,
}

impl ImageNote {
    pub(super) fn of(record: &SentFolderRecord) -> Self {
        let texts = record.data_folders.iter().filter_map(|folder| str::from_utf8(folder).ok());
        let mut folders = Vec::from_iter(texts.filter(|folder| !folder.contains('\n')));

        // Databases lie near the top, and the many caches of packages further down.
        folders.sort_by_key(|folder| Path::new(folder).iter().count());

        let mut data_folders = Vec::new();
        let mut bytes = 0;
        for folder in folders {
            bytes += folder.len() + 1;
            if bytes > FOLDER_BYTES_MAX {
                break;
            }
            data_folders.push(folder.to_owned());
        }

        Self { image: record.image.clone(), is_partial: record.is_partial, data_folders }
    }

    pub(super) fn read(folder: &Path) -> Option<Self> {
        let text = fs::read_to_string(folder.join(IMAGE_FILE)).ok()?;
        let mut lines = text.split('\n');

        let first_line = lines.next().filter(|line| !line.is_empty())?;
        let image = first_line.trim_end_matches(PARTIAL).to_owned();
        let is_partial = image != first_line;

        Some(Self { image, is_partial, data_folders: lines.map(str::to_owned).collect() })
    }

    pub(super) fn write(&self, folder: &Path) -> io::Result<()> {
        let mut text = self.image.clone();
        if self.is_partial {
            text.push_str(PARTIAL);
        }
        for data_folder in &self.data_folders {
            text.push('\n');
            text.push_str(data_folder);
        }

        write_durable(folder, IMAGE_FILE, text.as_bytes(), MODE_PRIVATE)
    }

    /// Whether a path is in a folder that tasks have filled.
    pub(super) fn is_in_data(&self, path: &[u8]) -> bool {
        self.data_folders.iter().any(|folder| as_path(path).starts_with(folder))
    }
}
