//! Carries out each confirmation once, however often the browser sends it.
//!
//! A double click sends two requests, and the browser drops the first one. The second request then continues the same
//! action, and gets its outcome. Begun again, the action would find its own change, and say that nothing was done.

use std::{collections::BTreeMap, time::Duration};

use axum::{http::StatusCode, response::Html};
use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use tokio::{sync::Mutex, time::Instant};

/// For how long a repeated request counts as the same click.
const REPEAT_WINDOW: Duration = Duration::from_secs(30);

/// The address to go on to, or the page with the error.
pub(crate) type ActionOutcome = Result<String, (StatusCode, Html<String>)>;

/// The recent actions, by the number that their dry run has put into its form.
#[derive(Default)]
pub(crate) struct Confirmations(Mutex<BTreeMap<u64, BegunAction>>);

struct BegunAction {
    at: Instant,
    outcome: Shared<BoxFuture<'static, ActionOutcome>>,
}

impl Confirmations {
    /// Runs an action, unless one with the same number has begun. A failed action can be sent again.
    pub(crate) async fn run_once(
        &self,
        number: u64,
        action: BoxFuture<'static, ActionOutcome>,
    ) -> ActionOutcome {
        let mut recent = self.0.lock().await;
        recent.retain(|_, begun| begun.at.elapsed() < REPEAT_WINDOW);
        let begin = || BegunAction { at: Instant::now(), outcome: action.shared() };
        let outcome = recent.entry(number).or_insert_with(begin).outcome.clone();
        drop(recent);

        let outcome = outcome.await;
        if outcome.is_err() {
            self.0.lock().await.remove(&number);
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn slow_action(next: &'static str) -> BoxFuture<'static, ActionOutcome> {
        sleep(2 * SECOND).map(|()| Ok(next.to_owned())).boxed()
    }

    #[tokio::test(start_paused = true)]
    async fn second_request_finishes_the_action_of_a_dropped_one() {
        let confirmations = Confirmations::default();

        timeout(SECOND, confirmations.run_once(7, slow_action("first"))).await.unwrap_err();

        assert_eq!(confirmations.run_once(7, slow_action("second")).await.unwrap(), "first");
        assert_eq!(confirmations.run_once(8, slow_action("third")).await.unwrap(), "third");
    }
}
