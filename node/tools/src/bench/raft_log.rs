//! How much a manager on this machine has written to its raft log.

use std::{
    fs,
    path::{Path, PathBuf},
};

use procfs::process::{FDTarget, Process};

/// A position in the raft log of a manager.
#[derive(Debug)]
pub(super) struct LogPosition {
    directory: PathBuf,
    segment: u64,
    offset: u64,
}

impl LogPosition {
    /// Returns the end of a log: that of the first of these processes whose files are accessible.
    pub(super) fn end_of(pids: &[i32]) -> Option<Self> {
        Self::end_in(pids.iter().find_map(|pid| directory(*pid))?)
    }

    fn end_in(directory: PathBuf) -> Option<Self> {
        let segment = last_segment(&directory)?;
        let offset = written(&directory, segment)?;
        Some(Self { directory, segment, offset })
    }

    /// Returns how many bytes were written since. `None` if some of them are already deleted.
    pub(super) fn bytes_since(&self) -> Option<u64> {
        let segments = self.segment..=last_segment(&self.directory)?;
        let bytes: Option<u64> = segments.map(|segment| written(&self.directory, segment)).sum();
        bytes?.checked_sub(self.offset)
    }
}

/// Returns the raft directory of a manager. The process keeps its segments open.
fn directory(pid: i32) -> Option<PathBuf> {
    let mut files = Process::new(pid).ok()?.fd().ok()?.flatten();
    files.find_map(|file| {
        let FDTarget::Path(path) = file.target else { return None };
        number(&path)?;
        path.parent().map(Path::to_owned)
    })
}

fn last_segment(directory: &Path) -> Option<u64> {
    let files = fs::read_dir(directory).ok()?.flatten();
    files.filter_map(|file| number(&file.path())).max()
}

fn file_name(segment: u64) -> String {
    format!("{segment:016x}.log")
}

/// Returns the number of a segment; `None` for other files.
fn number(path: &Path) -> Option<u64> {
    let name = path.file_name()?.to_str()?;
    let segment = u64::from_str_radix(name.strip_suffix(".log")?, 16).ok()?;
    (name == file_name(segment)).then_some(segment)
}

/// Returns the size of the written part of a segment. The rest is allocated in advance, and zero.
fn written(directory: &Path, segment: u64) -> Option<u64> {
    let bytes = fs::read(directory.join(file_name(segment))).ok()?;
    let last = bytes.iter().rposition(|byte| *byte != 0)?;
    Some(last as u64 + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_counted_across_segments() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let write = |name: &str, bytes: &[u8]| {
            fs::write(folder.path().join(name), bytes).expect("it can be written");
        };
        write(&file_name(10), &[1, 2, 0, 0]);
        write("000000000000000b.log.new", &[3; 8]);
        write("swarmd.log", &[3; 8]);
        let before = LogPosition::end_in(folder.path().to_owned()).expect("there is a segment");
        assert_eq!(before.bytes_since(), Some(0));
        write(&file_name(10), &[1, 2, 3, 0]);
        write(&file_name(11), &[1, 0, 3, 0, 0]);
        assert_eq!(before.bytes_since(), Some(1 + 3));
        fs::remove_file(folder.path().join(file_name(10))).expect("it can be removed");
        assert_eq!(before.bytes_since(), None);
    }
}
