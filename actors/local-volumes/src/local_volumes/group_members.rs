//! Keeps a move, an export or a backup from stopping a member of a project's group while another member is not ready.

use std::time::Duration;

use actors_placement::group_outage::{GroupOutage, outages};
use actors_sessions::exec::HoldLease;
use actors_state::store::View;
use tokio::time::{Instant, sleep};

use super::{calls::VolumeCalls, logic::group::VolumeGroup};

/// How long a transfer waits for the other members. It then goes on, because a degraded group needs its backup most.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(250);

fn outages_of_stop(view: &View, volumes: &VolumeGroup) -> Vec<GroupOutage> {
    let users = volumes.live_tasks(view);
    outages(view, |task| users.iter().any(|user| user.id == task.id))
}

/// Returns a warning for each group that may stop serving if `operation` stops the users of some volumes now.
pub(super) fn outage_warnings(view: &View, volumes: &VolumeGroup, operation: &str) -> Vec<String> {
    let mut warnings = Vec::new();

    for outage in outages_of_stop(view, volumes) {
        let mut warning = outage.describe(operation);
        if outage.ends_when_others_are_ready() {
            warning += &format!("; the {operation} first waits up to a minute for that member");
        }
        warnings.push(warning);
    }
    warnings
}

impl VolumeCalls {
    /// Waits until the users of some volumes can stop without an outage of their groups, or the time is over.
    pub(super) async fn wait_for_other_members(&self, volumes: &VolumeGroup, lease: &HoldLease) {
        let deadline = Instant::now() + MEMBERS_TIMEOUT;

        while Instant::now() < deadline {
            let outages = outages_of_stop(&self.store.view(), volumes);
            if !outages.iter().any(GroupOutage::ends_when_others_are_ready) {
                return;
            }

            lease.renew();
            sleep(POLL_INTERVAL).await;
        }
    }
}
