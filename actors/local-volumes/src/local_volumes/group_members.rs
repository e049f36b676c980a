//! Keeps a move, an export or a backup from stopping a member of a project's group while another member is not ready.

use std::time::Duration;

use actors_placement::{bindings::record, group_outage::outages_of_stop};
use actors_sessions::exec::HoldLease;
use actors_state::store::{Transaction, View};
use rand::rngs::StdRng;
use rollout::group::GroupOutage;
use tokio::time::{Instant, sleep};

use super::{
    calls::VolumeCalls,
    logic::{group::VolumeGroup, refused},
};
use crate::control::Error;

/// How long a transfer waits for a member that is down. It then goes on, because a degraded group needs its backup most.
const DOWN_MEMBER_TIMEOUT: Duration = Duration::from_secs(60);

/// How long it waits for a member that is starting, which may have to replay a log or to copy the data of another.
const STARTING_MEMBER_TIMEOUT: Duration = Duration::from_secs(600);

const POLL_INTERVAL: Duration = Duration::from_millis(250);

fn outages_of_hold(view: &View, volumes: &VolumeGroup) -> Vec<GroupOutage> {
    let users = volumes.live_tasks(view);
    outages_of_stop(view, |task| users.iter().any(|user| user.id == task.id))
}

/// Returns a warning for each group that may stop serving if `operation` stops the users of some volumes now.
pub(super) fn outage_warnings(view: &View, volumes: &VolumeGroup, operation: &str) -> Vec<String> {
    let mut warnings = Vec::new();

    for outage in outages_of_hold(view, volumes) {
        let mut warning = outage.describe(operation);
        if outage.awaits_transfer {
            warning += &format!("; the {operation} first waits for the end of another transfer");
        } else if outage.awaited.is_some() {
            let limit = if outage.is_for_start { "ten minutes" } else { "a minute" };
            warning += &format!("; the {operation} first waits up to {limit} for that member");
        }
        warnings.push(warning);
    }
    warnings
}

/// Whether a transfer that has `waited` to stop the users of some volumes must wait longer.
pub(super) fn awaits_other_member(view: &View, volumes: &VolumeGroup, waited: Duration) -> bool {
    outages_of_hold(view, volumes).iter().any(|outage| {
        let limit = if outage.is_for_start { STARTING_MEMBER_TIMEOUT } else { DOWN_MEMBER_TIMEOUT };
        let has_time_left = outage.awaited.is_some() && waited < limit;

        // The wait for another transfer needs no limit, because a hold ends when its transfer stalls.
        outage.awaits_transfer || has_time_left
    })
}

fn awaits_other_transfer(view: &View, volumes: &VolumeGroup) -> bool {
    outages_of_hold(view, volumes).iter().any(|outage| outage.awaits_transfer)
}

/// Returns numbers that change when one of the volumes is moved, or gets other content.
fn fill_indexes(view: &View, volumes: &VolumeGroup) -> Vec<u64> {
    volumes.volumes.iter().map(|volume| record(view, volume).filled_at_index).collect()
}

impl VolumeCalls {
    /// Writes `hold`, which stops the users of some volumes, as soon as their groups allow that or the time is over.
    /// The transaction itself asks, so that two transfers cannot both find the group complete.
    pub(super) async fn hold_in_turn(
        &self,
        volumes: &VolumeGroup,
        lease: &HoldLease,
        hold: impl FnOnce(&mut Transaction, &mut StdRng) -> Result<(), Error> + Clone + Send + 'static,
    ) -> Result<(), Error> {
        let mut began = Instant::now();
        let checked_fills = fill_indexes(&self.store.view(), volumes);

        loop {
            // A member that another transfer holds gets its whole time to start afterwards.
            if awaits_other_transfer(&self.store.view(), volumes) {
                began = Instant::now();
            }

            let waited = began.elapsed();
            let volumes = volumes.clone();
            let checked_fills = checked_fills.clone();
            let hold = hold.clone();
            let mut random = self.random.fork();

            let attempt = self.write(move |tx| {
                // The caller has chosen its copies before the wait.
                if fill_indexes(tx, &volumes) != checked_fills {
                    return Err(refused("the volume has just been moved or replaced: try again"));
                }
                if awaits_other_member(tx, &volumes, waited) {
                    return Ok(false);
                }
                hold(tx, &mut random)?;
                Ok(true)
            });
            let is_held = attempt.await?;
            if is_held {
                return Ok(());
            }

            lease.renew();
            sleep(POLL_INTERVAL).await;
        }
    }
}
