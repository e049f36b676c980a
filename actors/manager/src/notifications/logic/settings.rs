//! Reads and changes the URLs of notifications.

use actors_state::store::{Transaction, View};
use protocol::{
    state::NOTIFICATIONS_KEY,
    swarm::{NotificationLedger, NotificationSettings, SetNotificationsRequest},
};

use super::failures;
use crate::control::{Error, logic::docker_managers::check_no_docker_manager};

const URL_BYTES_MAX: usize = 2_048;

pub fn stored(view: &View) -> NotificationSettings {
    view.state(NOTIFICATIONS_KEY).unwrap_or_default()
}

/// Refuses a URL that is too long, or that a Docker manager would ignore as the leader. A test call finds other mistakes.
pub fn check(view: &View, request: &SetNotificationsRequest) -> Result<(), Error> {
    let named = [&request.url, &request.heartbeat_url].into_iter().flatten();

    for url in named.filter(|url| !url.is_empty()) {
        if url.len() > URL_BYTES_MAX {
            return Err(Error::invalid(format!("a URL may have at most {URL_BYTES_MAX} bytes")));
        }
        check_no_docker_manager(view, "sends no notifications")?;
    }
    Ok(())
}

/// Stores the URLs. A new receiver is told of all present problems, but not of earlier deployments.
pub fn apply(
    tx: &mut Transaction,
    request: SetNotificationsRequest,
    now: i64,
) -> Result<(), Error> {
    let mut settings = stored(tx);
    let mut ledger: NotificationLedger = tx.state(NOTIFICATIONS_KEY).unwrap_or_default();

    if let Some(url) = request.url {
        if url != settings.url {
            let earlier_failures = failures::recent(tx, now).into_iter();
            ledger.known_failures = earlier_failures.map(|failure| failure.key).collect();
            ledger.open_problems.clear();
            ledger.outbox.clear();
        }
        ledger.message_error.clear();
        settings.url = url;
    }

    if let Some(url) = request.heartbeat_url {
        ledger.heartbeat_error.clear();
        settings.heartbeat_url = url;
    }

    tx.put_state(NOTIFICATIONS_KEY, &settings)?;
    Ok(tx.put_state(NOTIFICATIONS_KEY, &ledger)?)
}
