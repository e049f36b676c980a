//! Reads the journals of a singly mounted file from a container that is stopped or paused.

use std::{
    io::{self, Read},
    time::Duration,
};

use bollard::{Docker, errors::Error, query_parameters::DownloadFromContainerOptions};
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
        let options = DownloadFromContainerOptions { path: format!("{target}{ending}") };
        let save_first_entry =
            move |archive: &mut dyn Read| match tar::Archive::new(archive).entries()?.next() {
                Some(entry) => folder.save(ending, entry?, state),
                None => Ok(false),
            };

        let download = |docker: Docker| async move {
            let parts = docker.download_from_container(container_id, Some(options));
            read_on_thread(parts, save_first_entry).await
        };
        match engine.call(COPY_TIMEOUT, download).await {
            Err(error) if error.is_not_found() => Ok(false),
            downloaded => downloaded.map_err(io::Error::other)?,
        }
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
