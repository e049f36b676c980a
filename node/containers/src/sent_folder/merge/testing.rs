//! Merges folders that are maps, for the model of a project's data.

use std::{collections::BTreeMap, io, path::Path};

use bytes::Bytes;
use protocol::swarm::{FolderAnnouncement, FolderListing, ListedEntry, SentFolderRecord};

use super::{FoundEntry, Merge, MergeRequest, NodeFiles, as_path};
use crate::sent_folder::logic::{Need, TaskWish, need};

/// A unique token for the content of each file, by its path in a folder.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Tokens(pub(crate) BTreeMap<String, u32>);

impl Tokens {
    fn listing(&self) -> FolderListing {
        let entries = self.0.iter().map(|(path, token)| entry(path.as_bytes(), *token));
        FolderListing::new(entries.collect())
    }

    /// Returns the record of a volume that these files have filled.
    pub(crate) fn first_record(&self) -> SentFolderRecord {
        let began_empty = self.0.is_empty();
        SentFolderRecord { versions: vec![self.listing()], began_empty, ..Default::default() }
    }

    /// Brings the `wanted` files into this volume. Returns the paths whose changes are withheld, or `None` if any is contested.
    pub(crate) fn merge(
        &mut self,
        record: &mut SentFolderRecord,
        wanted: &Self,
    ) -> Option<Vec<Bytes>> {
        let request = MergeRequest { record, wanted: &wanted.listing(), overwrites: false };
        let merge = Merge::plan(request, self).expect("a map cannot fail");
        if !merge.contested.is_empty() {
            return None;
        }

        for path in merge.steps.keys() {
            let path = String::from_utf8_lossy(path).into_owned();
            match wanted.0.get(&path) {
                Some(token) => self.0.insert(path, *token),
                None => self.0.remove(&path),
            };
        }

        if merge.is_needed(record) {
            merge.record_end(record);
        } else {
            merge.record_data(record);
        }
        Some(merge.withheld.into_iter().collect())
    }

    /// Announces the `wanted` files, and starts a run on this volume. Returns as [`Self::merge`] does.
    pub(crate) fn merge_for_run(
        &mut self,
        record: &mut SentFolderRecord,
        wanted: &Self,
    ) -> Option<Vec<Bytes>> {
        let wish = TaskWish { service: None, image: "edited".to_owned(), restoration: 0 };
        let announcement = FolderAnnouncement { image: wish.image.clone(), ..Default::default() };
        let announced = SentFolderRecord {
            image: "deployed".to_owned(),
            announcement: Some(announcement),
            ..record.clone()
        };

        if need(&announced, &wish, 0) == Need::Nothing {
            return Some(Vec::new());
        }
        self.merge(record, wanted)
    }
}

fn entry(path: &[u8], token: u32) -> ListedEntry {
    ListedEntry::file(path, &token.to_be_bytes(), 0)
}

impl NodeFiles for Tokens {
    fn find(&self, path: &[u8]) -> io::Result<FoundEntry> {
        let token = self.0.get(&*String::from_utf8_lossy(path));
        Ok(token.map_or(FoundEntry::Absent, |token| FoundEntry::Listed(entry(path, *token))))
    }

    fn is_open_for_writing(&self, _: &[u8]) -> bool {
        false
    }

    fn has_file_directly_in(
        &self,
        folder: &[u8],
        counts: &dyn Fn(&Path) -> bool,
    ) -> io::Result<bool> {
        let mut files = self.0.keys().map(Path::new);
        Ok(files.any(|file| file.parent() == Some(as_path(folder)) && counts(file)))
    }

    fn may_have_journal_in(&self, folder: &[u8]) -> bool {
        let is_journal = |file: &Path| super::has_journal_ending(&super::to_bytes(file));
        self.has_file_directly_in(folder, &is_journal).expect("a map cannot fail")
    }

    fn paths_below(&self, _: &[u8]) -> io::Result<Vec<Bytes>> {
        Ok(Vec::new())
    }
}
