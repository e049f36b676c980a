//! Copies bytes both ways, for upgraded connections and for the relay.

use std::{cell::Cell, io, pin::pin, time::Duration};

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split},
    time::timeout,
};

const BUFFER_BYTES: usize = 16 << 10;

/// How long one direction may be silent after the other has ended.
const HALF_CLOSED_TIMEOUT: Duration = Duration::from_secs(60);

/// Copies both ways until both directions have ended. Fails if a side breaks. What that side has
/// sent before is passed on, such as the refusal of an upload.
pub(crate) async fn tunnel(
    client: impl AsyncRead + AsyncWrite,
    task: impl AsyncRead + AsyncWrite,
) -> io::Result<()> {
    let (from_client, to_client) = split(client);
    let (from_task, to_task) = split(task);
    let has_progressed = Cell::new(false);
    let mut upload = pin!(copy(from_client, to_task, &has_progressed));
    let mut download = pin!(copy(from_task, to_client, &has_progressed));

    tokio::select! {
        biased;
        result = &mut upload => {
            result?;
            finish_half_closed(download, &has_progressed).await
        }
        result = &mut download => {
            result?;
            finish_half_closed(upload, &has_progressed).await
        }
    }
}

/// Runs the remaining direction while it makes progress, so that a peer that never closes its side
/// cannot keep the tunnel open.
async fn finish_half_closed(
    mut direction: impl Future<Output = io::Result<()>> + Unpin,
    has_progressed: &Cell<bool>,
) -> io::Result<()> {
    loop {
        has_progressed.set(false);
        if let Ok(result) = timeout(HALF_CLOSED_TIMEOUT, &mut direction).await {
            return result;
        }
        if !has_progressed.get() {
            return Err(io::ErrorKind::TimedOut.into());
        }
    }
}

/// Copies one direction to its end. A failed write is no error, because the other direction may
/// still have to deliver the answer of the side that has closed.
async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    has_progressed: &Cell<bool>,
) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(BUFFER_BYTES);
    while from.read_buf(&mut buffer).await? > 0 {
        let is_delivered = to.write_all(&buffer).await.is_ok() && to.flush().await.is_ok();
        if !is_delivered {
            break;
        }
        buffer.clear();
        has_progressed.set(true);
    }

    to.shutdown().await.ok();
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn answer_of_a_task_that_closes_without_reading_is_passed_on() {
        let (mut client, client_side) = duplex(BUFFER_BYTES);
        let (mut task, task_side) = duplex(BUFFER_BYTES);
        client.write_all(b"upload").await.unwrap();
        task.write_all(b"refused").await.unwrap();
        drop(task);

        tunnel(client_side, task_side).await.unwrap();

        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        assert_eq!(answer, "refused");
    }

    #[tokio::test(start_paused = true)]
    async fn silent_half_closed_tunnel_times_out() {
        let (client, client_side) = duplex(BUFFER_BYTES);
        let (_silent_task, task_side) = duplex(BUFFER_BYTES);
        drop(client);

        let error = tunnel(client_side, task_side).await.unwrap_err();

        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
