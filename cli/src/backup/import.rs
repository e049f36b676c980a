//! Waits for the keys that an upgraded cluster imports from the nightly backup of release 0.6.
//!
//! Until then, the cluster has no destination. The usual advice for that case, `backup init`, would be harmful: a cluster
//! with another destination imports nothing.

use std::time::Duration;

use protocol::swarm::{BackupKeys, ClusterSummary};
use swarm_client::{Client, Error};
use tokio::time::{Instant, sleep};

use super::calls;
use crate::text;

/// The importer tries again every 15 seconds at the latest, and the leader then checks the destination.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(60);

const NOT_IMPORTED: &str = "the cluster has no destination for backups yet: try again once \
    `swarmctl cluster status` says that the settings of the nightly backup are imported. If it \
    does not mention them, check that swarm-backup.timer is enabled, and that SWARM_SOCKET in \
    /etc/default/swarm-backup is that of this daemon. Only if you have no \
    nightly backup of release 0.6, run `swarmctl backup init DESTINATION`";

/// Returns the keys of the backups. If the cluster may be about to import them, it waits for that.
pub(super) async fn await_keys(client: &mut Client) -> Result<BackupKeys, Error> {
    if let Some(keys) = calls::keys(client).await? {
        return Ok(keys);
    }

    let summary = client.cluster_summary(&[]).await?;
    let has_destination = async || {
        let list = calls::list(client, None).await;
        list.map(|list| !list.destination.is_empty())
    };
    await_destination(&summary, has_destination).await?;

    calls::keys(client).await?.ok_or_else(calls::no_destination)
}

async fn await_destination(
    summary: &ClusterSummary,
    mut has_destination: impl AsyncFnMut() -> Result<bool, Error>,
) -> Result<(), Error> {
    if !may_have_nightly_backup(summary) {
        return Err(calls::no_destination());
    }
    text::report_line("waiting for the cluster to import the settings of the nightly backup");

    let deadline = Instant::now() + IMPORT_TIMEOUT;
    while !has_destination().await? {
        if Instant::now() >= deadline {
            return Err(Error::Failed(NOT_IMPORTED.to_owned()));
        }
        sleep(calls::POLL_INTERVAL).await;
    }
    Ok(())
}

/// The script of release 0.6 sets `--backup-due`, which reveals it before its manager has reported anything.
fn may_have_nightly_backup(summary: &ClusterSummary) -> bool {
    let expects_script = summary.backup_due_at != 0;
    let has_report =
        summary.backups.as_ref().is_some_and(|backups| !backups.import_obstacles.is_empty());

    expects_script || has_report
}

#[cfg(test)]
mod tests {
    use protocol::swarm::BackupSummary;

    use super::*;

    fn expecting_script() -> ClusterSummary {
        ClusterSummary { backup_due_at: 1, ..Default::default() }
    }

    fn with_report() -> ClusterSummary {
        let import_obstacles = [("a".to_owned(), "a node is not upgraded".to_owned())].into();
        let backups = BackupSummary { import_obstacles, ..Default::default() };

        ClusterSummary { backups: Some(backups), ..Default::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn late_import_is_awaited() {
        for summary in [expecting_script(), with_report()] {
            let imported_at = Instant::now() + Duration::from_secs(20);

            await_destination(&summary, async || Ok(Instant::now() >= imported_at)).await.unwrap();

            assert!(Instant::now() >= imported_at);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn wait_for_a_stuck_import_ends_with_the_advice_to_try_again() {
        let error = await_destination(&expecting_script(), async || Ok(false)).await.unwrap_err();

        assert_eq!(error.to_string(), NOT_IMPORTED);
    }

    #[tokio::test(start_paused = true)]
    async fn cluster_without_a_nightly_backup_is_refused_at_once() {
        let begun_at = Instant::now();

        let outcome = await_destination(&ClusterSummary::default(), async || Ok(false)).await;

        assert_eq!(outcome.unwrap_err().to_string(), calls::no_destination().to_string());
        assert_eq!(Instant::now(), begun_at);
    }
}
