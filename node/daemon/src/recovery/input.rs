//! A backup that can be read more than once: a file of this machine, or one in a snapshot.

use std::{
    cell::Cell,
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

use actors_state::store::{View, ViewBuilder};
use anyhow::{Context, Result};
use backup::{Contents, Passphrase};
use bytes::{Buf, Bytes};
use futures_util::{StreamExt, stream::BoxStream};
use node_restic::Repository;
use protocol::{
    swarm::{BackupPart, BlobPart},
    wire::StoreSnapshot,
};
use tokio::{runtime::Handle, task::block_in_place};

pub(super) struct BackupInput {
    place: Place,
    passphrase: Passphrase,
}

enum Place {
    File(PathBuf),
    /// The file is streamed, because one of release 0.6 has all volumes, and may not fit on this disk.
    Snapshot {
        repository: Box<Repository>,
        id: String,
        path: String,
    },
}

impl BackupInput {
    pub(super) fn of_file(file: &Path, passphrase_file: &Path) -> Result<Self> {
        Ok(Self {
            place: Place::File(file.to_owned()),
            passphrase: Passphrase::read(passphrase_file)?,
        })
    }

    pub(super) fn of_snapshot(
        repository: Repository,
        id: &str,
        path: &str,
        passphrase: Passphrase,
    ) -> Self {
        let place =
            Place::Snapshot { repository: repository.into(), id: id.into(), path: path.into() };
        Self { place, passphrase }
    }

    /// Reads and verifies the whole backup. `edit` sees its objects first, and `index` gives that of the view.
    pub(super) fn read_view(
        &self,
        mut edit: impl FnMut(&mut StoreSnapshot),
        index: impl FnOnce(u64) -> u64,
    ) -> Result<(Contents, View)> {
        let read = || {
            let mut view = ViewBuilder::default();
            let mut outcome = Ok(());
            let add = |mut objects: StoreSnapshot| {
                edit(&mut objects);
                if outcome.is_ok() {
                    outcome = view.add_fields(&objects);
                }
            };

            let contents = self.read_parts(&Cell::new(false), add, drop)?;
            outcome?;
            let view = view.finish(index(contents.header.index));
            anyhow::Ok((contents, view))
        };

        read().with_context(|| match &self.place {
            Place::File(file) => format!("cannot read backup {}", file.display()),
            Place::Snapshot { id, .. } => format!("cannot read snapshot {id:.8}"),
        })
    }

    /// Passes the parts of `count` blobs to `write`, which must verify their digests. It ends after the last blob, because
    /// volumes follow.
    pub(super) fn read_blobs(
        &self,
        mut count: u64,
        mut write: impl FnMut(&BlobPart) -> Result<()>,
    ) -> Result<()> {
        let is_done = Cell::new(false);
        let mut outcome = Ok(());

        let read = self.read_parts(&is_done, drop, |part| {
            if let Some(blob) = part.blob.filter(|_| !is_done.get()) {
                outcome = write(&blob);
                count = count.saturating_sub(blob.is_last.into());
                is_done.set(outcome.is_err() || count == 0);
            }
        });
        if is_done.get() { outcome } else { read.map(drop) }
    }

    /// The input seems to end once `is_done` is set.
    fn read_parts(
        &self,
        is_done: &Cell<bool>,
        add: impl FnMut(StoreSnapshot),
        add_part: impl FnMut(BackupPart),
    ) -> Result<Contents> {
        let read = |input: &mut dyn Read| {
            backup::read_parts(UntilDone { input, is_done }, &self.passphrase, add, add_part)
        };

        match &self.place {
            Place::File(file) => Ok(read(&mut File::open(file)?)?),
            Place::Snapshot { repository, id, path } => {
                let chunks = repository.read_file(id, path);
                let mut download = Download { chunks, rest: Bytes::new(), failure: None };
                let contents = block_in_place(|| read(&mut download));

                // The reader would call the backup damaged.
                match download.failure {
                    Some(failure) => Err(failure.into()),
                    None => Ok(contents?),
                }
            }
        }
    }
}

struct UntilDone<'r> {
    input: &'r mut dyn Read,
    is_done: &'r Cell<bool>,
}

impl Read for UntilDone<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.is_done.get() { Ok(0) } else { self.input.read(buffer) }
    }
}

/// Reads a file of a snapshot, and blocks meanwhile.
struct Download {
    chunks: BoxStream<'static, Result<Bytes, node_restic::Error>>,
    rest: Bytes,
    failure: Option<node_restic::Error>,
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.rest.is_empty() {
            match Handle::current().block_on(self.chunks.next()).transpose() {
                Ok(chunk) => self.rest = chunk.unwrap_or_default(),
                Err(error) => return Err(io::Error::other(self.failure.insert(error).clone())),
            }
        }
        (&mut self.rest).reader().read(buffer)
    }
}
