//! Tries several addresses so that one which does not answer delays the others only briefly.

use std::{io, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::{
    net::{TcpStream, ToSocketAddrs, lookup_host},
    time::timeout,
};

/// How long an attempt runs before the next one begins beside it.
const HEAD_START: Duration = Duration::from_millis(500);

/// Returns the first success, or the last error. `None` if there is nothing to try.
pub(crate) async fn first_success<T, E>(
    attempts: Vec<impl Future<Output = Result<T, E>>>,
) -> Option<Result<T, E>> {
    let (mut waiting, mut running, mut last) =
        (attempts.into_iter(), FuturesUnordered::new(), None);
    loop {
        running.extend(waiting.next());
        match timeout(HEAD_START, running.next()).await {
            Ok(Some(Ok(found))) => return Some(Ok(found)),
            Ok(Some(Err(error))) => last = Some(error),
            Ok(None) => return last.map(Err),
            Err(_) => {}
        }
    }
}

/// Connects to the first IP of a name that answers.
pub(crate) async fn connect_any(address: impl ToSocketAddrs) -> io::Result<TcpStream> {
    let attempts = lookup_host(address).await?.map(TcpStream::connect).collect();
    first_success(attempts).await.unwrap_or_else(|| Err(io::ErrorKind::NotFound.into()))
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn attempt_that_hangs_costs_its_head_start_and_one_that_fails_nothing() {
        let attempt = async |outcome: Option<Result<u8, u8>>| match outcome {
            Some(outcome) => outcome,
            None => pending().await,
        };
        let began = Instant::now();
        let found =
            first_success([None, Some(Err(1)), None, Some(Ok(2))].map(attempt).into()).await;
        assert_eq!((found, began.elapsed()), (Some(Ok(2)), 2 * HEAD_START));
        assert_eq!(first_success(vec![attempt(Some(Err(1)))]).await, Some(Err(1)));
    }
}
