//! A majority of members that work accepts writes while a fault lasts.

use std::{collections::BTreeSet, time::Duration};

use actors::{log::simulated::DiskBehavior, store::Store};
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

const HUNG_SYNC_TIME: Duration = Duration::from_millis(HUNG_SYNC_MILLIS);
const SLOW_SYNC_TIME: Duration = Duration::from_millis(1_500);

/// How long the next write may take.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the next write may take if it needs an election on slow disks.
const SLOW_WRITE_TIMEOUT: Duration = Duration::from_secs(90);

/// How often a further write begins.
const WRITE_INTERVAL: Duration = POLL_INTERVAL.saturating_mul(5);

/// The IDs of the services that this check creates begin with this text.
const SERVICE_PREFIX: &str = "during-";

/// A fault that leaves a working majority.
struct TolerableFault {
    description: &'static str,
    write_timeout: Duration,
}

/// Injects a single fault that leaves a working majority, and checks that a write succeeds during
/// the fault. The cluster must have converged. This cannot be checked during the random faults of a
/// run, because they overlap and may leave no working majority.
pub(crate) async fn check(cluster: &Cluster, oracle: &Oracle, checkers: &mut Checkers, seed: u64) {
    let Some(leader) = cluster.leading().map(|leader| leader.borrow().id) else { return };
    let followers = Vec::from_iter(cluster.numbers().into_iter().filter(|id| *id != leader));
    let can_lose_a_member = followers.len() >= 2;
    if !can_lose_a_member {
        return;
    }

    let TolerableFault { description, write_timeout } =
        begin_fault(cluster, leader, &followers, seed);
    cluster.trace.note("fault", description, "begins");

    let began = Instant::now();
    let mut writes = FuturesUnordered::new();
    for number in 0.. {
        assert!(
            began.elapsed() < write_timeout,
            "progress: no write for {write_timeout:?} while {description}"
        );

        if let Some((store, _)) = cluster.leader() {
            if has_committed_write(&store) {
                break;
            }
            let name = format!("{SERVICE_PREFIX}{number}");
            writes.push(async move { workload::create(cluster, oracle, &store, name).await });
        }

        // Polls all pending writes once, without waiting: a write to a faulty leader may hang.
        (&mut writes).count().now_or_never();
        sleep(WRITE_INTERVAL).await;
        checkers.look(cluster, oracle).await;
    }
    cluster.counts.count("check: a majority writes during a fault");

    // The oracle, which records the results of clients, expects an answer to every write. Ending
    // the fault lets the pending writes finish.
    faults::heal(cluster).await;
    writes.count().await;
}

/// Whether the store has a service that this check has created. The store is asked instead of the
/// clients, because on slow disks a write can commit after its client has given up.
fn has_committed_write(store: &Store) -> bool {
    store.view().services().any(|service| service.id.as_str().starts_with(SERVICE_PREFIX))
}

/// Begins one of five faults, which the seed selects. Each leaves a majority that must still commit
/// writes. The two faults that need an election on slow disks allow more time for that.
fn begin_fault(cluster: &Cluster, leader: u64, followers: &[u64], seed: u64) -> TolerableFault {
    let description = match seed % 5 {
        0 => {
            set_sync_time(cluster, &[leader], HUNG_SYNC_TIME);
            "the leader's disk hangs"
        }
        1 => {
            set_sync_time(cluster, &followers[..followers.len() / 2], HUNG_SYNC_TIME);
            "a minority of disks hangs"
        }
        2 => {
            let cut = faults::ways(&BTreeSet::from([leader]), &cluster.numbers(), CutDirection::In);
            cluster.network.set_cut(cut);
            "the leader receives nothing"
        }
        // One follower keeps its fast disk. This tests that a candidate whose own disk is fast
        // still waits long enough for the votes of slow members.
        3 => return force_slow_election(cluster, leader, &followers[1..]),
        _ => return force_slow_election(cluster, leader, followers),
    };

    TolerableFault { description, write_timeout: WRITE_TIMEOUT }
}

/// Slows the disks of some followers and crashes the leader. The election that follows is slow,
/// because a member syncs its vote to disk before it answers.
fn force_slow_election(cluster: &Cluster, leader: u64, slow_followers: &[u64]) -> TolerableFault {
    set_sync_time(cluster, slow_followers, SLOW_SYNC_TIME);
    cluster.member(leader).borrow_mut().crash(Crash::Process);

    TolerableFault {
        description: "disks are slow and the leader is gone",
        write_timeout: SLOW_WRITE_TIMEOUT,
    }
}

/// Lets every sync on the disks of these members take exactly this time.
fn set_sync_time(cluster: &Cluster, members: &[u64], time: Duration) {
    for member in members {
        let disk = DiskBehavior { sync_time: time..time, ..DiskBehavior::default() };
        cluster.member(*member).borrow_mut().set_disk(disk);
    }
}
