//! Packs a file or a folder of a project for its way to a node.

use std::{
    collections::BTreeSet,
    fs::{self, File, Metadata},
    io::{self, BufWriter, Read, Write},
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::{Path, PathBuf},
};

use compose::SECRET_BYTES_MAX;
use flate2::{Compression, write::GzEncoder};
use prost::Message;
use protocol::{
    cluster_image::{self, FILL_FOLDER},
    container_option::{UNPACKED_BYTES_MAX, UNPACKED_ENTRY_BYTES},
    project_path::{FILE_NAME, is_set_aside},
    sent_folder::ENTRIES_MAX,
    swarm::{FolderListing, ListedEntry},
    wire::{FileTarget, Platform},
};
use ring::digest::{Context, Digest, SHA256, digest};
use swarm_client::error::reason;
use tar::{Builder, EntryType, Header, HeaderMode};

use crate::{
    image::archive::{ImageArchive, scratch_file},
    stack::archived_file::{append_file, append_whole_file},
};

/// The permission for all users to read a file.
const READ_BY_ALL: u32 = 0o004;

/// macOS writes this file when a user only looks at a folder, which must not replace any task.
const FINDER_SETTINGS: &str = ".DS_Store";

/// The mode of a sent folder that everyone may read.
const FOLDER_MODE: u32 = 0o755;

/// What a folder contains, as a node compares it with a volume.
pub(super) struct FolderContent {
    pub(super) digest: String,
    pub(super) has_files: bool,
    pub(super) listing: FolderListing,
}

/// The data of a secret.
pub(super) struct SecretFile {
    pub(super) data: Vec<u8>,
    pub(super) is_packed: bool,
    /// Without a name.
    pub(super) file: FileTarget,
    /// The first file or folder that not everyone may read, and that belongs to the user of this command.
    pub(super) private_path: Option<PathBuf>,
}

/// Whether some users may not read a file. Linux ignores the mode of a link, to which macOS applies the umask.
fn is_private(found: &Metadata) -> bool {
    found.mode() & READ_BY_ALL == 0 && !found.is_symlink()
}

/// The owner and the mode of something read-only. They differ between checkouts, and count only if not everyone can read.
fn access(found: &Metadata) -> [u32; 3] {
    if is_private(found) {
        return [found.uid(), found.gid(), found.mode() & 0o750];
    }
    [0, 0, if found.mode() & 0o100 == 0 { 0o644 } else { 0o755 }]
}

fn too_large() -> io::Error {
    io::Error::other(format!(
        "a mounted file or read-only folder can be sent only if it is at most {} KiB compressed \
         and {} MiB uncompressed: copy it into the image, make it a writable folder, or run this \
         command on a manager, without a context",
        (SECRET_BYTES_MAX + 1) >> 10,
        UNPACKED_BYTES_MAX >> 20
    ))
}

fn unreadable(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::other(format!("cannot send {}: {}", path.display(), reason(&error)))
}

/// Packs a file or folder as a secret. Equal content gives equal data, so an unchanged file replaces no task.
/// The folders at the relative paths `mount_points` are packed empty.
pub(super) fn secret(path: &Path, mount_points: &[PathBuf]) -> io::Result<SecretFile> {
    let found = path.metadata().map_err(unreadable(path))?;
    let [uid, gid, mode] = access(&found);
    let file = FileTarget { name: String::new(), uid: uid.to_string(), gid: gid.to_string(), mode };
    let private_path = first_private_path(path, mount_points)?;
    if found.is_file() && (1..=SECRET_BYTES_MAX as u64).contains(&found.len()) {
        let data = fs::read(path).map_err(unreadable(path))?;
        return Ok(SecretFile { data, is_packed: false, file, private_path });
    }

    let mut left = UNPACKED_BYTES_MAX;
    let normalize = |header: &mut Header, found: &Metadata| {
        let [uid, gid, mode] = access(found);
        header.set_uid(uid.into());
        header.set_gid(gid.into());
        header.set_mode(mode);
        header.set_mtime(0);
        left = left.checked_sub(header.size()? + UNPACKED_ENTRY_BYTES).ok_or_else(too_large)?;
        Ok(())
    };
    let data =
        archive(path, mount_points, GzEncoder::new(Vec::new(), Compression::default()), normalize)?
            .finish()?;
    if data.len() > SECRET_BYTES_MAX {
        return Err(unreadable(path)(too_large()));
    }
    Ok(SecretFile { data, is_packed: true, file, private_path })
}

/// Packs a folder that has nothing but the empty folders at the relative paths `mount_points`.
pub(super) fn empty_folder(mount_points: &[PathBuf]) -> io::Result<SecretFile> {
    let mut archive = Builder::new(GzEncoder::new(Vec::new(), Compression::default()));

    // The last ancestor is the empty path, which stands for the folder itself.
    for folder in BTreeSet::from_iter(mount_points.iter().flat_map(|point| point.ancestors())) {
        let mut header = Header::new_gnu();
        header.set_entry_type(EntryType::Directory);
        header.set_mode(FOLDER_MODE);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        header.set_size(0);
        archive.append_data(&mut header, Path::new(FILL_FOLDER).join(folder), io::empty())?;
    }

    let data = archive.into_inner()?.finish()?;
    let file =
        FileTarget { name: String::new(), uid: "0".into(), gid: "0".into(), mode: FOLDER_MODE };
    Ok(SecretFile { data, is_packed: true, file, private_path: None })
}

/// A private file of another owner was given to the user that needs it.
fn first_private_path(top: &Path, mount_points: &[PathBuf]) -> io::Result<Option<PathBuf>> {
    let own_id = rustix::process::geteuid().as_raw();

    let mut first = None;
    walk(top, mount_points, |entry| {
        if is_private(&entry.metadata) && entry.metadata.uid() == own_id {
            first.get_or_insert_with(|| entry.path.clone());
        }
        Ok(())
    })?;
    Ok(first)
}

/// An image with a folder as it is, or with a folder that has only this file.
pub(super) fn image(source: &Path, platform: &Platform) -> io::Result<ImageArchive> {
    let output = BufWriter::new(scratch_file()?);
    let layer = if source.is_file() {
        archive_of_file(source, output).map_err(unreadable(source))?
    } else {
        archive(source, &[], output, |_, _| Ok(()))?
    };

    ImageArchive::of_layer(layer.into_inner()?, platform)
}

fn archive_of_file<W: Write>(file: &Path, output: W) -> io::Result<W> {
    let mut archive = Builder::new(output);
    append_whole_file(&mut archive, file, &Path::new(FILL_FOLDER).join(FILE_NAME))?;
    archive.into_inner()
}

/// Lists everything in a folder, at any depth, with the hash of each file and the target of each link. Also returns the
/// digest of that listing, which changes whenever the content does. Fails if an entry cannot be read, or if there are more
/// than `ENTRIES_MAX`.
pub(super) fn content(folder: &Path) -> io::Result<FolderContent> {
    let mut entries = Vec::new();
    walk(folder, &[], |entry| {
        // `walk` names entries as in an archive, below the top folder `FILL_FOLDER`. The listing has relative paths.
        let name =
            entry.name.strip_prefix(FILL_FOLDER).unwrap_or(&entry.name).as_os_str().as_bytes();
        let is_top_folder = name.is_empty();
        if is_top_folder {
            return Ok(());
        }
        if entries.len() == ENTRIES_MAX {
            return Err(io::Error::other(format!(
                "a folder can be sent only if it has at most {ENTRIES_MAX} files: copy it into \
                 the image, or use a named volume"
            )));
        }

        let mode = entry.metadata.mode();
        entries.push(if entry.metadata.is_symlink() {
            ListedEntry::link(name, entry.path.read_link()?.as_os_str().as_bytes())
        } else if entry.metadata.is_file() {
            ListedEntry::file(name, hash_of(&entry.path)?.as_ref(), mode)
        } else {
            ListedEntry::folder(name, mode)
        });
        Ok(())
    })?;

    let listing = FolderListing::new(entries);
    let digest = cluster_image::digest(digest(&SHA256, &listing.encode_to_vec()).as_ref());
    Ok(FolderContent { digest, has_files: listing.has_files(), listing })
}

fn hash_of(path: &Path) -> io::Result<Digest> {
    let mut file = File::open(path)?;
    let mut hash = Context::new(&SHA256);
    let mut buffer = vec![0; 64 << 10];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hash.finish()),
            length => hash.update(&buffer[..length]),
        }
    }
}

/// Writes a tar archive of the file or folder `top`, which has the name [`FILL_FOLDER`] there. `edit` can change the header of
/// each entry from the disk.
///
/// `mount_points` are the folders in `top`, as relative paths, over which the container gets other mounts. They are archived
/// empty, also if `top` lacks them.
fn archive<W: Write>(
    top: &Path,
    mount_points: &[PathBuf],
    output: W,
    mut edit: impl FnMut(&mut Header, &Metadata) -> io::Result<()>,
) -> io::Result<W> {
    let mut archive = Builder::new(output);

    walk(top, mount_points, |entry| {
        let mut header = Header::new_gnu();
        header.set_metadata(&entry.metadata);
        edit(&mut header, &entry.metadata)?;

        append_entry(&mut archive, header, entry)
    })?;

    for folder in folders_for_mounts(top, mount_points) {
        let mut header = Header::new_gnu();
        header.set_metadata_in_mode(&top.metadata()?, HeaderMode::Deterministic);
        archive.append_data(&mut header, Path::new(FILL_FOLDER).join(folder), io::empty())?;
    }
    archive.into_inner()
}

/// Adds a link, a folder without its content, or a file to an archive.
fn append_entry<W: Write>(
    archive: &mut Builder<W>,
    mut header: Header,
    WalkedEntry { path, name, metadata }: &WalkedEntry,
) -> io::Result<()> {
    if metadata.is_symlink() {
        return archive.append_link(&mut header, name, path.read_link()?);
    }
    if metadata.is_dir() {
        return archive.append_data(&mut header, name, io::empty());
    }

    append_file(archive, header, name, File::open(path)?)
}

/// Returns the mount points, and the folders around them that `top` lacks. Each folder precedes its content.
fn folders_for_mounts<'p>(top: &Path, mount_points: &'p [PathBuf]) -> BTreeSet<&'p Path> {
    let around = mount_points.iter().flat_map(|point| point.ancestors());
    let absent = around.filter(|folder| !top.join(folder).exists());

    absent.chain(mount_points.iter().map(PathBuf::as_path)).collect()
}

/// A file, a folder or a symbolic link.
struct WalkedEntry {
    path: PathBuf,
    /// Its path in an archive.
    name: PathBuf,
    metadata: Metadata,
}

/// Visits a file or folder and all that is in it, each folder before its content, in the order of the names.
/// It skips `mount_points`, and the outdated files that moves and restores have put beside them.
fn walk(
    top: &Path,
    mount_points: &[PathBuf],
    mut visit: impl FnMut(&WalkedEntry) -> io::Result<()>,
) -> io::Result<()> {
    let mut open = vec![(top.canonicalize()?, PathBuf::from(FILL_FOLDER))];
    while let Some((path, name)) = open.pop() {
        let mut covered = mount_points.iter().map(|point| Path::new(FILL_FOLDER).join(point));
        if covered.any(|point| name == point || is_set_aside(&name, &point)) {
            continue;
        }

        let metadata = path.symlink_metadata().map_err(unreadable(&path))?;
        let entry = WalkedEntry { path, name, metadata };

        let names = check_kind(&entry.metadata)
            .and_then(|()| visit(&entry))
            .and_then(|()| names_in(&entry));
        for inner in names.map_err(unreadable(&entry.path))?.iter().rev() {
            open.push((entry.path.join(inner), entry.name.join(inner)));
        }
    }
    Ok(())
}

fn check_kind(metadata: &Metadata) -> io::Result<()> {
    if metadata.is_file() || metadata.is_dir() || metadata.is_symlink() {
        return Ok(());
    }
    Err(io::Error::other(
        "it is a socket, a pipe or a device; remove it, or run this command on a manager, without a context",
    ))
}

/// Returns the sorted names in a folder, and none for anything else.
fn names_in(entry: &WalkedEntry) -> io::Result<Vec<PathBuf>> {
    let mut names = Vec::new();
    if entry.metadata.is_dir() {
        for inner in entry.path.read_dir()? {
            let name = inner?.file_name();
            if name != FINDER_SETTINGS {
                names.push(name.into());
            }
        }
    }
    names.sort();
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_beyond_the_limit_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(17 << 20).unwrap();

        let error = secret(file.path(), &[]).err().unwrap();

        assert!(error.to_string().contains("at most 500 KiB"), "{error}");
    }

    #[test]
    fn settings_of_the_finder_do_not_change_a_folder() {
        let folder = tempfile::tempdir().unwrap();
        let before = secret(folder.path(), &[]).unwrap().data;

        fs::write(folder.path().join(".DS_Store"), "icons").unwrap();

        assert_eq!(secret(folder.path(), &[]).unwrap().data, before);
    }

    #[test]
    fn original_of_moved_data_is_not_sent_beside_its_mount_point() {
        let folder = tempfile::tempdir().unwrap();
        let pack = || secret(folder.path(), &["data".into()]).unwrap().data;
        let before = pack();

        fs::write(folder.path().join("data.moved-rqt64kor"), "old").unwrap();
        assert_eq!(pack(), before);

        fs::write(folder.path().join("schema.before-upgrades"), "kept").unwrap();
        assert_ne!(pack(), before);
    }
}
