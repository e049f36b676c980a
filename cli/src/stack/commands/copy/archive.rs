//! The tar archives of `cp`. Each has one file or folder at its top.

use std::{
    error::Error,
    fs,
    io::{self, Read, Write},
    iter,
    os::unix::fs::{FileTypeExt, MetadataExt, chown},
    path::{Component, Path, PathBuf},
};

use nix::{sys::stat::Mode, unistd::mkfifo};
use rustix::fs::{lstat, major, minor};
use tempfile::TempDir;
use walkdir::WalkDir;

use crate::stack::archived_file::append_whole_file;

/// The setuid and setgid bits.
const SET_ID_BITS: u32 = 0o6000;

/// Who owns unpacked files.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Owners {
    ThisUser,
    OfArchive,
}

/// Writes an archive in which `source` has another name. An empty name stands for only the content of a folder.
pub(super) fn pack(source: &Path, name: &Path, output: impl Write) -> io::Result<()> {
    let mut archive = tar::Builder::new(output);
    archive.follow_symlinks(false);
    archive.sparse(false);

    for entry in WalkDir::new(source).follow_root_links(false) {
        let entry = entry.map_err(|error| with_cause(error.into()))?;
        let inner = entry.path().strip_prefix(source).map_err(io::Error::other)?;
        let archived_name = PathBuf::from_iter(name.iter().chain(inner));

        if archived_name.as_os_str().is_empty() {
            continue;
        }

        // The caller names only the source.
        let with_name = |error: io::Error| match entry.depth() {
            0 => error,
            _ => io::Error::new(error.kind(), format!("{}: {error}", inner.display())),
        };
        append(&mut archive, entry.path(), &archived_name).map_err(with_name)?;
    }
    archive.into_inner()?.flush()
}

/// Adds one entry, without the content of a folder. The library would give a pipe or a device its local path as its name.
fn append(archive: &mut tar::Builder<impl Write>, path: &Path, name: &Path) -> io::Result<()> {
    let found = path.symlink_metadata()?;
    let kind = found.file_type();
    if kind.is_dir() || kind.is_symlink() {
        return archive.append_path_with_name(path, name);
    }

    if kind.is_socket() {
        return Err(io::Error::other("it is a socket: copy the other files"));
    }
    if kind.is_file() {
        return append_whole_file(archive, path, name);
    }

    let device = lstat(path)?.st_rdev;
    let mut header = tar::Header::new_gnu();
    header.set_metadata(&found);
    header.set_device_major(major(device))?;
    header.set_device_minor(minor(device))?;
    archive.append_data(&mut header, name, io::empty())
}

/// The files of an archive from a container. It may contain links that lead outside of its target. So it is unpacked in an
/// empty temporary folder, and its files are then moved into place without following any link.
pub(super) struct UnpackedFiles {
    _scratch: TempDir,
    /// The first entry, a file or a folder; `None` for an empty archive.
    top: Option<PathBuf>,
    target: PathBuf,
}

impl UnpackedFiles {
    /// Unpacks an archive whose first entry is to end up at the path `target`.
    pub(super) fn unpack(input: impl Read, target: &Path, owners: Owners) -> io::Result<Self> {
        if target.metadata().is_ok_and(|found| !found.is_file() && !found.is_dir()) {
            return Err(io::Error::other(
                "it is neither a file nor a folder; `swarmctl exec SERVICE cat PATH` prints a file",
            ));
        }

        // The files are moved by renaming, so the temporary folder must be on the file system of `target`.
        let scratch_parent =
            if is_folder(target) { target } else { target.parent().unwrap_or(target) };
        let scratch = tempfile::tempdir_in(Path::new(".").join(scratch_parent))?;
        let folder = scratch.path().join("archive");
        fs::create_dir(&folder)?;

        let mut archive = tar::Archive::new(input);
        archive.set_preserve_permissions(true);
        archive.set_preserve_ownerships(owners == Owners::OfArchive);
        if owners == Owners::ThisUser {
            // With these bits, a program of the container would run with the rights of this user.
            archive.set_mask(SET_ID_BITS);
        }
        // Where case is ignored, as on macOS, `A` would silently replace `a`.
        archive.set_overwrite(false);

        let top = unpack_entries(&mut archive, &folder).map_err(with_cause)?;
        Ok(Self { _scratch: scratch, top, target: target.to_owned() })
    }

    /// A folder is merged into an existing one. An empty archive changes nothing.
    pub(super) fn move_into_place(self) -> io::Result<()> {
        match &self.top {
            Some(top) => merge(top, &self.target),
            None => Ok(()),
        }
    }
}

/// Unpacks all entries in a folder, and returns the path of the first. The library's own loop cannot be used, because it
/// leaves an empty file for each FIFO.
fn unpack_entries(
    archive: &mut tar::Archive<impl Read>,
    folder: &Path,
) -> io::Result<Option<PathBuf>> {
    let mut top = None;
    let mut inner_folders = Vec::new();

    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        top.get_or_insert_with(|| folder.join(path.file_name().unwrap_or_default()));

        let kind = entry.header().entry_type();
        if kind.is_dir() {
            inner_folders.push(entry);
            continue;
        }
        entry.unpack_in(folder)?;

        // The library has checked only such a path, and has skipped or changed any other.
        let is_plain =
            path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
        if kind.is_fifo() && is_plain {
            replace_by_fifo(&folder.join(path))?;
        }
    }

    // The mode of a folder may forbid changes, so it is set after its content.
    inner_folders.sort_by(|one, other| other.path_bytes().cmp(&one.path_bytes()));
    for mut entry in inner_folders {
        entry.unpack_in(folder)?;
    }
    Ok(top)
}

/// The text of an error of the library names only the failed step, and not its cause, such as a full disk.
fn with_cause(error: io::Error) -> io::Error {
    let causes = iter::successors(error.source(), |&cause| cause.source());
    let Some(cause) = causes.last() else { return error };

    io::Error::new(error.kind(), format!("{error}: {cause}"))
}

/// Whether a path is a folder, and no link to one.
fn is_folder(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|found| found.is_dir())
}

fn replace_by_fifo(path: &Path) -> io::Result<()> {
    let stand_in = path.symlink_metadata()?;

    fs::remove_file(path)?;
    mkfifo(path, Mode::empty())?;
    chown(path, Some(stand_in.uid()), Some(stand_in.gid()))?;
    fs::set_permissions(path, stand_in.permissions())
}

fn merge(source: &Path, target: &Path) -> io::Result<()> {
    if !is_folder(source) || !is_folder(target) {
        return fs::rename(source, target);
    }

    for entry in fs::read_dir(source)? {
        let entry = entry?;
        merge(&entry.path(), &target.join(entry.file_name()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{fs::File, os::unix::fs::symlink};

    use super::*;

    fn packed(source: &Path) -> Vec<u8> {
        let mut archive = Vec::new();
        pack(source, Path::new("top"), &mut archive).unwrap();
        archive
    }

    fn unpack(archive: &[u8], target: &Path, owners: Owners) -> io::Result<()> {
        UnpackedFiles::unpack(archive, target, owners)?.move_into_place()
    }

    #[test]
    fn link_from_an_earlier_copy_leads_no_file_out_of_the_target() {
        let root = tempfile::tempdir().unwrap();
        let [source, target, outside] =
            ["source", "target", "outside"].map(|name| root.path().join(name));
        for folder in [&source.join("inner"), &target, &outside] {
            fs::create_dir_all(folder).unwrap();
        }
        fs::write(source.join("inner/file"), "").unwrap();
        symlink(&outside, target.join("inner")).unwrap();

        let file = packed(&source);

        assert!(unpack(&file, &target, Owners::ThisUser).is_err());
        assert!(!outside.join("file").exists());
    }

    #[test]
    fn nothing_is_unpacked_behind_a_link_at_the_target() {
        let root = tempfile::tempdir().unwrap();
        let [source, target, outside] =
            ["source", "target", "outside"].map(|name| root.path().join(name));
        fs::write(&source, "").unwrap();
        fs::create_dir(&outside).unwrap();
        symlink(&outside, &target).unwrap();
        File::open(&outside).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();

        let file = packed(&source);
        unpack(&file, &target, Owners::ThisUser).unwrap();

        assert_eq!(outside.metadata().unwrap().mtime(), 0);
    }

    /// Unpacks a folder with one empty entry of this user, and returns what the entry has become.
    fn unpacked(kind: tar::EntryType, mode: u32, owners: Owners) -> fs::Metadata {
        let root = tempfile::tempdir().unwrap();
        let target = root.path().join("target");

        let mut header = tar::Header::new_gnu();
        header.set_metadata(&root.path().metadata().unwrap());
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_size(0);
        let mut archive = tar::Builder::new(Vec::new());
        archive.append_dir("top", root.path()).unwrap();
        archive.append_data(&mut header, "top/entry", io::empty()).unwrap();
        let file = archive.into_inner().unwrap();

        unpack(&file, &target, owners).unwrap();
        target.join("entry").metadata().unwrap()
    }

    #[test]
    fn file_that_grows_is_packed_with_its_first_length() {
        /// Appends to a file for each part of the archive, as a logging program would.
        struct Appender {
            file: File,
            archive: Vec<u8>,
        }
        impl Write for Appender {
            fn write(&mut self, data: &[u8]) -> io::Result<usize> {
                self.file.write_all(b"+")?;
                self.archive.write(data)
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("log");

        for (source, name) in [(&*log, "log"), (folder.path(), "")] {
            let mut output = Appender { file: File::create(&log).unwrap(), archive: Vec::new() };

            pack(source, Path::new(name), &mut output).unwrap();

            assert!(
                output.archive[512..].iter().all(|byte| *byte == 0),
                "only the end follows the header"
            );
        }
    }

    #[test]
    fn fifo_and_link_in_a_folder_keep_their_kinds_and_names() {
        let root = tempfile::tempdir().unwrap();
        let [source, target] = ["source", "target"].map(|name| root.path().join(name));
        fs::create_dir(&source).unwrap();
        mkfifo(&source.join("pipe"), Mode::S_IRUSR).unwrap();
        symlink("..", source.join("link")).unwrap();

        unpack(&packed(&source), &target, Owners::ThisUser).unwrap();

        assert!(target.join("pipe").metadata().unwrap().file_type().is_fifo());
        assert_eq!(target.join("link").read_link().unwrap(), Path::new(".."));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn device_is_packed_with_its_name_and_numbers() {
        let archive = packed(Path::new("/dev/null"));

        let header = tar::Header::from_byte_slice(&archive[..512]);
        assert_eq!(header.path().unwrap(), Path::new("top"));
        assert_eq!(header.entry_type(), tar::EntryType::Char);
        assert_eq!(header.device_major().unwrap(), Some(1));
        assert_eq!(header.device_minor().unwrap(), Some(3));
    }

    #[test]
    fn failed_packing_names_the_entry_and_the_cause() {
        let folder = tempfile::tempdir().unwrap();
        std::os::unix::net::UnixListener::bind(folder.path().join("api")).unwrap();
        let error_of = |source: &Path| pack(source, Path::new("top"), io::sink()).unwrap_err();

        assert!(error_of(folder.path()).to_string().starts_with("api: it is a socket"));
        assert!(error_of(&folder.path().join("gone")).to_string().contains("No such file"));
    }

    #[test]
    fn fifo_is_kept() {
        let pipe = unpacked(tar::EntryType::Fifo, 0o640, Owners::ThisUser);

        assert!(pipe.file_type().is_fifo());
        assert_eq!(pipe.mode() & 0o7777, 0o640);
    }

    #[test]
    fn setuid_and_setgid_bits_are_kept_only_with_the_owners() {
        for (kind, mode, owners, expected) in [
            (tar::EntryType::Regular, 0o6755, Owners::ThisUser, 0o755),
            (tar::EntryType::Directory, 0o3777, Owners::ThisUser, 0o1777),
            (tar::EntryType::Regular, 0o6755, Owners::OfArchive, 0o6755),
        ] {
            assert_eq!(unpacked(kind, mode, owners).mode() & 0o7777, expected, "{mode:o}");
        }
    }

    #[test]
    fn socket_or_device_is_not_replaced() {
        let root = tempfile::tempdir().unwrap();
        let [source, target] = ["source", "target"].map(|name| root.path().join(name));
        fs::write(&source, "").unwrap();
        let _listener = std::os::unix::net::UnixListener::bind(&target).unwrap();

        let file = packed(&source);

        assert!(unpack(&file, &target, Owners::ThisUser).is_err());
    }

    #[test]
    fn failed_unpacking_names_its_cause() {
        let root = tempfile::tempdir().unwrap();
        let [source, target] = ["source", "target"].map(|name| root.path().join(name));
        fs::write(&source, "").unwrap();
        let mut archive = tar::Builder::new(Vec::new());
        archive.append_path_with_name(&source, "a".repeat(300)).unwrap();
        let file = archive.into_inner().unwrap();

        let error = unpack(&file, &target, Owners::ThisUser).unwrap_err();

        assert!(error.to_string().contains("File name too long"), "{error}");
    }

    /// A file system that ignores case sees `a` and `A` in this way.
    #[test]
    fn two_files_with_one_name_are_refused() {
        let root = tempfile::tempdir().unwrap();
        let [source, target] = ["source", "target"].map(|name| root.path().join(name));
        fs::write(&source, "").unwrap();

        let mut archive = tar::Builder::new(Vec::new());
        archive.append_dir("top", root.path()).unwrap();
        archive.append_path_with_name(&source, "top/a").unwrap();
        archive.append_path_with_name(&source, "top/a").unwrap();
        let file = archive.into_inner().unwrap();

        assert!(unpack(&file, &target, Owners::ThisUser).is_err());
        assert!(!target.exists());
    }
}
