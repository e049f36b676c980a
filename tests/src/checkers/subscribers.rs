//! STORE-6: the changes that a subscriber receives add up to the committed state, and versions increase.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;

/// How long a subscriber may take to receive the last write. Control loops may write at any time, also right
/// before this check.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Checks what every subscriber has received.
pub fn check(cluster: &Cluster) {
    for member in cluster.machines() {
        let member = member.borrow();
        let broken = member.received().and_then(|received| received.borrow().broken.clone());
        if let Some(broken) = broken {
            panic!("{broken}, at member {}", member.id);
        }
    }
}

/// Checks that every subscriber has received the whole committed state.
pub async fn finish(cluster: &Cluster) {
    for member in cluster.members() {
        let (id, store, received) =
            (member.borrow().id, member.borrow().store(), member.borrow().received());
        let (store, received) = store.zip(received).expect("every member runs");
        let end = Instant::now() + DELIVERY_TIMEOUT;
        loop {
            let compared = received.borrow().compare(&store.view());
            let Err(broken) = compared else { break };
            assert!(Instant::now() < end, "{broken}, in the end, at member {id}");
            sleep(Duration::from_millis(10)).await;
        }
        cluster.counts.add("check: subscribers know what is committed", received.borrow().times);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        oracle::Oracle,
        run::simulate,
        trace::{Filter, Trace},
        workload,
    };

    /// The subscriber is busy with the first write when the second is acknowledged.
    #[test]
    fn busy_subscriber_has_time_to_receive_the_last_write() {
        simulate(async || {
            let cluster = Cluster::new(1, 1, Trace::new(Filter::default()));
            cluster.start_all().await;
            let store = loop {
                sleep(Duration::from_millis(10)).await;
                if let Some((store, _)) = cluster.leader() {
                    break store;
                }
            };
            let oracle = Oracle::default();
            for name in ["first", "second"] {
                workload::create(&cluster, &oracle, &store, name.to_owned()).await;
            }
            let received = cluster.member(1).borrow().received().expect("it lives");
            received.borrow().compare(&store.view()).unwrap_err();
            finish(&cluster).await;
            received.borrow().compare(&store.view()).unwrap();
        });
    }
}
