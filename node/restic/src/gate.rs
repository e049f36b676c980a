//! Stands between the restic of a node and rclone, and passes only requests for the files of one repository.
//!
//! rclone follows `..` in a path. Without this check, a node could read and create any file that the user of the destination
//! can, and delete one with a path such as `/config/locks/..`, despite `--append-only`.

use std::future::pending;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{Either, Empty};
use hyper::{
    body::Incoming,
    client::conn::http2::{self as client, SendRequest},
    server::conn::http2 as server,
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{
    io::{DuplexStream, join},
    process::{ChildStdin, ChildStdout},
};

use crate::{error::Error, snapshot::is_id};

/// restic has five requests at a time, and one for its lock.
const REQUESTS_MAX: u32 = 16;

/// The window of the connection has room for all requests, so that a slow one holds up no other.
const REQUEST_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = REQUESTS_MAX * REQUEST_WINDOW_BYTES;

const FRAME_BYTES_MAX: u32 = 64 << 10;

/// Returns only if the node breaks the protocol. The caller notices the end of rclone, and knows its reason.
pub(crate) async fn pass_requests(
    node: DuplexStream,
    to_rclone: ChildStdin,
    from_rclone: ChildStdout,
) -> Error {
    let handshake = client::Builder::new(TokioExecutor::new())
        .initial_stream_window_size(REQUEST_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
        .handshake(TokioIo::new(join(from_rclone, to_rclone)));
    let Ok((rclone, connection)) = handshake.await else { return pending().await };

    let service = service_fn(move |request| answer(rclone.clone(), request));
    let serving = server::Builder::new(TokioExecutor::new())
        .max_concurrent_streams(REQUESTS_MAX)
        .initial_stream_window_size(REQUEST_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
        .serve_connection(TokioIo::new(node), service);

    tokio::select! {
        biased;
        _ = connection => pending().await,
        served = serving => match served {
            Ok(()) => pending().await,
            Err(error) => Error::Other(format!("the connection to restic on the node has failed: {error}")),
        },
    }
}

async fn answer(
    mut rclone: SendRequest<Incoming>,
    request: Request<Incoming>,
) -> hyper::Result<Response<Either<Incoming, Empty<Bytes>>>> {
    if request.uri().query().is_none() && is_allowed(request.method(), request.uri().path()) {
        return Ok(rclone.send_request(request).await?.map(Either::Left));
    }

    let mut refusal = Response::new(Either::Right(Empty::new()));
    *refusal.status_mut() = StatusCode::FORBIDDEN;
    Ok(refusal)
}

/// A node may read the repository, add snapshots, and remove locks. rclone refuses to overwrite a file.
fn is_allowed(method: &Method, path: &str) -> bool {
    let reads = method == Method::GET || method == Method::HEAD;
    let Some(path) = path.strip_prefix('/') else { return false };

    match path.split_once('/') {
        None => {
            // restic first asks for a random name, to see whether rclone is ready.
            let probe = path.strip_prefix("file-");
            let is_probe = probe.is_some_and(|rest| rest.bytes().all(|byte| byte.is_ascii_digit()));
            reads && (path == "config" || is_probe)
        }
        Some((folder @ ("data" | "index" | "keys" | "locks" | "snapshots"), name)) => {
            let adds = method == Method::POST && folder != "keys";
            let unlocks = method == Method::DELETE && folder == "locks";

            if name.is_empty() { reads } else { is_id(name) && (reads || adds || unlocks) }
        }
        Some(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows(request: &str) -> bool {
        let request = request.replace("ID", &"0f".repeat(32));
        let (method, path) = request.split_once(' ').unwrap();
        is_allowed(&method.parse().unwrap(), path)
    }

    #[test]
    fn requests_of_a_backup_and_a_restore_pass() {
        for request in [
            "GET /file-5577006791947779410",
            "HEAD /config",
            "GET /keys/",
            "GET /keys/ID",
            "POST /data/ID",
            "POST /snapshots/ID",
            "DELETE /locks/ID",
        ] {
            assert!(allows(request), "{request}");
        }
    }

    #[test]
    fn no_request_deletes_data_or_leaves_the_repository() {
        for request in [
            "DELETE /snapshots/ID",
            "DELETE /config/locks/..",
            "DELETE /locks/",
            "POST /config",
            "POST /keys/ID",
            "POST /data/../../other/data/ID",
            "GET /../other/config",
            "GET /data/%2e%2e/ID",
            "GET /",
        ] {
            assert!(!allows(request), "{request}");
        }
    }
}
