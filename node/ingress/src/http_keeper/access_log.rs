//! The file of the HTTP access log. The daemon writes it, because the proxy runs without the right
//! to write the file.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use node_os::atomic_file::MODE_PRIVATE;

/// The size at which the access log replaces its one predecessor, `.1`.
const LOG_BYTES_MAX: u64 = 32 << 20;

/// Appends lines to the log. A full log is first renamed from `NAME` to `NAME.1`, so that at most
/// two files use the disk. Without lines, as when the access log is turned off, no file is created.
pub(super) fn append(path: &Path, lines: &[u8]) -> io::Result<()> {
    if lines.is_empty() {
        return Ok(());
    }

    let is_full =
        fs::metadata(path).is_ok_and(|log| log.len() + lines.len() as u64 > LOG_BYTES_MAX);
    if is_full {
        fs::rename(path, path.with_added_extension("1"))?;
    }

    File::options().append(true).create(true).mode(MODE_PRIVATE).open(path)?.write_all(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_access_log_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log");
        File::create(&path).unwrap().set_len(LOG_BYTES_MAX).unwrap();

        append(&path, b"new").unwrap();

        assert_eq!(path.with_extension("1").metadata().unwrap().len(), LOG_BYTES_MAX);
        assert_eq!(fs::read(&path).unwrap(), b"new");
    }
}
