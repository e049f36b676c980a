//! Carries the traffic between restic on a node and its repository, which only the leader can reach.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use actors_sessions::{
    exec::HoldLease,
    node_calls::{NodeRequest, Responses, SnapshotPart},
};
use bytes::Bytes;
use futures_util::{
    StreamExt, TryStreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use protocol::{
    local_volume::PART_BYTES_MAX,
    swarm::{ArchivePart, LocalVolume, PauseReport, SnapshotReport},
};
use tokio::{sync::mpsc, time::sleep};

use crate::{
    control::Error,
    local_volumes::{calls::VolumeCalls, logic::refused},
};

/// How many parts can wait in each direction.
const QUEUED_PARTS_MAX: usize = 16;

/// How long a node has for its report once the repository has ended the connection, as it does when restic is done.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves one repository to one process of restic. It takes the requests, and returns the responses.
pub type RepositoryServer = Arc<
    dyn Fn(BoxStream<'static, Bytes>) -> BoxStream<'static, Result<Bytes, String>> + Send + Sync,
>;

/// What the caller of a backup or a restore can observe meanwhile.
#[derive(Debug, Default)]
pub struct SnapshotProgress {
    bytes: AtomicU64,
    has_interrupted: AtomicBool,
}

impl SnapshotProgress {
    /// Returns how many bytes the node has worked through in its current step.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether the tasks were stopped, or may have been paused for long.
    pub fn has_interrupted(&self) -> bool {
        self.has_interrupted.load(Ordering::Relaxed)
    }

    pub(super) fn note_interruption(&self) {
        self.has_interrupted.store(true, Ordering::Relaxed);
    }
}

/// What a node says beside the traffic of its restic.
pub(super) enum NodeReport {
    Pause(PauseReport),
    Snapshot(SnapshotReport),
    /// The node has set the earlier content of a volume aside.
    SetAside(Box<LocalVolume>),
}

/// A call to a node that runs restic.
pub(super) struct RelayedCall<'c> {
    answers: Responses<SnapshotPart>,
    to_node: mpsc::Sender<ArchivePart>,
    to_repository: mpsc::Sender<Bytes>,
    /// Passes the responses of the repository on, and says why they have ended.
    serving: BoxFuture<'static, Error>,
    lease: &'c HoldLease,
    progress: &'c SnapshotProgress,
}

impl VolumeCalls {
    /// Sends a node a request for which its restic needs a repository.
    pub(super) async fn call_with_relay<'c>(
        &self,
        node: &str,
        request: impl NodeRequest<Response = SnapshotPart>,
        server: RepositoryServer,
        lease: &'c HoldLease,
        progress: &'c SnapshotProgress,
    ) -> Result<RelayedCall<'c>, Error> {
        let (to_node, mut inputs) = mpsc::channel(QUEUED_PARTS_MAX);
        let inputs = stream::poll_fn(move |context| inputs.poll_recv(context)).boxed();
        let opened = self.nodes().open(&self.store.view(), &node.into(), request, inputs).await;

        let (to_repository, requests) = mpsc::channel(QUEUED_PARTS_MAX);
        let serving = Box::pin(serve(server, requests, to_node.clone()));
        let answers = opened.map_err(refused)?;
        Ok(RelayedCall { answers, to_node, to_repository, serving, lease, progress })
    }
}

impl RelayedCall<'_> {
    /// Carries the traffic until the node has something else to say. Returns `None` once the node has succeeded.
    pub(super) async fn next_report(&mut self) -> Result<Option<NodeReport>, Error> {
        let Self { answers, to_repository, serving, lease, progress, .. } = self;

        let reading = async {
            while let Some(part) = answers.try_next().await.map_err(refused)? {
                lease.renew();

                match part {
                    // The repository reports why it has ended.
                    SnapshotPart::Traffic(data) => drop(to_repository.send(data).await),
                    SnapshotPart::Progress(bytes) => progress.bytes.store(bytes, Ordering::Relaxed),
                    SnapshotPart::Pause(report) => return Ok(Some(NodeReport::Pause(report))),
                    SnapshotPart::Report(report) => return Ok(Some(NodeReport::Snapshot(report))),
                    SnapshotPart::SetAside(volume) => {
                        return Ok(Some(NodeReport::SetAside(volume)));
                    }
                }
            }
            Ok(None)
        };

        tokio::select! {
            biased;
            report = reading => report,
            error = serving => Err(error),
        }
    }

    /// Ends the traffic, and lets the node replace a volume by the files that it has restored.
    pub(super) async fn confirm_replacement(&mut self) {
        self.serving = Box::pin(std::future::pending());

        let last_part = ArchivePart { checksum: Some(0), ..Default::default() };
        self.to_node.send(last_part).await.ok();
    }
}

/// Serves the repository from the first request on, because a node may first copy files for a long time.
async fn serve(
    server: RepositoryServer,
    mut requests: mpsc::Receiver<Bytes>,
    to_node: mpsc::Sender<ArchivePart>,
) -> Error {
    let first = requests.recv().await;
    let others = stream::poll_fn(move |context| requests.poll_recv(context));
    let mut responses = server(stream::iter(first).chain(others).boxed());

    let cause = loop {
        let mut data = match responses.next().await {
            Some(Ok(data)) => data,
            Some(Err(cause)) => break cause,
            None => break "rclone on the leader has ended early".to_owned(),
        };

        while !data.is_empty() {
            let data = data.split_to(data.len().min(PART_BYTES_MAX));
            to_node.send(ArchivePart { data, ..Default::default() }).await.ok();
        }
    };

    sleep(REPORT_TIMEOUT).await;
    refused(cause)
}
