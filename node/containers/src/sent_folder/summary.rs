//! Describes a merge for the client, in a bounded size.

use bytes::Bytes;
use protocol::swarm::{
    FolderComparison, FolderListing, MergeSummary, PathSample, SentFolderRecord,
    folder_comparison::State,
};

use super::merge::{FileAction, FoundEntry, Merge, as_path};

/// How many paths of each kind are named.
pub(super) const NAMED_PATHS_MAX: usize = 5;

/// Returns the answer to a preview.
pub(super) fn comparison(
    merge: &Merge,
    record: &SentFolderRecord,
    wanted: &FolderListing,
) -> FolderComparison {
    // An emptied folder changes nothing, but the client must say so.
    let is_emptied = !wanted.has_files() && record.versions.iter().any(FolderListing::has_files);

    let state = if record.versions.is_empty() {
        State::Unknown
    } else if !merge.contested.is_empty() {
        State::Changed
    } else if is_emptied || merge.is_needed(record) {
        State::Outdated
    } else {
        State::Current
    };

    let is_file = |path: &&Bytes| {
        let found = &merge.steps[*path].found;
        *found != FoundEntry::Absent && !found.is_folder()
    };
    let summary = MergeSummary {
        replaced: sample(merge.paths_with(FileAction::Write).filter(is_file)),
        deleted: sample(merge.paths_with(FileAction::Remove).filter(is_file)),
        withheld: sample(merge.withheld.iter()),
        missing: sample(merge.missing.iter()),
        contested: sample(merge.contested.iter()),
    };

    FolderComparison {
        state: state.into(),
        image: record.image.clone(),
        merge: Some(summary.into()),
        ..Default::default()
    }
}

fn sample<'p>(paths: impl Iterator<Item = &'p Bytes>) -> Option<PathSample> {
    let paths = Vec::from_iter(paths.map(|path| as_path(path)));
    let common = paths
        .first()?
        .ancestors()
        .find(|outer| paths.iter().all(|path| path.starts_with(outer)))?;

    Some(PathSample {
        first: paths.iter().take(NAMED_PATHS_MAX).map(|path| path.display().to_string()).collect(),
        count: paths.len() as u64,
        common: common.display().to_string(),
    })
}
