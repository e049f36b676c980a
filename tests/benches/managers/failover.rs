//! The time without writes after the loss of the leader.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use nix::sys::signal::Signal;
use protocol::wire::control_client::ControlClient;
use tokio::time::sleep;
use tonic::transport::Channel;

use crate::{
    common::{now, service},
    group::Group,
};

/// How long clients write before the leader is lost.
const WRITTEN_BEFORE: Duration = Duration::from_millis(100);

/// How long a leader may consider a manager reachable that no longer responds.
const DETECTION_DELAY: Duration = Duration::from_secs(1);

/// Measures how long no client can write after the loss of the leader. The machine of a killed leader refuses
/// connections, while a stopped one does not respond. One client writes through each other manager all the
/// time. Returns for each round when the first and the last of them could write again.
pub(crate) async fn measure(mut group: Group, signal: Signal, rounds: usize) -> Vec<[Duration; 2]> {
    let mut all = Vec::new();
    for round in 0..rounds {
        let leader = group.whole().await;
        let mut others = Vec::new();
        for (number, manager) in group.0.iter().enumerate() {
            if number != leader {
                others.push(manager.client().await);
            }
        }
        let lost_at = Cell::new(None);
        let writers = others.into_iter().enumerate();
        let writers = writers.map(|(number, client)| {
            let prefix = format!("f{round}-{number}");
            write_until_accepted(client, prefix, &lost_at)
        });
        let ends = async {
            sleep(WRITTEN_BEFORE).await;
            lost_at.set(Some(now()));
            group.0[leader].signal(signal);
        };
        let (mut accepted, ()) = tokio::join!(join_all(writers), ends);
        accepted.sort_unstable();
        let lost_at = lost_at.get().expect("it is gone");
        let spent = [accepted[0], accepted[accepted.len() - 1]].map(|at| at - lost_at);
        all.push(spent);
        group.0[leader].kill();
        group.0[leader].start(&[]);
        // The managers notice only after a while that it was unreachable.
        sleep(DETECTION_DELAY).await;
    }
    all
}

/// Writes repeatedly until a write is accepted that began after the loss of the leader, and returns the time.
/// A write that is in flight during the loss may delay its client.
async fn write_until_accepted(
    mut client: ControlClient<Channel>,
    prefix: String,
    lost_at: &Cell<Option<Instant>>,
) -> Instant {
    for number in 0_usize.. {
        let began = now();
        let created = client.create_service(service(format!("{prefix}-{number}"))).await;
        match (created, lost_at.get()) {
            (Ok(_), Some(lost_at)) if began > lost_at => return now(),
            (Ok(_), _) => {}
            (Err(_), _) => sleep(Duration::from_millis(1)).await,
        }
    }
    unreachable!("the counter does not overflow")
}
