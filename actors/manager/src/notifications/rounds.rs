//! One round of the notifier: it compares the problems with the ledger, and makes the calls that are due.

use std::time::{Duration, Instant};

use actors_state::store::{Error, Transaction};
use protocol::{
    state::NOTIFICATIONS_KEY,
    swarm::{Notice, NotificationLedger, NotificationSettings},
};

use super::{
    NotifierDependencies,
    logic::{
        changes::{self, ListTime},
        failures, ledger, message,
        pace::DeliveryPace,
        settings,
        sightings::Sightings,
    },
    traits::WebhookError,
};
use crate::problem_list::ListProblems;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);

/// How long problems may go unrecorded, or a notice undelivered, before the heartbeats end.
const MUTE_TIME: Duration = Duration::from_secs(10 * 60);

/// The notifier during one term of this leader.
pub(super) struct TermNotifier {
    dependencies: NotifierDependencies,
    /// The settings to which the following fields belong.
    settings: NotificationSettings,
    sightings: Sightings,
    pace: DeliveryPace,
    /// The last notice that was delivered. It is not sent again, even if the ledger cannot be written.
    delivered_number: u64,
    /// When the ledger was last brought up to date with the list of problems.
    recorded_at: Instant,
    heartbeat_due_at: Instant,
}

impl TermNotifier {
    pub(super) fn new(dependencies: NotifierDependencies) -> Self {
        let now = instant();

        Self {
            settings: settings::stored(&dependencies.store.view()),
            dependencies,
            sightings: Sightings::new(now),
            pace: DeliveryPace::new(now),
            delivered_number: 0,
            recorded_at: now,
            heartbeat_due_at: now,
        }
    }

    pub(super) async fn run_round(&mut self) {
        if settings::stored(&self.dependencies.store.view()) != self.settings {
            *self = Self::new(self.dependencies.clone());
        }

        if !self.settings.url.is_empty() {
            self.record_changes().await;
            self.deliver().await;
        }
        if !self.settings.heartbeat_url.is_empty() && instant() >= self.heartbeat_due_at {
            self.send_heartbeat().await;
        }
    }

    /// Adds a notice for each problem that has begun or ended, and for each deployment that has failed.
    async fn record_changes(&mut self) {
        let Ok(Some(list)) = self.dependencies.problems.send(ListProblems).await else { return };

        let view = self.dependencies.store.view();
        let known: NotificationLedger = view.state(NOTIFICATIONS_KEY).unwrap_or_default();
        let now = self.dependencies.clock.now().seconds;
        let time = ListTime { instant: instant(), seconds: now };

        let changes = changes::find(&mut self.sightings, &list, &known.open_problems, time);
        let failed = failures::recent(&view, now);

        let record = move |stored: &mut NotificationLedger| {
            ledger::replace_failures(stored, failed, now);
            for change in changes {
                ledger::apply(stored, change, now);
            }
        };
        if self.change_ledger(record).await {
            self.recorded_at = instant();
        }
    }

    /// Sends all waiting notices in one message, if one is due.
    async fn deliver(&mut self) {
        let view = self.dependencies.store.view();
        let mut waiting: NotificationLedger = view.state(NOTIFICATIONS_KEY).unwrap_or_default();
        ledger::remove_delivered(&mut waiting, self.delivered_number);

        let Some(last) = waiting.outbox.last() else { return };
        self.pace.record_waiting(instant());
        if !self.pace.is_due(instant()) {
            return;
        }

        let sender = message::sender(&view, &self.dependencies.group.status());
        let text = message::of_notices(&sender, &waiting.outbox);
        let outcome = self.dependencies.webhooks.post(&self.settings.url, &text).await;

        match &outcome {
            Ok(()) => {
                self.pace.record_delivery(instant());
                self.delivered_number = last.number;
            }
            Err(error) => self.pace.record_failure(error.retry_after, instant()),
        }

        let error = logged_error("--notify", outcome);
        self.change_ledger(move |stored| stored.message_error = error).await;
    }

    async fn send_heartbeat(&mut self) {
        self.heartbeat_due_at = instant() + HEARTBEAT_INTERVAL;
        if self.is_mute() {
            return;
        }

        let outcome = self.dependencies.webhooks.ping(&self.settings.heartbeat_url).await;
        if let Err(error) = &outcome {
            self.heartbeat_due_at = self.heartbeat_due_at.max(instant() + error.retry_after);
        }

        let error = logged_error("--notify-heartbeat", outcome);
        self.change_ledger(move |stored| stored.heartbeat_error = error).await;
    }

    /// Whether problems have not been able to reach the chat for long. The missing heartbeat is then the only way to raise an alarm.
    fn is_mute(&self) -> bool {
        let view = self.dependencies.store.view();
        let stored: NotificationLedger = view.state(NOTIFICATIONS_KEY).unwrap_or_default();
        let now = self.dependencies.clock.now().seconds;

        let is_old = |notice: &Notice| now - notice.at > MUTE_TIME.as_secs() as i64;
        let is_undeliverable =
            stored.outbox.first().is_some_and(is_old) && !stored.message_error.is_empty();
        let is_blind = !self.settings.url.is_empty() && instant() - self.recorded_at > MUTE_TIME;

        is_undeliverable || is_blind
    }

    /// Commits a change, together with the removal of the delivered notices. Returns whether it was stored. A later round
    /// makes up for a failed write.
    async fn change_ledger(
        &self,
        change: impl FnOnce(&mut NotificationLedger) + Send + 'static,
    ) -> bool {
        let expected = self.settings.clone();
        let delivered_number = self.delivered_number;

        let write = move |tx: &mut Transaction| -> Result<(), Error> {
            // An admin has just changed a URL, and has reset the ledger with it.
            if settings::stored(tx) != expected {
                return Ok(());
            }

            let before: NotificationLedger = tx.state(NOTIFICATIONS_KEY).unwrap_or_default();
            let mut after = before.clone();
            ledger::remove_delivered(&mut after, delivered_number);
            change(&mut after);

            if after == before { Ok(()) } else { tx.put_state(NOTIFICATIONS_KEY, &after) }
        };

        let outcome = self.dependencies.store.transact(write).await;
        if let Err(error) = &outcome {
            tracing::debug!(%error, "state of notifications not stored, retrying");
        }
        outcome.is_ok()
    }
}

fn instant() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// Returns the text of a failure for the ledger, which is empty after a success.
fn logged_error(flag: &str, outcome: Result<(), WebhookError>) -> String {
    let Err(WebhookError { summary, details, .. }) = outcome else { return String::new() };

    tracing::warn!(flag, error = details, "notification failed, retrying");
    summary
}
