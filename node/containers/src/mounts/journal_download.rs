//! Reads or empties the journals of a singly mounted file in a container that is stopped or paused.

use std::{
    io::{self, Read},
    time::Duration,
};

use bollard::{
    Docker, body_full,
    errors::Error,
    query_parameters::{DownloadFromContainerOptions, UploadToContainerOptions},
};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt};
use tokio::{
    io::{AsyncWriteExt, duplex},
    task::spawn_blocking,
};
use tokio_util::io::SyncIoBridge;

use super::journal_folder::{FileAtExit, JOURNAL_ENDINGS, JournalFolder};
use crate::engine::Engine;

/// How long one copy into or out of a container may take.
pub(crate) const COPY_TIMEOUT: Duration = Duration::from_secs(600);

/// How much of an archive can be on its way between the engine and the disk.
pub(crate) const PIPE_BYTES: usize = 64 << 10;

/// A single file on which a container has run.
#[derive(Clone)]
pub(crate) struct UsedFile {
    /// The path in the container.
    pub(crate) target: String,
    pub(crate) folder: JournalFolder,
    pub(crate) state: FileAtExit,
}

impl UsedFile {
    /// Saves the journals of the file. Returns whether the container has any.
    pub(crate) async fn save_journals(
        &self,
        engine: &Engine,
        container_id: &str,
    ) -> io::Result<bool> {
        let mut has_journal = false;

        for ending in JOURNAL_ENDINGS {
            has_journal |= self.save_journal(engine, container_id, ending).await?;
        }
        Ok(has_journal)
    }

    async fn save_journal(
        &self,
        engine: &Engine,
        container_id: &str,
        ending: &'static str,
    ) -> io::Result<bool> {
        let Self { target, folder, state } = self.clone();
        let path = format!("{target}{ending}");

        let saved =
            read_entry(engine, container_id, path, move |entry| folder.save(ending, entry, state));
        Ok(saved.await?.unwrap_or(false))
    }
}

/// Replaces the journals of the file `target` by empty ones, which a database ignores. The engine cannot delete a file.
pub(crate) async fn empty_journals(
    engine: &Engine,
    container_id: &str,
    target: &str,
) -> io::Result<()> {
    let Some((folder, name)) = target.rsplit_once('/') else { return Ok(()) };
    let mut archive = tar::Builder::new(Vec::new());

    for ending in JOURNAL_ENDINGS {
        let path = format!("{target}{ending}");
        let found =
            read_entry(engine, container_id, path, |entry| Ok(entry.header().clone())).await?;

        if let Some(mut header) = found.filter(|header| header.entry_type().is_file()) {
            header.set_size(0);
            archive.append_data(&mut header, format!("{name}{ending}"), io::empty())?;
        }
    }

    let body = body_full(archive.into_inner()?.into());
    let options = UploadToContainerOptions { path: format!("{folder}/"), ..Default::default() };
    let upload = |docker: Docker| async move {
        docker.upload_to_container(container_id, Some(options), body).await
    };
    engine.call(COPY_TIMEOUT, upload).await.map_err(io::Error::other)
}

/// Passes what a container has at a path to `read`, which may block. Returns `None` if the path does not exist.
async fn read_entry<T: Send + 'static>(
    engine: &Engine,
    container_id: &str,
    path: String,
    read: impl FnOnce(tar::Entry<'_, &mut dyn Read>) -> io::Result<T> + Send + 'static,
) -> io::Result<Option<T>> {
    let read_first_entry = move |archive: &mut dyn Read| {
        tar::Archive::new(archive).entries()?.next().map(|entry| read(entry?)).transpose()
    };

    let download = |docker: Docker| async move {
        let options = DownloadFromContainerOptions { path };
        read_on_thread(
            docker.download_from_container(container_id, Some(options)),
            read_first_entry,
        )
        .await
    };
    match engine.call(COPY_TIMEOUT, download).await {
        Err(error) if error.is_not_found() => Ok(None),
        downloaded => downloaded.map_err(io::Error::other)?,
    }
}

/// Passes an answer of the engine to `read`, which may block. The outer error is that of the engine.
pub(crate) async fn read_on_thread<T: Send + 'static>(
    parts: impl Stream<Item = Result<Bytes, Error>>,
    read: impl FnOnce(&mut dyn Read) -> io::Result<T> + Send + 'static,
) -> Result<io::Result<T>, Error> {
    let (reader, mut writer) = duplex(PIPE_BYTES);
    let reading = spawn_blocking(move || read(&mut SyncIoBridge::new(reader)));

    let mut parts = parts.boxed_local();
    while let Some(part) = parts.try_next().await? {
        let has_reader_ended = writer.write_all(&part).await.is_err();
        if has_reader_ended {
            break;
        }
    }
    drop(writer);

    Ok(reading.await.unwrap_or_else(|panic| Err(panic.into())))
}
