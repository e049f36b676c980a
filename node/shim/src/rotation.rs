//! The output files of a task: a limited number of files of limited size.
//!
//! The files are numbered from 1 and never renamed, so that the position of a reader (number and offset)
//! stays valid. The oldest file is removed when a new one is created.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, BufWriter, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use super::output::{ENCODED_LINE_BYTES_MAX, OutputLine};

/// The size of the write buffer: more than the longest line, so that a line is buffered completely or not at
/// all. Only the part that was used occupies memory.
const BUFFER_BYTES: usize = ENCODED_LINE_BYTES_MAX + 1;

/// The limits of the output that is kept.
#[derive(Clone, Copy, Debug)]
pub(super) struct RotationLimits {
    /// The maximum size of one file, in bytes.
    pub(super) file_bytes_max: u64,
    /// The maximum number of files; at least one is kept.
    pub(super) files_max: u32,
}

/// The output files of one task, of which the newest is open.
pub(super) struct OutputFiles {
    folder: PathBuf,
    limits: RotationLimits,
    file: BufWriter<File>,
    number: u64,
    bytes: u64,
    line: Vec<u8>,
}

impl OutputFiles {
    /// Creates the first file in a directory without output.
    pub(super) fn begin(folder: PathBuf, limits: RotationLimits) -> io::Result<Self> {
        let file = begin_file(&folder, 1)?;
        Ok(Self { folder, limits, file, number: 1, bytes: 0, line: Vec::new() })
    }

    /// Appends a line. A line that cannot be written is lost, because a full disk must neither block nor end
    /// the task.
    pub(super) fn append(&mut self, line: &OutputLine) {
        self.line.clear();
        line.encode(&mut self.line);
        let bytes = self.line.len() as u64;
        let full = self.bytes > 0 && self.bytes + bytes > self.limits.file_bytes_max;
        if full && self.begin_next().is_err() {
            return;
        }
        if self.file.write_all(&self.line).is_ok() {
            self.bytes += bytes;
        }
    }

    /// Writes the buffered lines to the file.
    pub(super) fn flush(&mut self) {
        // Data that cannot be written stays in the buffer and is written first the next time.
        self.file.flush().ok();
    }

    fn begin_next(&mut self) -> io::Result<()> {
        self.file.flush()?;
        let number = self.number + 1;
        self.file = begin_file(&self.folder, number)?;
        self.number = number;
        self.bytes = 0;
        let kept = u64::from(self.limits.files_max.max(1));
        if let Some(oldest) = number.checked_sub(kept).filter(|number| *number > 0) {
            fs::remove_file(self.folder.join(oldest.to_string())).ok();
        }
        Ok(())
    }
}

fn begin_file(folder: &Path, number: u64) -> io::Result<BufWriter<File>> {
    let file = OpenOptions::new()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(folder.join(number.to_string()))?;
    Ok(BufWriter::with_capacity(BUFFER_BYTES, file))
}

#[cfg(test)]
mod tests {
    use time::UtcDateTime;

    use super::{super::output::Stream, *};

    fn line(text: &str) -> OutputLine {
        let at = UtcDateTime::UNIX_EPOCH;
        OutputLine { at, stream: Stream::Stdout, whole: true, bytes: text.as_bytes().to_vec() }
    }

    fn kept(folder: &Path) -> Vec<(u64, Vec<u8>)> {
        let mut files: Vec<_> = fs::read_dir(folder)
            .unwrap()
            .map(|entry| {
                let entry = entry.unwrap();
                let number = entry.file_name().to_str().unwrap().parse().unwrap();
                (number, fs::read(entry.path()).unwrap())
            })
            .collect();
        files.sort();
        files
    }

    #[test]
    fn files_and_their_length_are_bounded() {
        let folder = tempfile::tempdir().unwrap();
        let limits = RotationLimits { file_bytes_max: 200, files_max: 3 };
        let mut files = OutputFiles::begin(folder.path().into(), limits).unwrap();
        for number in 0..100 {
            files.append(&line(&format!("line {number}")));
        }
        files.flush();
        let kept = kept(folder.path());
        assert_eq!(kept.len(), 3);
        let last = kept.last().unwrap();
        assert!(last.1.ends_with(b"line 99\n"));
        for (number, bytes) in &kept {
            assert!(bytes.len() <= 200, "file {number} has {} bytes", bytes.len());
            for line in bytes.strip_suffix(b"\n").unwrap().split(|byte| *byte == b'\n') {
                OutputLine::decode(line).expect("no line is spread over two files");
            }
        }
        let numbers: Vec<_> = kept.iter().map(|(number, _)| *number).collect();
        assert_eq!(numbers, [last.0 - 2, last.0 - 1, last.0]);
    }

    #[test]
    fn a_line_longer_than_a_file_is_kept() {
        let folder = tempfile::tempdir().unwrap();
        let limits = RotationLimits { file_bytes_max: 10, files_max: 0 };
        let mut files = OutputFiles::begin(folder.path().into(), limits).unwrap();
        files.append(&line("first"));
        files.append(&line("second"));
        files.flush();
        let kept = kept(folder.path());
        assert_eq!(kept.len(), 1);
        assert!(kept[0].1.ends_with(b"second\n"));
    }

    #[test]
    fn missing_directory_does_not_cause_a_panic() {
        let folder = tempfile::tempdir().unwrap();
        let limits = RotationLimits { file_bytes_max: 100, files_max: 2 };
        let mut files = OutputFiles::begin(folder.path().join("."), limits).unwrap();
        folder.close().unwrap();
        for _ in 0..100 {
            files.append(&line("lost"));
            files.flush();
        }
    }
}
