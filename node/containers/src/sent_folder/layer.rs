//! The only layer of an image that has a sent folder: a tar archive with the top entry `content`. Any deployer can push
//! one, so its paths are checked.

use std::{
    fs::File,
    io::{self, BufReader, Read, Seek},
    os::{fd::AsRawFd, unix::ffi::OsStrExt},
    path::{Component, Path, PathBuf},
};

use futures_util::TryStreamExt;
use node_images::ImageSources;
use protocol::{
    cluster_image::{self, FILL_FOLDER},
    sent_folder::ENTRIES_MAX,
    swarm::{FolderListing, ListedEntry},
};
use ring::digest::{Context, Digest, SHA256};
use rustix::fs::{AtFlags, CWD, linkat};
use tar::{Archive, Entry, EntryType};
use tokio::io::AsyncWriteExt;

const BUFFER_BYTES: usize = 64 << 10;

/// Most files are small, and each needs a buffer of zeros.
const HASH_BUFFER_BYTES: usize = 16 << 10;

/// An entry of a layer that is being read.
pub(super) type LayerEntry<'a, 'f> = Entry<'a, BufReader<&'f File>>;

/// A layer in a file without a name.
pub(super) struct Layer(pub(super) File);

impl Layer {
    /// Gets the layer of an image from the managers, into a file in `folder`.
    pub(super) async fn download(
        sources: &ImageSources,
        image: &str,
        folder: &Path,
        bytes_max: u64,
    ) -> io::Result<Self> {
        let refused = |status: tonic::Status| io::Error::other(status.message().to_owned());
        let stored = sources.get(image).await.map_err(refused)?;
        let [_config, blob] = &stored.blobs[..] else {
            return Err(io::Error::other(format!("{image} is no image of a folder")));
        };
        if blob.bytes > bytes_max {
            return Err(io::Error::other("it is large, and is left to the next deployment"));
        }

        let mut file = tokio::fs::File::from_std(tempfile::tempfile_in(folder)?);
        let mut hash = Context::new(&SHA256);
        let mut parts = sources.fetch(image, &blob.digest, 0);
        while let Some(part) = parts.try_next().await.map_err(refused)? {
            hash.update(&part.data);
            file.write_all(&part.data).await?;
        }
        file.flush().await?;

        if cluster_image::digest(hash.finish().as_ref()) != blob.digest {
            return Err(io::Error::other(format!("{image} has arrived damaged")));
        }
        Ok(Self(file.into_std().await))
    }

    /// Gives the file a name, and returns when its content is on the disk.
    pub(super) fn save_as(&self, path: &Path) -> io::Result<()> {
        self.0.sync_data()?;

        let unnamed = format!("/proc/self/fd/{}", self.0.as_raw_fd());
        Ok(linkat(CWD, unnamed, CWD, path, AtFlags::SYMLINK_FOLLOW)?)
    }

    /// Lists the content of the layer.
    pub(super) fn listing(&self) -> io::Result<FolderListing> {
        let mut entries = Vec::new();
        self.for_each(|path, entry| {
            if entries.len() == ENTRIES_MAX {
                return Err(io::Error::other(format!("it has more than {ENTRIES_MAX} files")));
            }

            let mode = entry.header().mode()?;
            let kind = entry.header().entry_type();
            entries.push(if kind == EntryType::Regular {
                ListedEntry::file(path, hash_of(entry)?.as_ref(), mode)
            } else if kind == EntryType::Directory {
                ListedEntry::folder(path, mode)
            } else if kind == EntryType::Symlink {
                ListedEntry::link(path, &entry.link_name_bytes().unwrap_or_default())
            } else {
                return Err(io::Error::other("it has an entry that is no file, folder or link"));
            });
            Ok(())
        })?;

        let listing = FolderListing::new(entries);
        if listing.entries.array_windows().any(|[one, next]| one.path == next.path) {
            return Err(io::Error::other("it has two entries with the same path"));
        }
        Ok(listing)
    }

    /// Calls `visit` for each entry below the top folder, with its path relative to that folder.
    pub(super) fn for_each(
        &self,
        mut visit: impl FnMut(&[u8], &mut LayerEntry<'_, '_>) -> io::Result<()>,
    ) -> io::Result<()> {
        (&self.0).rewind()?;

        let mut archive = Archive::new(BufReader::with_capacity(BUFFER_BYTES, &self.0));
        for entry in archive.entries()? {
            let mut entry = entry?;
            let path = relative_path(&entry.path()?)?;
            if !path.as_os_str().is_empty() {
                visit(path.as_os_str().as_bytes(), &mut entry)?;
            }
        }
        Ok(())
    }
}

/// Returns a path of a layer without the top folder and without a trailing slash.
fn relative_path(path: &Path) -> io::Result<PathBuf> {
    let only_descends = path.components().all(|part| matches!(part, Component::Normal(_)));
    match path.strip_prefix(FILL_FOLDER) {
        Ok(rest) if only_descends => Ok(rest.components().collect()),
        Ok(_) | Err(_) => {
            Err(io::Error::other(format!("{} is outside its folder", path.display())))
        }
    }
}

/// Returns the SHA-256 hash of all data.
pub(super) fn hash_of(mut data: impl Read) -> io::Result<Digest> {
    let mut hash = Context::new(&SHA256);
    let mut buffer = [0; HASH_BUFFER_BYTES];
    loop {
        match data.read(&mut buffer)? {
            0 => return Ok(hash.finish()),
            length => hash.update(&buffer[..length]),
        }
    }
}
