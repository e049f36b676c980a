//! The tar archives of `cp`. Each has one file or folder at its top.

use std::{
    fs::{self, File, Permissions},
    io::{self, BufReader, BufWriter, Seek},
    os::unix::fs::{MetadataExt, PermissionsExt, chown},
    path::{Component, Path},
};

use nix::{sys::stat::Mode, unistd::mkfifo};

use crate::image::archive::scratch_file;

/// The library copies in steps of 8 KiB, and each would be a system call.
const BUFFER_BYTES: usize = 256 << 10;

/// The setuid and setgid bits.
const SET_ID_BITS: u32 = 0o6000;

/// Who owns unpacked files.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Owners {
    ThisUser,
    OfArchive,
}

/// Returns an archive in which `source` has another name. An empty name stands for only the content of a folder.
pub(super) fn pack(source: &Path, name: &Path) -> io::Result<File> {
    let mut archive = tar::Builder::new(BufWriter::with_capacity(BUFFER_BYTES, scratch_file()?));
    archive.follow_symlinks(false);
    archive.sparse(false);

    if source.symlink_metadata()?.is_dir() {
        archive.append_dir_all(name, source)?;
    } else {
        archive.append_path_with_name(source, name)?;
    }
    Ok(archive.into_inner()?.into_inner()?)
}

/// Unpacks a tar archive, so that its first entry, a file or a folder, ends up at the path `target`. A folder is merged
/// into an existing one. An empty archive changes nothing.
///
/// The archive comes from a container, and may contain links that lead outside of `target`. So it is unpacked in an empty
/// temporary folder, and its files are then moved into place without following any link.
pub(super) fn unpack(mut file: File, target: &Path, owners: Owners) -> io::Result<()> {
    let top_name = match tar::Archive::new(&file).entries()?.next() {
        Some(first) => first?.path()?.file_name().unwrap_or_default().to_owned(),
        None => return Ok(()),
    };
    file.rewind()?;

    if target.metadata().is_ok_and(|found| !found.is_file() && !found.is_dir()) {
        return Err(io::Error::other(
            "it is neither a file nor a folder; `swarmctl exec SERVICE cat PATH` prints a file",
        ));
    }

    // The files are moved by renaming, so the temporary folder must be on the file system of `target`.
    let scratch_parent = if is_folder(target) { target } else { target.parent().unwrap_or(target) };
    let scratch = tempfile::tempdir_in(Path::new(".").join(scratch_parent))?;
    let unpacked = scratch.path().join("archive");

    let mut archive = tar::Archive::new(BufReader::with_capacity(BUFFER_BYTES, &file));
    archive.set_preserve_permissions(true);
    archive.set_preserve_ownerships(owners == Owners::OfArchive);
    if owners == Owners::ThisUser {
        // With these bits, a program of the container would run with the rights of this user.
        archive.set_mask(SET_ID_BITS);
    }
    // Where case is ignored, as on macOS, `A` would silently replace `a`.
    archive.set_overwrite(false);
    archive.unpack(&unpacked)?;

    // The tar library unpacks each FIFO as an empty file, so a second pass replaces those.
    file.rewind()?;
    restore_fifos(&file, &unpacked)?;

    merge(&unpacked.join(top_name), target)
}

/// Whether a path is a folder, and no link to one.
fn is_folder(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|found| found.is_dir())
}

/// Replaces the empty files that the library has unpacked for FIFOs.
fn restore_fifos(file: &File, unpacked: &Path) -> io::Result<()> {
    for entry in tar::Archive::new(file).entries_with_seek()? {
        let entry = entry?;
        let inner = entry.path()?;

        // The library has checked only such a path, and has skipped or changed any other.
        let is_plain =
            inner.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
        if !entry.header().entry_type().is_fifo() || !is_plain {
            continue;
        }

        replace_by_fifo(&unpacked.join(inner))?;
    }
    Ok(())
}

fn replace_by_fifo(path: &Path) -> io::Result<()> {
    let stand_in = path.symlink_metadata()?;

    // The folder already has its final mode, which may forbid changes.
    let folder = path.parent().unwrap_or(path);
    let final_mode = folder.metadata()?.permissions();
    fs::set_permissions(folder, Permissions::from_mode(0o700))?;

    fs::remove_file(path)?;
    mkfifo(path, Mode::empty())?;
    chown(path, Some(stand_in.uid()), Some(stand_in.gid()))?;
    fs::set_permissions(path, stand_in.permissions())?;

    fs::set_permissions(folder, final_mode)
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
    use std::os::unix::fs::{FileTypeExt, symlink};

    use super::*;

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

        let mut file = pack(&source, Path::new("top")).unwrap();
        file.rewind().unwrap();

        assert!(unpack(file, &target, Owners::ThisUser).is_err());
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

        let mut file = pack(&source, Path::new("top")).unwrap();
        file.rewind().unwrap();
        unpack(file, &target, Owners::ThisUser).unwrap();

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
        let mut archive = tar::Builder::new(scratch_file().unwrap());
        archive.append_dir("top", root.path()).unwrap();
        archive.append_data(&mut header, "top/entry", io::empty()).unwrap();
        let mut file = archive.into_inner().unwrap();
        file.rewind().unwrap();

        unpack(file, &target, owners).unwrap();
        target.join("entry").metadata().unwrap()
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

        let mut file = pack(&source, Path::new("top")).unwrap();
        file.rewind().unwrap();

        assert!(unpack(file, &target, Owners::ThisUser).is_err());
    }

    /// A file system that ignores case sees `a` and `A` in this way.
    #[test]
    fn two_files_with_one_name_are_refused() {
        let root = tempfile::tempdir().unwrap();
        let [source, target] = ["source", "target"].map(|name| root.path().join(name));
        fs::write(&source, "").unwrap();

        let mut archive = tar::Builder::new(scratch_file().unwrap());
        archive.append_dir("top", root.path()).unwrap();
        archive.append_path_with_name(&source, "top/a").unwrap();
        archive.append_path_with_name(&source, "top/a").unwrap();
        let mut file = archive.into_inner().unwrap();
        file.rewind().unwrap();

        assert!(unpack(file, &target, Owners::ThisUser).is_err());
        assert!(!target.exists());
    }
}
