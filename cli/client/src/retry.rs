//! Retries of updates that conflict with another update of the same object, and of calls to a manager
//! that cannot be reached.

use std::time::Duration;

use protocol::error_code::ErrorCode;
use tokio::time::sleep;

use crate::{
    connect::Client,
    convergence::{Unreachable, unreachable},
    error::Error,
};

/// The maximum number of attempts.
const TRIES: u32 = 5;

/// The delay before a retry: the other update may not be visible to reads yet.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The delay before a manager that cannot be reached is tried again, and how often that happens.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
const RECONNECTS_MAX: u32 = 30;

/// Waits before another call to a manager that cannot be reached, and counts it. Fails with `why` after
/// the last one.
pub async fn wait_for_manager(retries: &mut u32, why: &str) -> Result<(), Error> {
    if *retries == RECONNECTS_MAX {
        return Err(Error::Failed(format!("cluster not available: {why}")));
    }
    *retries += 1;
    sleep(RECONNECT_DELAY).await;
    Ok(())
}

impl Client {
    /// Repeats `call` while no leader answers, for a limited time. The call must be idempotent, because it is
    /// also repeated if its write may have been committed.
    pub async fn until_answered<T>(
        &mut self,
        mut call: impl AsyncFnMut(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut retries = 0;
        loop {
            let Unreachable { why, is_cut } = match call(self).await {
                Ok(answer) => return Ok(answer),
                Err(error) => temporary_failure(error)?,
            };

            wait_for_manager(&mut retries, &why).await?;
            if is_cut {
                // If reconnecting fails, so does the next call, which leads back here.
                self.reopen().await.ok();
            }
        }
    }
}

/// Classifies the error of an idempotent call: `Ok` with the reason if the call is worth repeating, `Err` if the
/// error is final. A write with an unknown outcome is worth repeating, and its connection is still usable.
fn temporary_failure(error: Error) -> Result<Unreachable, Error> {
    if let Error::Status(status) = &error
        && ErrorCode::of(status) == Some(ErrorCode::OutcomeUnknown)
    {
        return Ok(Unreachable { why: status.message().to_owned(), is_cut: false });
    }
    unreachable(error)
}

/// Runs `change`, which reads an object and updates it. If another update came in between, `change` runs
/// again on the new version. Managers also update nodes, for example their status, which does not conflict
/// with a new label.
pub async fn retry_on_conflict<T>(
    mut change: impl AsyncFnMut() -> Result<T, Error>,
) -> Result<T, Error> {
    for _ in 1..TRIES {
        match change().await {
            Err(error) if error.is_conflict() => sleep(RETRY_DELAY).await,
            done => return done,
        }
    }
    change().await
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;

    async fn tried(refusals: usize, text: &str) -> (usize, Result<usize, Error>) {
        let mut tries = 0;
        let done = retry_on_conflict(async || {
            tries += 1;
            if tries > refusals { Ok(tries) } else { Err(Status::unknown(text).into()) }
        });
        let done = done.await;
        (tries, done)
    }

    #[tokio::test(start_paused = true)]
    async fn conflicting_updates_are_retried_up_to_the_maximum() {
        let text = "update out of sequence";
        for (refusals, tries) in [(0, 1), (2, 3), (4, 5), (5, 5)] {
            let (count, done) = tried(refusals, text).await;
            assert_eq!((count, done.is_ok()), (tries, refusals < 5), "{refusals}");
        }
        let (count, done) = tried(1, "another reason").await;
        assert!(count == 1 && done.is_err(), "it would not help");
    }
}
