//! A majority of members that work accepts writes while a fault lasts.

use std::{collections::BTreeSet, time::Duration};

use actors::log::simulated::DiskBehavior;
use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
use tokio::time::{Instant, sleep};

use super::{Checkers, POLL_INTERVAL};
use crate::{
    cluster::Cluster,
    fault_plan::{Crash, CutDirection, HUNG_SYNC_MILLIS},
    faults,
    oracle::Oracle,
    workload,
};

const HUNG: Duration = Duration::from_millis(HUNG_SYNC_MILLIS);
const SLOW: Duration = Duration::from_millis(1_500);

/// How long the next write may take, and how long if it needs an election on slow disks.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
const SLOW_WRITE_TIMEOUT: Duration = Duration::from_secs(90);

/// Checks one fault, which the seed selects, on a cluster that has converged. Random faults overlap too much to
/// tell whether a majority works.
pub(crate) async fn check(cluster: &Cluster, oracle: &Oracle, checkers: &mut Checkers, seed: u64) {
    let Some(leader) = cluster.leading().map(|leader| leader.borrow().id) else { return };
    let followers = Vec::from_iter(cluster.numbers().into_iter().filter(|id| *id != leader));
    if followers.len() < 2 {
        return;
    }
    let set_disks = |members: &[u64], time: Duration| {
        for member in members {
            let disk = DiskBehavior { sync_time: time..time, ..DiskBehavior::default() };
            cluster.member(*member).borrow_mut().set_disk(disk);
        }
    };
    let (fault, limit) = match seed % 5 {
        0 => {
            set_disks(&[leader], HUNG);
            ("the leader's disk hangs", WRITE_TIMEOUT)
        }
        1 => {
            set_disks(&followers[..followers.len() / 2], HUNG);
            ("a minority of disks hangs", WRITE_TIMEOUT)
        }
        2 => {
            let cut = faults::ways(&BTreeSet::from([leader]), &cluster.numbers(), CutDirection::In);
            cluster.network.set_cut(cut);
            ("the leader receives nothing", WRITE_TIMEOUT)
        }
        kind => {
            // A candidate with a fast disk must wait for slow voters, too.
            set_disks(&followers[usize::from(kind == 3)..], SLOW);
            cluster.member(leader).borrow_mut().crash(Crash::Process);
            ("disks are slow and the leader is gone", SLOW_WRITE_TIMEOUT)
        }
    };
    cluster.trace.note("fault", fault, "begins");
    let (began, mut writes) = (Instant::now(), FuturesUnordered::new());
    for number in 0.. {
        assert!(began.elapsed() < limit, "progress: no write for {limit:?} while {fault}");
        if let Some((store, _)) = cluster.leader() {
            // On slow disks a write can take longer than its client waits.
            if store.view().services().any(|service| service.id.as_str().starts_with("during-")) {
                break;
            }
            writes.push(async move {
                workload::create(cluster, oracle, &store, format!("during-{number}")).await
            });
        }
        (&mut writes).count().now_or_never();
        sleep(5 * POLL_INTERVAL).await;
        checkers.look(cluster, oracle).await;
    }
    cluster.counts.count("check: a majority writes during a fault");
    faults::heal(cluster).await;
    writes.count().await;
}
