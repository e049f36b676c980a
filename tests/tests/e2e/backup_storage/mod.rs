//! The crate `node-restic` with the real programs and servers. Its relay is `swarmd`, so these tests are here.

mod faults;
mod refusals;
mod round_trip;

use std::{
    fs,
    future::pending,
    path::{Path, PathBuf},
    process::Command,
};

use bytes::{Bytes, BytesMut};
use futures_util::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use node::restic::{Destination, Error, Programs, Relay, Repository};
use protocol::swarm::BackupKeys;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::{
    backup_servers::folder_keys, daemon::processes, printed_remedy::output_of, programs::binary,
};

const REPOSITORY: &str = "project-shop";

/// A machine with its programs, and the keys of a destination.
struct Machine {
    folder: TempDir,
    programs: Programs,
    keys: BackupKeys,
}

impl Machine {
    /// Its destination is its own folder `destination`.
    fn new() -> Self {
        let folder = TempDir::new().expect("a folder");
        let mut programs = Programs::new(&folder.path().join("restic"));
        programs.relay_program = binary("swarmd").to_owned();

        Self { programs, keys: folder_keys(&folder.path().join("destination")), folder }
    }

    fn with_keys(keys: BackupKeys) -> Self {
        Self { keys, ..Self::new() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Runs a script in its folder, and returns all that it prints.
    #[track_caller]
    fn shell(&self, script: &str) -> String {
        output_of(Command::new("bash").args(["-ec", script]).current_dir(&self.folder))
    }

    fn destination(&self) -> Destination {
        Destination::new(self.programs.clone(), self.keys.clone()).expect("a valid destination")
    }

    fn repository(&self) -> Repository {
        Repository::named(self.destination(), REPOSITORY)
    }

    async fn open(&self) -> Repository {
        self.repository().open().await.expect("the repository opens");
        self.repository()
    }

    /// Counts the files in a folder of the repository, if the destination is that of [`Self::new`].
    fn count(&self, folder: &str) -> usize {
        let entries = fs::read_dir(self.path(&format!("destination/{REPOSITORY}/{folder}")));
        entries.map_or(0, Iterator::count)
    }

    /// Makes a call of a node, and serves the repository to it as the leader does.
    async fn relayed<T>(
        &self,
        call: impl AsyncFnOnce(&Relay) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let relay = Relay::open(&self.programs, &self.keys.password_of(REPOSITORY))?;
        let leader = async { serve(&self.repository(), relay.accept().await?).await };

        tokio::select! {
            biased;
            result = Box::pin(call(&relay)) => result,
            Err(error) = Box::pin(leader) => Err(error),
        }
    }
}

/// Serves a repository on a connection. Returns only if that fails.
async fn serve(
    repository: &Repository,
    connection: impl AsyncRead + AsyncWrite + Send + 'static,
) -> Result<(), Error> {
    let (reader, mut writer) = tokio::io::split(connection);
    let requests = stream::unfold(reader, async |mut reader| {
        let mut data = BytesMut::with_capacity(1 << 16);
        let count = reader.read_buf(&mut data).await.ok()?;
        (count > 0).then(|| (data.freeze(), reader))
    });

    let mut responses = repository.serve(requests.boxed());
    while let Some(data) = responses.try_next().await? {
        writer.write_all(&data).await.ok();
    }
    pending().await
}

fn content(text: &'static str) -> BoxStream<'static, Result<Bytes, Error>> {
    stream::iter([Ok(text.into())]).boxed()
}

async fn read(repository: &Repository, id: &str, path: &str) -> Result<Vec<u8>, Error> {
    repository.read_file(id, path).map_ok(Vec::from).try_concat().await
}

/// Returns the processes that run in a folder, or below it.
pub(crate) fn processes_in(folder: &Path) -> Vec<i32> {
    let mut found = processes(|_| true);
    found.retain(|id| {
        fs::read_link(format!("/proc/{id}/cwd")).is_ok_and(|cwd| cwd.starts_with(folder))
    });
    found
}
