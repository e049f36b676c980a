//! Tries several addresses so that one which does not answer delays the others only briefly.

use std::{io, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::{
    net::{TcpStream, ToSocketAddrs, lookup_host},
    time::timeout,
};

/// How long an attempt runs before the next one begins beside it.
const HEAD_START: Duration = Duration::from_millis(500);

/// Starts the attempts in order: the next one begins after a failure, or after [`HEAD_START`].
/// Returns the first success, or else the last error, or `None` if there is nothing to try.
pub(crate) async fn first_success<T, E>(
    attempts: Vec<impl Future<Output = Result<T, E>>>,
) -> Option<Result<T, E>> {
    let mut waiting = attempts.into_iter();
    let mut running = FuturesUnordered::new();
    let mut last_error = None;

    loop {
        if let Some(attempt) = waiting.next() {
            running.push(attempt);
        }

        let Ok(finished) = timeout(HEAD_START, running.next()).await else { continue };
        match finished {
            Some(Ok(found)) => return Some(Ok(found)),
            Some(Err(error)) => last_error = Some(error),
            // No attempt runs, and none was left to start.
            None => return last_error.map(Err),
        }
    }
}

/// Resolves a host name, and connects to the first of its IP addresses that answers.
pub(crate) async fn connect_any(address: impl ToSocketAddrs) -> io::Result<TcpStream> {
    let attempts = lookup_host(address).await?.map(TcpStream::connect).collect();
    first_success(attempts).await.unwrap_or_else(|| Err(io::ErrorKind::NotFound.into()))
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::Instant;

    use super::*;

    enum FakeAttempt {
        Hangs,
        Fails,
        Succeeds,
    }

    impl FakeAttempt {
        async fn run(self) -> Result<&'static str, &'static str> {
            match self {
                Self::Hangs => pending().await,
                Self::Fails => Err("refused"),
                Self::Succeeds => Ok("connected"),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn attempt_that_hangs_costs_its_head_start_and_one_that_fails_nothing() {
        use FakeAttempt::{Fails, Hangs, Succeeds};
        let attempts = vec![Hangs.run(), Fails.run(), Hangs.run(), Succeeds.run()];
        let began = Instant::now();

        let outcome = first_success(attempts).await;

        assert_eq!(outcome, Some(Ok("connected")));
        assert_eq!(began.elapsed(), 2 * HEAD_START);
    }

    #[tokio::test(start_paused = true)]
    async fn error_is_returned_if_no_attempt_succeeds() {
        assert_eq!(first_success(vec![FakeAttempt::Fails.run()]).await, Some(Err("refused")));
    }
}
