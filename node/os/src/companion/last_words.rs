//! The standard error of a companion. It is a file, because a pipe would need a running daemon to
//! read the pipe. The end of the file is called the companion's last words: the daemon logs that
//! text when the companion ends or fails to answer.

use std::{
    fmt,
    fs::File,
    io::{self, Write},
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::Path,
    process::Stdio,
};

use nix::{sys::stat::fstat, unistd::ftruncate};

use crate::atomic_file::MODE_PRIVATE;

/// The longest line that a companion writes, and how much of the file's end the daemon logs.
pub(super) const LAST_WORDS_BYTES_MAX: usize = 1024;

/// The size that the lines of a companion do not exceed together.
pub(super) const KEPT_BYTES_MAX: usize = 16 << 10;

/// Appends a line to the standard error of this process. A full file is emptied first, because a
/// companion can survive any number of panics, and the newest panic matters most.
pub(super) fn write_line(text: &str) {
    let end = text.floor_char_boundary(LAST_WORDS_BYTES_MAX - "\n".len());
    let line = format!("{}\n", &text[..end]);

    let mut stderr = io::stderr().lock();
    let used_bytes = fstat(&stderr).map_or(0, |file| file.st_size as usize);
    if used_bytes + line.len() > KEPT_BYTES_MAX {
        ftruncate(&stderr, 0).ok();
    }
    stderr.write_all(line.as_bytes()).ok();
}

/// The daemon's handle on the standard error of a companion, or `None` if there is no file.
pub(super) struct StderrFile(Option<File>);

impl StderrFile {
    /// Creates the file. A failure, as on a full disk, must not keep the companion from starting.
    pub(super) fn create(path: &Path) -> Self {
        let mut options = File::options();
        options.read(true).append(true).create_new(true).mode(MODE_PRIVATE);
        Self(options.open(path).ok())
    }

    /// Opens the file of a companion that was started earlier. Release 0.3 created no such file.
    pub(super) fn open(path: &Path) -> Self {
        Self(File::open(path).ok())
    }

    /// Returns the stream that the companion gets as its standard error.
    pub(super) fn for_child(&self) -> io::Result<Stdio> {
        match &self.0 {
            Some(file) => Ok(file.try_clone()?.into()),
            None => Ok(Stdio::null()),
        }
    }

    /// Returns the end of the file. A missing or unreadable file has no words.
    pub(super) fn last_words(&self) -> LastWords {
        let tail = self.0.as_ref().and_then(|file| read_tail(file).ok()).unwrap_or_default();
        LastWords(String::from_utf8_lossy(&tail).trim().to_owned())
    }
}

/// Reads the end of a file, at most `LAST_WORDS_BYTES_MAX` bytes.
fn read_tail(file: &File) -> io::Result<Vec<u8>> {
    let start = file.metadata()?.len().saturating_sub(LAST_WORDS_BYTES_MAX as u64);

    let mut tail = vec![0; LAST_WORDS_BYTES_MAX];
    let length = file.read_at(&mut tail, start)?;
    tail.truncate(length);
    Ok(tail)
}

/// The end of what a companion has written to its standard error.
pub(super) struct LastWords(String);

impl LastWords {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for LastWords {
    /// Quotes and escapes the text. A panic message may contain a client's input, and a line break
    /// in that input could otherwise forge a line of the daemon's log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}
