//! A destination of backups in memory. It obeys every cluster, and notes what each does, so that a mistake of a leader shows
//! in the checkers.

use std::{
    collections::BTreeMap,
    mem,
    sync::{Arc, MutexGuard},
    time::Duration,
};

use actors::{
    backups::traits::{
        BackupError, BackupStorage, ByteStream, Repository, SavedFile, SharedBackupStorage,
        StorageFuture,
    },
    store::View,
};
use bytes::Bytes;
use futures_util::{StreamExt, stream::BoxStream};
use prost::Message;
use protocol::swarm::{BackupKeys, BackupMarker, OldSnapshot};
use tokio::time::{Instant, sleep};

/// How long a step takes at a healthy destination, and at a slow one.
const LATENCY: Duration = Duration::from_millis(200);
const SLOW_LATENCY: Duration = Duration::from_secs(6);

/// After how long a step at a hung destination fails.
pub(super) const HANG_TIMEOUT: Duration = Duration::from_secs(120);

/// The clusters that know the destination.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum ClusterName {
    Original,
    Rebuilt,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Outage {
    Down,
    Hung,
    Slow,
}

/// A snapshot in a repository. That of the cluster's state has no volumes.
#[derive(Clone, Message)]
pub(super) struct Snapshot {
    #[prost(string, tag = "1")]
    pub(super) id: String,
    /// The node that has stored it.
    #[prost(string, tag = "2")]
    pub(super) node: String,
    /// The rows of each volume, whose name is also its path.
    #[prost(btree_map = "string, bytes", tag = "3")]
    pub(super) volumes: BTreeMap<String, Vec<u8>>,
    #[prost(bool, tag = "4")]
    pub(super) lacks_files: bool,
}

/// What restic on a node sends through the relay. The response is a [`Snapshot`].
#[derive(Message)]
pub(super) struct ResticRequest {
    #[prost(string, tag = "1")]
    pub(super) password: String,
    /// A snapshot to add, whose ID the response has.
    #[prost(message, optional, tag = "2")]
    pub(super) added: Option<Snapshot>,
    /// Otherwise, the ID of the snapshot to read.
    #[prost(string, tag = "3")]
    pub(super) read_id: String,
}

/// What a cluster has done to a repository.
#[derive(Debug)]
pub(super) struct Access {
    pub(super) cluster: ClusterName,
    pub(super) repository: String,
    pub(super) kind: AccessKind,
}

#[derive(Debug)]
pub(super) enum AccessKind {
    Write,
    /// The snapshot with this ID is deleted.
    Deletion(String),
    /// A node has reached the repository with the password of another one.
    WrongPassword,
}

struct StoredRepository {
    password: String,
    snapshots: BTreeMap<String, Snapshot>,
}

/// All that a destination has, and its faults.
#[derive(Default)]
pub(super) struct Contents {
    marker: Option<(BackupMarker, ClusterName)>,
    repositories: BTreeMap<String, StoredRepository>,
    snapshot_count: u64,
    accesses: Vec<Access>,
    /// The objects in the newest snapshot of a cluster's state, from which a cluster would be rebuilt.
    pub(super) newest_state: Option<View>,
    pub(super) is_marker_missing: bool,
    pub(super) outage: Option<Outage>,
    /// An outage of the repository with this name.
    pub(super) repository_outage: Option<(String, Outage)>,
}

/// Clones share the destination.
#[derive(Clone, Default)]
#[expect(clippy::disallowed_types, reason = "the trait needs `Sync`, but a run has one thread")]
pub(super) struct Destination {
    contents: Arc<std::sync::Mutex<Contents>>,
    relays: Arc<OpenRelays>,
}

/// Each open relay has a clone of the token.
#[derive(Default)]
struct OpenRelays {
    token: Arc<()>,
}

/// The way of one cluster to the destination.
#[derive(Clone)]
struct Connection {
    destination: Destination,
    cluster: ClusterName,
}

impl Destination {
    pub(super) fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().expect("nothing panics at the destination")
    }

    pub(super) fn storage_for(&self, cluster: ClusterName) -> SharedBackupStorage {
        Arc::new(Connection { destination: self.clone(), cluster })
    }

    pub(super) fn snapshot(&self, repository: &str, id: &str) -> Option<Snapshot> {
        self.contents().snapshot(repository, id).cloned()
    }

    pub(super) fn open_relays(&self) -> usize {
        Arc::strong_count(&self.relays.token) - 1
    }

    /// Takes the time of one step, at the top of the destination or in a repository.
    async fn reach(&self, repository: Option<&str>) -> Result<(), BackupError> {
        let began = Instant::now();

        loop {
            sleep(LATENCY).await;

            let outage = self.contents().outage_of(repository);
            match outage {
                None => return Ok(()),
                Some(Outage::Slow) if began.elapsed() >= SLOW_LATENCY => return Ok(()),
                Some(Outage::Down) => return Err(failure("connection refused")),
                Some(Outage::Hung) if began.elapsed() >= HANG_TIMEOUT => {
                    return Err(failure("the destination does not answer"));
                }
                Some(Outage::Slow | Outage::Hung) => {}
            }
        }
    }
}

impl Contents {
    /// Returns the cluster that has written the marker, unless that is missing.
    pub(super) fn writer(&self) -> Option<ClusterName> {
        self.marker.as_ref().filter(|_| !self.is_marker_missing).map(|(_, cluster)| *cluster)
    }

    /// Like restic, this ignores the case of an ID.
    fn snapshot(&self, repository: &str, id: &str) -> Option<&Snapshot> {
        self.repositories.get(repository)?.snapshots.get(&id.to_lowercase())
    }

    /// Deletes a repository, as an admin of the destination can.
    #[cfg(test)]
    pub(super) fn remove_repository(&mut self, name: &str) {
        self.repositories.remove(name);
    }

    /// Returns the accesses since the last call.
    pub(super) fn take_accesses(&mut self) -> Vec<Access> {
        mem::take(&mut self.accesses)
    }

    fn outage_of(&self, repository: Option<&str>) -> Option<Outage> {
        match &self.repository_outage {
            Some((name, outage)) if Some(name.as_str()) == repository => Some(*outage),
            Some(_) | None => self.outage,
        }
    }
}

/// One step of a cluster in a repository.
struct Visit<'v> {
    contents: &'v mut Contents,
    cluster: ClusterName,
    name: &'v str,
}

impl Visit<'_> {
    fn note(&mut self, kind: AccessKind) {
        let access = Access { cluster: self.cluster, repository: self.name.to_owned(), kind };
        self.contents.accesses.push(access);
    }

    fn repository(&mut self) -> Result<&mut StoredRepository, BackupError> {
        self.contents.repositories.get_mut(self.name).ok_or_else(|| failure("no such repository"))
    }

    fn find(&self, id: &str) -> Result<&Snapshot, BackupError> {
        self.contents.snapshot(self.name, id).ok_or_else(|| failure("no such snapshot"))
    }

    /// Stores a snapshot under a new ID, which it returns.
    fn add(&mut self, snapshot: Snapshot) -> Result<String, BackupError> {
        self.contents.snapshot_count += 1;
        let id = format!("{:016x}{}", self.contents.snapshot_count, "abc".repeat(16));

        self.repository()?.snapshots.insert(id.clone(), Snapshot { id: id.clone(), ..snapshot });
        self.note(AccessKind::Write);
        Ok(id)
    }

    fn answer(&mut self, request: ResticRequest) -> Result<Snapshot, BackupError> {
        if request.password != self.repository()?.password {
            self.note(AccessKind::WrongPassword);
            return Err(failure("wrong password"));
        }

        match request.added {
            Some(snapshot) => Ok(Snapshot { id: self.add(snapshot)?, ..Default::default() }),
            None => self.find(&request.read_id).cloned(),
        }
    }
}

impl Connection {
    /// Takes a step in a repository once the destination answers.
    fn visit<T>(
        &self,
        repository: &Repository,
        step: impl FnOnce(&mut Visit<'_>) -> Result<T, BackupError> + Send + 'static,
    ) -> StorageFuture<T> {
        let Self { destination, cluster } = self.clone();
        let name = repository.name.clone().unwrap_or_default();

        Box::pin(async move {
            destination.reach(Some(&name)).await?;
            step(&mut Visit { contents: &mut destination.contents(), cluster, name: &name })
        })
    }
}

impl BackupStorage for Connection {
    fn read_marker(&self, _: &BackupKeys) -> StorageFuture<Option<BackupMarker>> {
        let destination = self.destination.clone();

        Box::pin(async move {
            destination.reach(None).await?;

            let contents = destination.contents();
            let visible = contents.marker.clone().filter(|_| !contents.is_marker_missing);
            Ok(visible.map(|(marker, _)| marker))
        })
    }

    fn write_marker(&self, _: &BackupKeys, marker: &BackupMarker) -> StorageFuture<()> {
        let Self { destination, cluster } = self.clone();
        let marker = marker.clone();

        Box::pin(async move {
            destination.reach(None).await?;
            destination.contents().marker = Some((marker, cluster));

            // The client can be lost before its cluster knows that the marker is written.
            destination.reach(None).await
        })
    }

    fn open(&self, repository: &Repository) -> StorageFuture<()> {
        let keys = repository.keys.clone();

        self.visit(repository, move |visit| {
            let password = keys.password_of(visit.name);
            let empty = StoredRepository { password, snapshots: BTreeMap::new() };

            visit.contents.repositories.entry(visit.name.to_owned()).or_insert(empty);
            visit.note(AccessKind::Write);
            Ok(())
        })
    }

    fn serve(&self, repository: &Repository, requests: BoxStream<'static, Bytes>) -> ByteStream {
        let connection = self.clone();
        let repository = repository.clone();
        let relay = Arc::clone(&self.destination.relays.token);

        let respond = move |data: Bytes| {
            let _counted_while_open = &relay;

            connection.visit(&repository, move |visit| {
                let request = ResticRequest::decode(data).expect("a request fits into one part");
                Ok(Bytes::from(visit.answer(request)?.encode_to_vec()))
            })
        };
        requests.then(respond).boxed()
    }

    fn save_file(&self, _: &Repository, _: &str, _: ByteStream) -> StorageFuture<SavedFile> {
        unreachable!("simulated tasks run no commands, so they have no dumps")
    }

    fn save_state(&self, repository: &Repository, view: View) -> StorageFuture<SavedFile> {
        self.visit(repository, move |visit| {
            let snapshot_id = visit.add(Snapshot::default())?;

            visit.contents.newest_state = Some(view);
            Ok(SavedFile { snapshot_id, path: "/state".to_owned(), bytes: 1 })
        })
    }

    fn check_snapshots(&self, repository: &Repository, ids: &[String]) -> StorageFuture<()> {
        let ids = ids.to_vec();

        self.visit(repository, move |visit| ids.iter().try_for_each(|id| visit.find(id).map(drop)))
    }

    fn read_file(&self, _: &Repository, _: &str, _: &str) -> ByteStream {
        unreachable!("no simulated client fetches a file")
    }

    fn clean_up(&self, repository: &Repository, expired_ids: &[String]) -> StorageFuture<()> {
        let ids = Vec::from_iter(expired_ids.iter().map(|id| id.to_lowercase()));

        self.visit(repository, move |visit| {
            visit.note(AccessKind::Write);

            for id in ids {
                if visit.repository()?.snapshots.remove(&id).is_some() {
                    visit.note(AccessKind::Deletion(id));
                }
            }
            Ok(())
        })
    }

    fn list_old_snapshots(&self, _: &BackupKeys) -> StorageFuture<Vec<OldSnapshot>> {
        Box::pin(async { Ok(Vec::new()) })
    }
}

fn failure(cause: &str) -> BackupError {
    BackupError(cause.to_owned())
}
