//! Lists the paths in a sent folder that count as data, with the reasons.

use std::{
    collections::VecDeque,
    fs, io,
    path::{Path, PathBuf},
};

use protocol::swarm::{DataPath, SentFolderRecord, data_path::Reason};

use super::{NodeFiles, as_path, filled_folders::FilledFolders};

/// How many paths of one volume are listed.
const PATHS_MAX: usize = 20;

/// How many folders are examined for files of tasks.
const EXAMINED_MAX: usize = 2_000;

/// Returns the data in the volume at `top`, whose files are `files`. Outer folders come first.
pub(crate) fn data_paths(
    record: &SentFolderRecord,
    files: &dyn NodeFiles,
    top: &Path,
) -> io::Result<Vec<DataPath>> {
    let described = |path: &Path, reason: Reason| DataPath {
        path: path.display().to_string(),
        reason: reason.into(),
    };

    let declared = record.rules.iter().flat_map(|rules| &rules.data_paths);
    let mut paths = Vec::from_iter(declared.map(|path| described(as_path(path), Reason::Declared)));

    if record.versions.is_empty() {
        paths.push(described(Path::new(""), Reason::UnknownContent));
    } else if record.began_empty {
        paths.push(described(Path::new(""), Reason::BeganEmpty));
    } else {
        let ignored = record.ignored_data.iter().map(|path| as_path(path));
        paths.extend(ignored.map(|path| described(path, Reason::IgnoredAndWritten)));

        let filled = filled_folders(record, files, top)?;
        paths.extend(filled.iter().map(|path| described(path, Reason::FilledByTasks)));
    }

    let mut outermost = Vec::<DataPath>::new();
    for found in paths {
        let is_covered =
            outermost.iter().any(|outer| Path::new(&found.path).starts_with(&outer.path));
        if !is_covered && outermost.len() < PATHS_MAX {
            outermost.push(found);
        }
    }
    Ok(outermost)
}

/// Searches the volume level by level for the folders that tasks have filled.
fn filled_folders(
    record: &SentFolderRecord,
    files: &dyn NodeFiles,
    top: &Path,
) -> io::Result<Vec<PathBuf>> {
    let mut judge = FilledFolders::new(files, record)?;
    let mut unexamined = VecDeque::from([PathBuf::new()]);
    let mut filled = Vec::new();

    for _ in 0..EXAMINED_MAX {
        let Some(folder) = unexamined.pop_front() else { break };
        if judge.examine(&folder)? {
            filled.push(folder);
            continue;
        }

        // A task may delete a folder meanwhile. A link has a type of its own, and so is not followed.
        let entries = fs::read_dir(top.join(&folder)).into_iter().flatten().flatten();
        let inner = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        let room = EXAMINED_MAX - unexamined.len();
        unexamined.extend(inner.take(room).map(|entry| folder.join(entry.file_name())));
    }
    Ok(filled)
}
