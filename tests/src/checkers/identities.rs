//! ROLE, CA-1: the certificate of a machine has the role that its node has in the store. After a change, the
//! machine renews it as soon as it can reach a leader.

use std::{collections::BTreeMap, time::Duration};

use actors::{ca::logic::valid_seconds, environment::Clock, store::View};
use prost_types::Timestamp;
use tokio::time::Instant;

use crate::{
    cluster::Cluster,
    identity::{Identity, machine_runner::REVIEW_INTERVAL},
    machine::{MachineRole, SimulatedMachine},
};

/// How long a valid certificate may have another role. A renewal takes two transactions on slow
/// disks, a few polls, and sometimes the back-off after failed attempts.
const WRONG_MAX: Duration = Duration::from_secs(45);

/// Since when each machine has had a certificate with a wrong role, although it could get another.
#[derive(Default)]
pub struct Identities {
    /// The time of the first such check, and how long the role may be wrong, by machine.
    wrong: BTreeMap<u64, (Instant, Duration)>,
    /// The leader under which this was seen.
    leader: Option<(u64, u64)>,
}

impl Identities {
    /// Looks at every machine that has a certificate.
    pub fn check(&mut self, cluster: &Cluster) {
        let leader = cluster.leading().map(|leader| (leader.borrow().id, leader.borrow().leads()));
        let leader = leader.and_then(|(id, term)| Some((id, term?)));
        if leader != self.leader || !cluster.network.is_whole() {
            (self.leader, self.wrong) = (leader, BTreeMap::new());
        }
        let Some(leader) = cluster.leading() else { return };
        let (store, time) = (leader.borrow().store(), leader.borrow().clock().now());
        let view = store.expect("a leader runs").view();
        for machine in cluster.machines() {
            let (machine, now) = (machine.borrow(), Instant::now());
            let shown = wrong(&machine, &view).and(machine.identity());
            self.compare(machine.id, shown.map(|shown| wrong_max(&shown, &time)), now);
            if machine.identity().is_some() {
                cluster.counts.count("check: roles are in certificates");
            }
        }
    }

    /// `max` is how long the role may be wrong, or `None` if it is right. When the certificate
    /// expires or is renewed, the time starts again.
    fn compare(&mut self, machine: u64, max: Option<Duration>, now: Instant) {
        let Some(max) = max else {
            self.wrong.remove(&machine);
            return;
        };
        let seen = self.wrong.get(&machine).filter(|(_, before)| *before == max);
        let since = seen.map_or(now, |(since, _)| *since);
        self.wrong.insert(machine, (since, max));
        assert!(
            now.duration_since(since) < max,
            "identities: the certificate of m{machine} does not say what its node is"
        );
    }
}

/// How long a certificate may have a wrong role, at the leader's `time`. The leader does not tell a
/// machine its role while the certificate is not valid. Then the machine renews it only once it
/// notices that, which can take until its next review.
fn wrong_max(shown: &Identity, time: &Timestamp) -> Duration {
    let is_valid = valid_seconds(shown.window, time) >= 0;
    if is_valid { WRONG_MAX } else { REVIEW_INTERVAL + WRONG_MAX }
}

/// What keeps a machine from having converged: a wrong certificate, a wrong membership, or a pending change
/// of its role.
pub fn unfit(cluster: &Cluster) -> Option<String> {
    if !cluster.has_identities() {
        return None;
    }
    let Some((store, _)) = cluster.leader() else { return Some("no member leads".to_owned()) };
    let view = store.view();
    cluster.machines().find_map(|machine| {
        let machine = machine.borrow();
        let wrong = wrong(&machine, &view).or_else(|| waits(&machine, &view)).or_else(|| {
            let identity = machine.identity();
            let is_manager = identity.as_ref().is_some_and(Identity::is_manager);
            let is_member = machine.role == MachineRole::Member;
            (is_manager != is_member).then(|| format!("is a manager: {is_manager}"))
        });
        wrong.map(|wrong| format!("m{} {wrong}, is a member: {:?}", machine.id, machine.role))
    })
}

/// What is wrong with the certificate of a machine that runs.
fn wrong(machine: &SimulatedMachine, view: &View) -> Option<String> {
    let identity = machine.identity()?;
    let is_down = machine.role == MachineRole::Member && !machine.is_alive();
    let node = view.node(&identity.subject.node_id).filter(|_| !is_down)?;
    let is_right = node.role == i32::from(identity.subject.role);
    (!is_right).then(|| format!("shows {:?}", identity.subject.role))
}

/// The desired role of a machine's node, if the node does not have it yet.
fn waits(machine: &SimulatedMachine, view: &View) -> Option<String> {
    let identity = machine.identity()?;
    let node = view.node(&identity.subject.node_id)?;
    let desired = node.spec.desired_role();
    (node.role != i32::from(desired)).then(|| format!("is to be a {desired:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "identities: the certificate of m1 does not say what its node is")]
    fn a_certificate_that_is_not_renewed_is_found() {
        let (mut identities, now) = (Identities::default(), Instant::now());
        let max = Some(WRONG_MAX);
        identities.compare(1, max, now);
        identities.compare(1, None, now + WRONG_MAX);
        identities.compare(1, max, now + WRONG_MAX);
        identities.compare(2, max, now);
        identities.compare(1, max, now + WRONG_MAX + WRONG_MAX / 2);
        identities.compare(1, max, now + 2 * WRONG_MAX);
    }

    #[test]
    fn an_expired_certificate_may_be_wrong_until_the_machine_notices() {
        let made = Timestamp { seconds: 1_000_000_020, nanos: 0 };
        let shown = Identity::founding("n1", &made);
        let late = Timestamp { seconds: shown.window.not_after_seconds + 1, nanos: 0 };
        let (mut identities, now) = (Identities::default(), Instant::now());
        let (valid, expired) = (wrong_max(&shown, &made), wrong_max(&shown, &late));
        identities.compare(1, Some(valid), now);
        let expires = now + WRONG_MAX / 2;
        identities.compare(1, Some(expired), expires);
        identities.compare(1, Some(expired), expires + REVIEW_INTERVAL + WRONG_MAX / 2);
        // It was renewed, and the role of the node has changed since.
        identities.compare(1, Some(valid), expires + REVIEW_INTERVAL + WRONG_MAX);
    }
}
