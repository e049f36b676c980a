//! One checker for each invariant. A checker counts its comparisons, and panics with a description if the
//! invariant is violated.

pub mod acknowledged;
pub mod agents;
pub mod answers;
pub mod assignments;
pub mod attempts;
pub mod availability;
pub(crate) mod drains;
pub mod failures;
pub mod global_services;
mod history;
pub mod identities;
pub mod jobs;
pub mod leaders;
pub mod logs;
pub mod loops;
pub mod members;
pub mod messages;
pub mod moves;
mod networks;
pub mod objects;
pub mod panics;
pub mod parallelism;
pub mod permits;
pub mod placements;
pub(crate) mod progress;
pub mod reads;
pub mod removed;
pub mod replicas;
pub mod restarts;
pub mod rollbacks;
pub mod slots;
mod stacks;
pub mod states;
pub mod subscribers;
pub mod tokens;
pub mod trust;
pub mod updates;
pub mod views;
mod volumes;

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::{
    cluster::Cluster,
    oracle::Oracle,
    replay::{Replay, Transition},
};

/// How often the machines are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long a checker waits for a member. A member that starts on a hung disk does not answer, and
/// the others must be checked meanwhile.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

/// What the checkers remember between two checks.
#[derive(Default)]
pub struct Checkers {
    leaders: leaders::Leaders,
    logs: logs::Logs,
    members: members::Members,
    removed: removed::Removed,
    views: views::Views,
    loops: loops::Loops,
    agents: agents::Agents,
    identities: identities::Identities,
    replay: Replay,
    attempts: attempts::Attempts,
    failures: failures::Failures,
    rollbacks: rollbacks::Rollbacks,
    drains: drains::Drains,
    networks: networks::Networks,
    /// Whether all checks are skipped. Users' compose files need that, because settings that the
    /// checkers do not understand could look like violations.
    pub(crate) is_off: bool,
}

impl Checkers {
    /// Checks all machines until `end`.
    pub async fn watch(&mut self, cluster: &Cluster, oracle: &Oracle, end: Instant) {
        while Instant::now() < end {
            sleep(POLL_INTERVAL).await;
            self.look(cluster, oracle).await;
        }
    }

    /// Checks all machines once.
    pub async fn look(&mut self, cluster: &Cluster, oracle: &Oracle) {
        cluster.check_background().await;
        if self.is_off {
            return;
        }

        self.leaders.check(&cluster.claims.borrow(), &cluster.counts);
        self.logs.check(cluster).await;
        self.members.check(cluster).await;
        self.removed.check(cluster);
        self.views.check(cluster, oracle);
        subscribers::check(cluster);

        if cluster.worker().is_some() {
            self.look_at_tasks(cluster);
        } else if !cluster.added_checkers.borrow().is_empty() {
            // Without control loops, only the checkers of a scenario need the transactions.
            for transition in self.replay.advance(cluster) {
                run_added_checkers(cluster, &transition);
            }
        }
        if cluster.has_identities() {
            self.identities.check(cluster);
            trust::check(cluster);
        }

        if let Some(broken) = cluster.network.broken() {
            panic!("{broken}");
        }
        panics::check(cluster);
    }

    fn look_at_tasks(&mut self, cluster: &Cluster) {
        self.loops.check(cluster);
        self.agents.check(cluster);
        volumes::check(cluster);
        for transition in self.replay.advance(cluster) {
            self.agents.follow(&transition);
            self.drains.follow(&transition);
            self.look_at_transaction(&transition, cluster);
        }
        if cluster.routers.are_described() {
            self.drains.check(cluster);
            self.networks.check(cluster);
        }
    }

    /// Checks one committed transaction of the control loops or of a client.
    fn look_at_transaction(&mut self, transition: &Transition, cluster: &Cluster) {
        let counts = &cluster.counts;
        run_added_checkers(cluster, transition);
        stacks::check(transition, counts);
        states::check(transition, counts);
        placements::check(transition, counts);
        slots::check(transition, counts);
        assignments::check(transition, counts);
        global_services::check(transition, counts);
        jobs::check(transition, counts);
        restarts::check(transition, counts);
        self.attempts.check(transition, counts);
        updates::check(transition, counts);
        availability::check(transition, counts);
        moves::check(transition, cluster.has_one_time(), counts);
        parallelism::check(transition, cluster.has_one_time(), counts);
        self.failures.check(transition, counts);
        self.rollbacks.check(transition, counts);
    }

    /// Checks the invariants that hold once the cluster has converged.
    pub async fn finish(&self, cluster: &Cluster, oracle: &Oracle) {
        for member in cluster.members() {
            let store = member.borrow().store().expect("every member runs");
            acknowledged::check(&store.view(), oracle, &cluster.counts);
            objects::check(member.borrow().id, &store.view());
        }
        self.removed.finish(cluster).await;
        replicas::finish(cluster);
        self.views.finish(cluster, oracle);
        subscribers::finish(cluster).await;
        answers::finish(oracle, &cluster.counts).await;
        permits::finish(cluster).await;
        if cluster.routers.are_described() {
            networks::finish(cluster).await;
        }
    }
}

/// Shows the state after a transaction to the checkers that a scenario has added.
fn run_added_checkers(cluster: &Cluster, transition: &Transition) {
    for check in cluster.added_checkers.borrow_mut().iter_mut() {
        check(&transition.after);
    }
}
