//! Packs a file or a folder of a project for its way to a node.

use std::{
    fs::{self, File, Metadata},
    io::{self, BufWriter, Read, Write},
    os::unix::fs::MetadataExt,
    path::Path,
};

use compose::SECRET_BYTES_MAX;
use flate2::{Compression, write::GzEncoder};
use protocol::{
    cluster_image::FILL_FOLDER,
    container_option::{UNPACKED_BYTES_MAX, UNPACKED_ENTRY_BYTES},
    wire::{FileTarget, Platform},
};
use swarm_client::error::reason;
use tar::{Builder, Header};

use crate::image::archive::{ImageArchive, scratch_file};

/// The data of a secret.
pub(super) struct SecretFile {
    pub(super) data: Vec<u8>,
    pub(super) is_packed: bool,
    /// Without a name.
    pub(super) file: FileTarget,
}

/// The owner and the mode of something read-only. They differ between checkouts, and count only if not everyone can read.
fn access(found: &Metadata) -> [u32; 3] {
    match found.mode() & 0o004 {
        0 => [found.uid(), found.gid(), found.mode() & 0o750],
        _ => [0, 0, if found.mode() & 0o100 == 0 { 0o644 } else { 0o755 }],
    }
}

fn too_large() -> io::Error {
    io::Error::other(format!(
        "a mounted file or read-only folder travels with at most {} KiB when compressed, and {} MiB before: copy it into the image, \
         make it a writable folder, or run this command on a manager, without a context",
        (SECRET_BYTES_MAX + 1) >> 10,
        UNPACKED_BYTES_MAX >> 20
    ))
}

fn unreadable(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::other(format!("cannot send {}: {}", path.display(), reason(&error)))
}

/// Packs a file or folder as a secret. Equal content gives equal data, so an unchanged file replaces no task.
pub(super) fn secret(path: &Path) -> io::Result<SecretFile> {
    let found = path.metadata().map_err(unreadable(path))?;
    let [uid, gid, mode] = access(&found);
    let file = FileTarget { name: String::new(), uid: uid.to_string(), gid: gid.to_string(), mode };
    if found.is_file() && (1..=SECRET_BYTES_MAX as u64).contains(&found.len()) {
        return Ok(SecretFile {
            data: fs::read(path).map_err(unreadable(path))?,
            is_packed: false,
            file,
        });
    }
    let mut left = UNPACKED_BYTES_MAX;
    let data =
        archive(path, GzEncoder::new(Vec::new(), Compression::default()), |header, found| {
            let [uid, gid, mode] = access(found);
            header.set_uid(uid.into());
            header.set_gid(gid.into());
            header.set_mode(mode);
            header.set_mtime(0);
            left = left.checked_sub(header.size()? + UNPACKED_ENTRY_BYTES).ok_or_else(too_large)?;
            Ok(())
        })?
        .finish()?;
    if data.len() > SECRET_BYTES_MAX {
        return Err(unreadable(path)(too_large()));
    }
    Ok(SecretFile { data, is_packed: true, file })
}

/// An image with a folder as it is.
pub(super) fn image(folder: &Path, platform: &Platform) -> io::Result<ImageArchive> {
    ImageArchive::of_layer(
        archive(folder, BufWriter::new(scratch_file()?), |_, _| Ok(()))?.into_inner()?,
        platform,
    )
}

fn archive<W: Write>(
    top: &Path,
    output: W,
    mut edit: impl FnMut(&mut Header, &Metadata) -> io::Result<()>,
) -> io::Result<W> {
    let (mut archive, mut open) =
        (Builder::new(output), vec![(top.canonicalize()?, Path::new(FILL_FOLDER).to_owned())]);
    while let Some((path, name)) = open.pop() {
        let mut add = || {
            let (found, mut header) = (path.symlink_metadata()?, Header::new_gnu());
            header.set_metadata(&found);
            edit(&mut header, &found)?;
            if found.is_symlink() {
                archive.append_link(&mut header, &name, path.read_link()?)
            } else if found.is_file() {
                let mut data = File::open(&path)?.take(found.len());
                archive.append_data(&mut header, &name, &mut data)?;
                (data.limit() == 0)
                    .then_some(())
                    .ok_or_else(|| io::Error::other("it has just changed"))
            } else if found.is_dir() {
                let mut names = path
                    .read_dir()?
                    .map(|it| Ok(it?.file_name()))
                    .collect::<io::Result<Vec<_>>>()?;
                names.sort();
                open.extend(names.iter().rev().map(|it| (path.join(it), name.join(it))));
                archive.append_data(&mut header, &name, io::empty())
            } else {
                Err(io::Error::other(
                    "it is a socket, a pipe or a device; remove it, or run this command on a manager, without a context",
                ))
            }
        };
        add().map_err(unreadable(&path))?;
    }
    archive.into_inner()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_beyond_the_limit_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(17 << 20).unwrap();

        let error = secret(file.path()).err().unwrap();

        assert!(error.to_string().contains("at most 500 KiB"), "{error}");
    }
}
