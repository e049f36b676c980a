//! The adapter for the leader's `BackupStorage`: restic and rclone on this manager.

use std::{
    fs::File,
    io::{BufWriter, IntoInnerError},
    path::{Path, PathBuf},
    sync::Arc,
};

use actors_manager::backups::traits::{
    self, BackupError, BackupStorage, ByteStream, SavedFile, SharedBackupStorage, StorageFuture,
};
use actors_runtime::environment::Clock;
use actors_state::{raft::RaftGroup, store::View};
use anyhow::{Context, anyhow};
use backup::{BackupWriter, Passphrase};
use bytes::Bytes;
use futures_util::{
    FutureExt, StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use node_api::service::{self, ReadIdentity};
use node_os::blocking::spawn_blocking;
use node_restic::{Destination, Error, Programs, Repository};
use protocol::{
    cluster_image,
    swarm::{BackupKeys, BackupMarker, OldSnapshot},
};

use super::NodeContext;
use crate::state_directory::{CERTIFICATES, IMAGES, RESTIC};

pub(super) fn backup_storage(node: &NodeContext) -> SharedBackupStorage {
    let state = StateSource {
        identity: identity_reader(node),
        clock: node.context.environment.clock.clone(),
        blob_folder: node.state.path().join(IMAGES),
        group: node.dispatcher_handle.raft_group().clone(),
    };
    Arc::new(ResticStorage { programs: Programs::new(&node.state.path().join(RESTIC)), state })
}

/// The node's certificate and key are read again for each backup, because a renewal replaces them.
pub(super) fn identity_reader(node: &NodeContext) -> ReadIdentity {
    let key_access = node.links.key_access.clone();
    let folder = node.state.path().join(CERTIFICATES);
    let clock = node.context.environment.clock.clone();

    Arc::new(move || {
        key_access.identity(&folder, &clock.now())?.context("this manager has no node key")
    })
}

struct ResticStorage {
    programs: Programs,
    state: StateSource,
}

/// What a snapshot of the state needs beside the objects.
#[derive(Clone)]
struct StateSource {
    identity: ReadIdentity,
    clock: Arc<dyn Clock>,
    blob_folder: PathBuf,
    group: RaftGroup,
}

impl StateSource {
    async fn save(
        self,
        repository: Repository,
        passphrase: String,
        view: View,
    ) -> Result<SavedFile, Error> {
        let folder = repository.state_folder()?;
        let blob_folder = self.blob_folder.clone();
        let members = self.group.status().members.clone();
        let managers = members
            .into_iter()
            .map(|member| (member.node_id.to_string(), member.address))
            .collect();

        // The folder moves with the work, so that a cancelled call deletes it only after the file is written.
        let writing = spawn_blocking(move || {
            let blob_names = self.present_blobs(&view);
            self.write_file(&folder.file(), &passphrase, view)?;
            Ok((folder, blob_names))
        });
        let written = writing.await.unwrap_or_else(|panic| Err(anyhow!(panic)));
        let (folder, blob_names) = written.map_err(|error: anyhow::Error| {
            Error::Other(format!("cannot write the state of the cluster to a file: {error:#}"))
        })?;

        repository.save_state(folder, &blob_folder, &blob_names, &managers).await.map(saved_file)
    }

    /// Returns the names of the files that this manager has for the images of a view.
    fn present_blobs(&self, view: &View) -> Vec<String> {
        let digests = service::image_digests(view);
        let names = digests.iter().filter_map(|digest| cluster_image::hex(digest));

        names.filter(|name| self.blob_folder.join(name).is_file()).map(str::to_owned).collect()
    }

    /// The file is encrypted although restic encrypts it again, because the disk of a locked manager must show no secret.
    fn write_file(&self, path: &Path, passphrase: &str, view: View) -> anyhow::Result<()> {
        let passphrase = Passphrase::parse(passphrase.as_bytes())
            .map_err(|reason| anyhow!("the passphrase is unusable: {reason}"))?;
        let header = service::backup_header(&(self.identity)()?, &view, self.clock.now());

        let file = BufWriter::new(File::create(path)?);
        let mut writer = BackupWriter::for_repository(file, &passphrase)?;
        for part in service::object_parts(header, view) {
            writer.write(&part)?;
        }

        writer.finish()?.into_inner().map_err(IntoInnerError::into_error)?;
        Ok(())
    }
}

impl ResticStorage {
    fn destination(&self, keys: &BackupKeys) -> Result<Destination, Error> {
        Destination::new(self.programs.clone(), keys.clone())
    }

    fn repository(&self, repository: &traits::Repository) -> Result<Repository, Error> {
        let destination = self.destination(&repository.keys)?;

        Ok(match &repository.name {
            Some(name) => Repository::named(destination, name),
            None => Repository::of_release_0_6(destination),
        })
    }
}

impl BackupStorage for ResticStorage {
    fn read_marker(&self, keys: &BackupKeys) -> StorageFuture<Option<BackupMarker>> {
        let destination = self.destination(keys);
        call(async move { destination?.read_marker().await })
    }

    fn write_marker(&self, keys: &BackupKeys, marker: &BackupMarker) -> StorageFuture<()> {
        let destination = self.destination(keys);
        let marker = marker.clone();
        call(async move { destination?.write_marker(&marker).await })
    }

    fn open(&self, repository: &traits::Repository) -> StorageFuture<()> {
        let repository = self.repository(repository);
        call(async move { repository?.open().await })
    }

    fn serve(
        &self,
        repository: &traits::Repository,
        requests: BoxStream<'static, Bytes>,
    ) -> ByteStream {
        byte_stream(self.repository(repository).map(|repository| repository.serve(requests)))
    }

    fn save_file(
        &self,
        repository: &traits::Repository,
        name: &str,
        content: ByteStream,
    ) -> StorageFuture<SavedFile> {
        let repository = self.repository(repository);
        let name = name.to_owned();
        let content = content.map_err(|BackupError(reason)| Error::Other(reason)).boxed();
        call(async move { repository?.save_file(&name, content).await.map(saved_file) })
    }

    fn save_state(&self, repository: &traits::Repository, view: View) -> StorageFuture<SavedFile> {
        let passphrase = repository.keys.passphrase.clone();
        let repository = self.repository(repository);
        let state = self.state.clone();
        call(async move { state.save(repository?, passphrase, view).await })
    }

    fn check_snapshots(
        &self,
        repository: &traits::Repository,
        ids: &[String],
    ) -> StorageFuture<()> {
        let repository = self.repository(repository);
        let ids = ids.to_vec();
        call(async move { repository?.check_snapshots(&ids).await })
    }

    fn read_file(
        &self,
        repository: &traits::Repository,
        snapshot_id: &str,
        path: &str,
    ) -> ByteStream {
        let repository = self.repository(repository);
        byte_stream(repository.map(|repository| repository.read_file(snapshot_id, path)))
    }

    fn clean_up(
        &self,
        repository: &traits::Repository,
        expired_ids: &[String],
    ) -> StorageFuture<()> {
        let repository = self.repository(repository);
        let expired_ids = expired_ids.to_vec();
        call(async move { repository?.clean_up(&expired_ids).await })
    }

    fn list_old_snapshots(&self, keys: &BackupKeys) -> StorageFuture<Vec<OldSnapshot>> {
        let destination = self.destination(keys);
        call(async move { destination?.old_snapshots().await })
    }
}

fn call<T>(work: impl Future<Output = Result<T, Error>> + Send + 'static) -> StorageFuture<T> {
    work.map(|result| result.map_err(backup_error)).boxed()
}

fn byte_stream(opened: Result<BoxStream<'static, Result<Bytes, Error>>, Error>) -> ByteStream {
    stream::iter([opened]).try_flatten().map_err(backup_error).boxed()
}

#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn backup_error(error: Error) -> BackupError {
    BackupError(error.to_string())
}

fn saved_file(file: node_restic::SavedFile) -> SavedFile {
    SavedFile { snapshot_id: file.snapshot_id, path: file.path, bytes: file.bytes }
}
