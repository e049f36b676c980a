//! Notices an archive that has all its files in one folder, as `tar cf backup.tar /data` writes it. After an import, a
//! database would not find these files, and would start empty.

use tar::Header;

const BLOCK_BYTES: usize = 512;

/// Follows the headers of an archive while it is sent. It only serves a warning: the node validates the archive.
#[derive(Default)]
pub(super) struct ArchiveLayout {
    bytes_before_header: u64,
    top: TopLevel,
}

/// What the entries so far put at the top of the volume.
#[derive(Default, PartialEq)]
enum TopLevel {
    #[default]
    Nothing,
    OneFolder(String),
    /// A file, several folders, the entry `./` with which an export begins, or an unreadable header.
    Other,
}

impl ArchiveLayout {
    /// Reads the next part of the archive. All parts but the last must consist of whole blocks.
    pub(super) fn observe(&mut self, part: &[u8]) {
        let (blocks, _rest) = part.as_chunks::<BLOCK_BYTES>();
        for block in blocks {
            if self.top == TopLevel::Other {
                return;
            }

            if self.bytes_before_header > 0 {
                self.bytes_before_header =
                    self.bytes_before_header.saturating_sub(BLOCK_BYTES as u64);
            } else if *block != [0; BLOCK_BYTES] {
                self.add_entry(Header::from_byte_slice(block));
            }
        }
    }

    fn add_entry(&mut self, header: &Header) {
        let Ok(size) = header.entry_size() else {
            self.top = TopLevel::Other;
            return;
        };
        self.bytes_before_header = size;

        let path = String::from_utf8_lossy(&header.path_bytes()).into_owned();
        let path = path.trim_start_matches("./");
        let is_file_or_folder = header.entry_type().is_file() || header.entry_type().is_dir();
        let is_macos_metadata = path.starts_with("._");
        if !is_file_or_folder || is_macos_metadata {
            return;
        }

        let top = match path.split_once('/') {
            Some((folder, _below)) if !folder.is_empty() => TopLevel::OneFolder(folder.to_owned()),
            Some(_) | None => TopLevel::Other,
        };
        let is_consistent = self.top == TopLevel::Nothing || self.top == top;
        self.top = if is_consistent { top } else { TopLevel::Other };
    }

    /// Returns a warning if all files so far are in one folder.
    pub(super) fn warning(&self) -> Option<String> {
        let TopLevel::OneFolder(folder) = &self.top else { return None };
        Some(format!(
            "all files of the archive are in the folder {folder:?}, and stay in it: if they belong at \
             the top of the volume, pack them with `tar cf FILE -C FOLDER .`, and import that with \
             --replace"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warning_for(paths: &[&str]) -> Option<String> {
        let mut layout = ArchiveLayout::default();
        for path in paths {
            let mut header = Header::new_old();
            header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
            header.set_size(600);

            layout.observe(header.as_bytes());
            layout.observe(&[b'x'; 2 * BLOCK_BYTES]);
        }

        layout.observe(&[0; 2 * BLOCK_BYTES]);
        layout.warning()
    }

    #[test]
    fn folder_around_all_files_is_named() {
        let warning = warning_for(&["._data", "data/", "./data/base/1"]).unwrap();
        assert!(warning.contains(r#"folder "data""#), "{warning}");
    }

    #[test]
    fn content_of_a_folder_causes_no_warning() {
        for paths in [["./", "./pgdata/1"], ["base/1", "global/1"], ["base/1", "PG_VERSION"]] {
            assert_eq!(warning_for(&paths), None, "{paths:?}");
        }
    }
}
