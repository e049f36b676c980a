//! What a manager does with one repository.

use std::{collections::BTreeSet, convert::Infallible, process::Stdio, time::Duration};

use backup::Location;
use bytes::{Bytes, BytesMut};
use futures_util::{
    FutureExt, Stream, StreamExt, TryFutureExt, TryStreamExt,
    stream::{self, BoxStream},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt, DuplexStream, WriteHalf, duplex, split},
    process::ChildStdin,
    time::timeout,
};

use crate::{
    activity::Progress,
    destination::Destination,
    error::{Cause, Error},
    gate,
    process::{Ending, Launch, Process},
    programs::Route,
    remote,
    snapshot::{ListedEntry, ListedSnapshot, Snapshot, add_backup, check_id, is_id, json_lines},
    workspace::Workspace,
};

/// rclone ends with its restic, also while it waits for a server.
const RCLONE: &str = "setpriv --pdeathsig TERM -- rclone";

const CHUNK_BYTES: usize = 64 << 10;

/// How often a slow source of content tells the watch of restic that the wait is not its fault.
const EXCUSE_INTERVAL: Duration = Duration::from_millis(500);

/// The part of the data that each cleaning downloads and verifies.
const CHECKED_DATA: &str = "--read-data-subset=2%";

/// A complete snapshot with one file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedFile {
    pub snapshot_id: String,
    pub path: String,
    pub bytes: u64,
}

#[derive(Clone)]
pub struct Repository {
    pub(crate) destination: Destination,
    pub(crate) location: Location,
    password: String,
}

impl Repository {
    /// Returns the repository in a folder of a destination.
    pub fn named(destination: Destination, name: &str) -> Self {
        let location = destination.location.join(name);
        let password = destination.keys.password_of(name);

        Self { destination, location, password }
    }

    /// Returns the repository of release 0.6, which is the destination itself.
    pub fn of_release_0_6(destination: Destination) -> Self {
        let location = destination.location.clone();
        // restic has read it from a file, and ignores white space around the content of such a file.
        let password = destination.keys.passphrase.trim().to_owned();

        Self { destination, location, password }
    }

    /// It fails as quickly as [`Destination::read_marker`].
    pub async fn exists(&self) -> Result<bool, Error> {
        Ok(self.destination.read_small_file(&self.location, "config").await?.is_some())
    }

    /// Creates the repository unless it exists, and removes its stale locks and the files of interrupted uploads.
    pub async fn open(&self) -> Result<(), Error> {
        if !self.exists().await? {
            self.remove_unfinished_start().await?;
            return self.restic(&["init"])?.run().await?.successful().map(drop);
        }

        self.restic(&["unlock"])?.run().await?.successful()?;
        self.remove_unfinished_files().await
    }

    /// Serves the repository to the restic of a node, which can read and add, but not delete. The responses end when the
    /// requests do.
    pub fn serve(
        &self,
        requests: BoxStream<'static, Bytes>,
    ) -> BoxStream<'static, Result<Bytes, Error>> {
        let (near_end, far_end) = duplex(2 * CHUNK_BYTES);
        let (from_gate, to_gate) = split(near_end);

        let repository = self.clone();
        let work = async move { repository.run_server(requests, to_gate, far_end).await };
        let failure = work.into_stream().filter_map(async |served| served.err().map(Err));

        let responses = stream::try_unfold(from_gate, async |mut from_gate| {
            Ok(read_chunk(&mut from_gate).await?.map(|chunk| (chunk, from_gate)))
        });
        stream::select(responses, failure).boxed()
    }

    async fn run_server(
        &self,
        mut requests: BoxStream<'static, Bytes>,
        mut to_gate: WriteHalf<DuplexStream>,
        gate_end: DuplexStream,
    ) -> Result<(), Error> {
        let mut launch = self.destination.rclone()?;
        launch.command.args(["serve", "restic", "--stdio", "--append-only"]);
        launch.command.arg(remote::name(&self.location)).stdin(Stdio::piped());
        // It waits while restic reads unchanged files. The node watches the progress.
        launch.stall_timeout = Duration::MAX;

        let mut process = launch.start()?;
        let input = process.input.take().expect("it is piped");
        let output = process.output.take().expect("it is piped");
        let feed = async {
            while let Some(data) = requests.next().await {
                to_gate.write_all(&data).await.ok();
            }
        };

        tokio::select! {
            biased;
            ended = process.watch.wait() => {
                let status = ended?;
                Err(process.watch.transcript.explain(Some(status)))
            }
            () = feed => Ok(()),
            error = Box::pin(gate::pass_requests(gate_end, input, output)) => Err(error),
        }
    }

    /// Stores one file. If `content` fails or is empty, no snapshot is stored.
    pub async fn save_file(
        &self,
        name: &str,
        content: BoxStream<'static, Result<Bytes, Error>>,
    ) -> Result<SavedFile, Error> {
        let mut content = content.try_filter(|chunk| std::future::ready(!chunk.is_empty()));
        let Some(first) = content.try_next().await? else {
            return Err(Error::Other(format!("{name} is empty: check the command that prints it")));
        };

        let mut launch = self.restic(&[])?;
        add_backup(&mut launch, None)?;
        launch.command.args(["--stdin", &format!("--stdin-filename={name}")]).stdin(Stdio::piped());
        let progress = launch.progress.clone();

        let mut process = launch.start()?;
        let input = process.input.as_mut().expect("it is piped");
        let content = stream::iter([Ok(first)]).chain(content);
        let written = tokio::select! {
            biased;
            ended = process.watch.wait() => {
                ended.and_then(|status| Err(process.watch.transcript.explain(Some(status))))
            }
            written = write_content(content, input, &progress) => written,
        };
        let bytes = match written {
            Ok(bytes) => bytes,
            Err(error) => {
                process.abort().await;
                return Err(error);
            }
        };

        let snapshot = self.complete_snapshot(process).await?;
        Ok(SavedFile { snapshot_id: snapshot.id, path: format!("/{name}"), bytes })
    }

    /// Waits for the end of `restic backup`. An incomplete snapshot is deleted if possible.
    pub(crate) async fn complete_snapshot(&self, process: Process) -> Result<Snapshot, Error> {
        let finished = process.finish().await?;
        let snapshot = Snapshot::of(&finished, &self.destination.programs)?;
        let Some(defect) = &snapshot.defect else { return Ok(snapshot) };

        self.restic(&["forget", &snapshot.id])?.run().await.ok();
        Err(Error::Other(format!("the snapshot is incomplete: {defect}")))
    }

    /// Fails unless the repository has each of these snapshots. It takes no lock.
    pub async fn check_snapshots(&self, ids: &[String]) -> Result<(), Error> {
        let present = self.snapshot_ids().await?;
        if present.is_empty() && !self.exists().await? {
            return Err(Cause::NoRepository.into());
        }

        let has_all = ids.iter().all(|id| present.contains(id));
        if has_all { Ok(()) } else { Err(Cause::NoSnapshot.into()) }
    }

    /// The IDs are the names of files. restic would first spend half a second on the key.
    async fn snapshot_ids(&self) -> Result<BTreeSet<String>, Error> {
        let names = self.destination.file_names(&self.location.join("snapshots")).await?;

        Ok(names.into_iter().filter(|name| is_id(name)).collect())
    }

    /// Returns the snapshots, the newest first. It fails if one of them cannot be read, because that may be the newest.
    pub(crate) async fn snapshots(&self) -> Result<Vec<ListedSnapshot>, Error> {
        let output = self.reader(&["snapshots", "--json"])?.run().await?.flawless()?;
        let listed = serde_json::from_slice::<Option<Vec<ListedSnapshot>>>(&output);

        let mut snapshots = listed.map_err(|_| Error::unreadable_output())?.unwrap_or_default();
        snapshots.sort_by_key(|snapshot| -snapshot.taken_at());
        Ok(snapshots)
    }

    /// Lists the entries of a snapshot at these paths, or all of them if there is no path.
    pub(crate) async fn entries(
        &self,
        id: &str,
        paths: &[&str],
    ) -> Result<Vec<ListedEntry>, Error> {
        let mut launch = self.reader(&["ls", "--json", "--", id])?;
        launch.command.args(paths);

        Ok(json_lines(&launch.run().await?.flawless()?).collect())
    }

    /// Reads one file of a snapshot. It takes no lock.
    pub fn read_file(
        &self,
        snapshot_id: &str,
        path: &str,
    ) -> BoxStream<'static, Result<Bytes, Error>> {
        let repository = self.clone();
        let id = snapshot_id.to_owned();
        let path = path.to_owned();

        let begin = async move { repository.begin_download(&id, &path).await };
        begin
            .map_ok(|download| stream::try_unfold(download, Download::next))
            .try_flatten_stream()
            .boxed()
    }

    async fn begin_download(&self, id: &str, path: &str) -> Result<Download, Error> {
        check_id(id)?;

        // For a folder, `restic dump` would print an archive.
        let entries = self.entries(id, &[path]).await?;
        let size = match entries.iter().find(|entry| entry.path == path) {
            Some(entry) if entry.kind == "file" => entry.size,
            // The path is that of the node, which the user does not know.
            Some(_) => {
                return Err(Error::Other("it is not a file: name one file of a folder".into()));
            }
            None => return Err(Error::Other("the snapshot has no file at that path".into())),
        };

        let process = self.reader(&["dump", "--", id, path])?.start()?;
        Ok(Download { process, remaining_bytes: size, has_exited: false })
    }

    /// Deletes these snapshots if they still exist, frees their space, and checks the repository with a part of its data.
    pub async fn clean_up(&self, expired_ids: &[String]) -> Result<(), Error> {
        // If rclone fails at once, restic may exit before it has passed on the cause. So rclone first runs alone.
        self.exists().await?;
        self.restic(&["unlock"])?.run().await?.successful()?;
        self.forget(expired_ids).await?;

        // `forget --prune` of restic 0.17 and 0.18 would also delete the data of a snapshot that it has failed to delete.
        self.restic(&["prune"])?.run().await?.successful()?;

        // The check makes a cache of its own, which a kill must not leave behind.
        let mut check = self.restic(&["check", CHECKED_DATA])?;
        check.command.arg("--cache-dir").arg(check.workspace.path());
        check.run().await?.successful().map(drop)
    }

    async fn forget(&self, ids: &[String]) -> Result<(), Error> {
        if ids.is_empty() {
            return Ok(());
        }

        // restic 0.18 would try for half a minute to read each missing snapshot.
        let mut present = self.snapshot_ids().await?;
        present.retain(|id| ids.contains(id));
        if present.is_empty() {
            return Ok(());
        }

        let mut launch = self.restic(&["forget"])?;
        launch.command.args(&present);
        let finished = launch.run().await?;

        // It can fail and still exit with 0.
        let are_gone =
            finished.status.success() && self.snapshot_ids().await?.is_disjoint(&present);
        if are_gone { Ok(()) } else { Err(finished.failure()) }
    }

    /// Prepares a command of restic that may take a lock.
    fn restic(&self, arguments: &[&str]) -> Result<Launch, Error> {
        let mut launch = self.restic_in(&self.destination.programs.workspace()?)?;
        launch.command.args(arguments);
        Ok(launch)
    }

    /// Prepares a command that writes nothing to the destination.
    pub(crate) fn reader(&self, arguments: &[&str]) -> Result<Launch, Error> {
        let mut launch = self.restic(&["--no-lock"])?;
        launch.command.args(arguments);
        launch.ending = Ending::Kill;
        Ok(launch)
    }

    pub(crate) fn restic_in(&self, workspace: &Workspace) -> Result<Launch, Error> {
        let remote = remote::name(&self.location);
        let route = Route { program: RCLONE, remote: &remote, password: &self.password };

        let mut launch = self.destination.programs.restic(workspace, &route);
        launch.ending = Ending::Interrupt;
        self.destination.configure(&mut launch)?;
        Ok(launch)
    }
}

/// Passes content to restic, and returns its length. If restic ends early, this waits for ever, so that the caller reports
/// restic's reason.
async fn write_content(
    mut content: impl Stream<Item = Result<Bytes, Error>> + Unpin,
    input: &mut ChildStdin,
    progress: &Progress,
) -> Result<u64, Error> {
    let mut bytes = 0;

    loop {
        match timeout(EXCUSE_INTERVAL, content.try_next()).await {
            Err(_) => {}
            Ok(next) => {
                let Some(chunk) = next? else { return Ok(bytes) };
                if input.write_all(&chunk).await.is_err() {
                    match std::future::pending::<Infallible>().await {}
                }
                bytes += chunk.len() as u64;
            }
        }
        progress.add(1);
    }
}

/// Returns `None` at the end.
async fn read_chunk(reader: &mut (impl AsyncRead + Unpin)) -> Result<Option<Bytes>, Error> {
    let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
    reader.read_buf(&mut chunk).await.map_err(Error::of_pipe)?;

    Ok((!chunk.is_empty()).then(|| chunk.freeze()))
}

/// A running `restic dump`.
struct Download {
    process: Process,
    remaining_bytes: u64,
    /// Whether restic has succeeded. The pipe may still have content.
    has_exited: bool,
}

impl Download {
    async fn next(mut self) -> Result<Option<(Bytes, Self)>, Error> {
        let output = self.process.output.as_mut().expect("it is piped");
        let watch = &mut self.process.watch;

        let chunk = loop {
            tokio::select! {
                biased;
                Some(chunk) = read_chunk(output).map(Result::transpose) => break chunk?,
                ended = watch.wait(), if !self.has_exited => {
                    let status = ended?;
                    if !status.success() {
                        return Err(watch.transcript.explain(Some(status)));
                    }
                    self.has_exited = true;
                }
                else => {
                    let is_whole = self.remaining_bytes == 0;
                    return if is_whole { Ok(None) } else { Err(watch.transcript.explain(None)) };
                }
            }
        };

        // The time that the reader takes for a chunk is no stall.
        watch.progress.add(1);
        self.remaining_bytes = self.remaining_bytes.saturating_sub(chunk.len() as u64);
        Ok(Some((chunk, self)))
    }
}
