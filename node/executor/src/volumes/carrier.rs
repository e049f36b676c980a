//! Carries the traffic of restic, and the progress of its work, in the session that has brought an order.

use std::{convert::Infallible, future::pending, time::Duration};

use actors_agent::agent::traits::{StorageError, TransferOutput, TransferResponse};
use bytes::BytesMut;
use node_restic::Relay;
use protocol::{local_volume::PART_BYTES_MAX, swarm::ArchivePart};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::unix::{ReadHalf, WriteHalf},
    select,
    sync::mpsc,
    time::sleep,
    try_join,
};

const REPORT_INTERVAL: Duration = Duration::from_secs(2);

#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
pub(super) fn of_restic(error: node_restic::Error) -> StorageError {
    StorageError(error.to_string())
}

pub(super) fn ended_call() -> StorageError {
    StorageError("the leader has ended the call".to_owned())
}

/// Runs `work`, and reports `count` whenever it has grown. The leader gives up on a node that is silent for long.
pub(super) async fn reporting<T>(
    output: &TransferOutput,
    count: impl Fn() -> u64,
    work: impl Future<Output = T>,
) -> Result<T, StorageError> {
    select! {
        biased;
        done = work => Ok(done),
        Err(error) = report(output, count) => Err(error),
    }
}

async fn report(
    output: &TransferOutput,
    count: impl Fn() -> u64,
) -> Result<Infallible, StorageError> {
    let mut reported = 0;

    loop {
        sleep(REPORT_INTERVAL).await;

        let now = count();
        if now != reported {
            output.send(TransferResponse::ByteCount(now)).await?;
            reported = now;
        }
    }
}

/// Runs a call of `relay`, and connects its restic to the leader meanwhile.
pub(super) async fn relayed<T>(
    relay: &Relay,
    parts: &mut mpsc::Receiver<ArchivePart>,
    output: &TransferOutput,
    call: impl Future<Output = Result<T, node_restic::Error>>,
) -> Result<T, StorageError> {
    select! {
        biased;
        done = reporting(output, || relay.progress().count(), call) => done?.map_err(of_restic),
        Err(error) = carry(relay, parts, output) => Err(error),
    }
}

/// Neither direction waits for the other one. A closed socket is no error here, because restic says why it has ended.
async fn carry(
    relay: &Relay,
    parts: &mut mpsc::Receiver<ArchivePart>,
    output: &TransferOutput,
) -> Result<Infallible, StorageError> {
    let mut socket = relay.accept().await.map_err(of_restic)?;
    let (requests, responses) = socket.split();

    let (never, _) = try_join!(send_requests(requests, output), pass_responses(parts, responses))?;
    Ok(never)
}

async fn send_requests(
    mut requests: ReadHalf<'_>,
    output: &TransferOutput,
) -> Result<Infallible, StorageError> {
    loop {
        let mut data = BytesMut::with_capacity(PART_BYTES_MAX);
        if requests.read_buf(&mut data).await.unwrap_or(0) == 0 {
            return pending().await;
        }

        let part = ArchivePart { data: data.freeze(), ..Default::default() };
        output.send(TransferResponse::Archive(part)).await?;
    }
}

async fn pass_responses(
    parts: &mut mpsc::Receiver<ArchivePart>,
    mut responses: WriteHalf<'_>,
) -> Result<Infallible, StorageError> {
    while let Some(part) = parts.recv().await {
        responses.write_all(&part.data).await.ok();
    }
    Err(ended_call())
}
