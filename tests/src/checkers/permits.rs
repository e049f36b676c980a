//! Once the cluster has converged, nothing stays in flight: all permits of the mailboxes and of the store are
//! returned.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::sleep;

use crate::{cluster::Cluster, machine::SimulatedMachine};

/// How often a mailbox or a store is checked before it must have been empty once. Heartbeats and the control
/// loops use permits all the time.
const LOOKS: u32 = 50;

/// Checks until each mailbox and each store was empty once.
pub async fn finish(cluster: &Cluster) {
    let mut waiting = BTreeMap::new();
    for look in 0..LOOKS {
        for member in cluster.members() {
            for (place, count) in on_their_way(&member.borrow()) {
                if count == 0 {
                    waiting.remove(&place);
                } else if look == 0 {
                    waiting.insert(place, count);
                }
                cluster.counts.count("check: permits come back");
            }
        }
        sleep(Duration::from_millis(7)).await;
    }
    assert!(waiting.is_empty(), "permits: {waiting:?} never come back");
}

/// The number of messages in each mailbox, and of transactions in flight.
fn on_their_way(member: &SimulatedMachine) -> impl Iterator<Item = (String, usize)> + use<> {
    let transactions = member.store().expect("every member runs").transactions_in_flight();
    let store = (format!("transactions of m{}", member.id), transactions);
    member.mailboxes().into_iter().chain([store])
}
