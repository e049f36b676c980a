//! Machines with certificates: they join, change their roles, and renew their certificates.

use std::{sync::Arc, time::Duration};

use actors::{ca::logic::valid_seconds, environment::Clock, store::Transaction};
use protocol::{
    objects::Node,
    wire::{NodeRole, NodeSpec},
};
use tests::{
    checkers::removed,
    cluster::{Cluster, MACHINES},
    machine::{MachineRole, SimulatedMachine},
    run::simulate,
    world::{Crash, World},
};

use super::{SECOND, roles::want};

fn is_member(id: u64) -> impl Fn(&Cluster) -> bool {
    move |cluster| {
        let machine = cluster.member(id).borrow();
        machine.role == MachineRole::Member && machine.store().is_some()
    }
}

fn shows(id: u64, role: NodeRole) -> impl Fn(&Cluster) -> bool {
    move |cluster| {
        let identity = cluster.member(id).borrow().identity();
        identity.is_some_and(|identity| identity.subject.role == role)
    }
}

#[test]
fn a_machine_joins_as_a_worker_becomes_a_manager_and_a_worker_again() {
    simulate(async || {
        let mut world = World::of_machines(1, 81).await;
        world.join_by_token(2, NodeRole::Worker).await;
        world.watch(5 * SECOND).await;
        assert!(!is_member(2)(&world.cluster), "a worker is no member");
        let node_id = world.cluster.member(2).borrow().node_id();
        want(&mut world, &node_id, NodeRole::Manager).await;
        world.watch_until("a promoted worker is no member", is_member(2)).await;
        assert!(shows(2, NodeRole::Manager)(&world.cluster), "it asked with a new certificate");
        world.write(3).await;
        want(&mut world, &node_id, NodeRole::Worker).await;
        world.watch_until("a demoted manager keeps its role", shows(2, NodeRole::Worker)).await;
        world.write(3).await;
        assert_eq!(world.members().len(), 1);
        world.end().await;
    });
}

/// Between two changes the node may have left the raft group, have a certificate of either role, or be
/// joining.
#[test]
fn manager_is_a_member_after_repeated_demotions_and_promotions() {
    simulate(async || {
        let mut world = World::of_machines(1, 85).await;
        world.join_by_token(2, NodeRole::Manager).await;
        world.watch_until("a manager is no member", is_member(2)).await;
        let node_id = world.cluster.member(2).borrow().node_id();
        for millis in (100..3_000).step_by(290).map(Duration::from_millis) {
            want(&mut world, &node_id, NodeRole::Worker).await;
            world.watch(millis).await;
            want(&mut world, &node_id, NodeRole::Manager).await;
            world.watch(3 * SECOND - millis).await;
        }
        let is_manager =
            |cluster: &Cluster| is_member(2)(cluster) && shows(2, NodeRole::Manager)(cluster);
        world.watch_until("a promoted worker is no member", is_manager).await;
        world.write(3).await;
        world.end().await;
    });
}

/// With a slow disk, the leader is the last member to apply an entry, and acknowledges nothing before.
#[test]
fn certificate_is_rejected_once_the_leader_has_applied_the_demotion() {
    simulate(async || {
        let mut world = World::of_machines(3, 86).await;
        world.write(3).await;
        let (leader, follower) = (world.leader().await, world.followers().await[0]);
        let identity = world.cluster.member(follower).borrow().identity().expect("it has one");
        let id = identity.subject.node_id.clone();
        // This write waits for four syncs, which together must not count as a stalled disk.
        world.slow_disk(leader, SECOND / 2);
        let demoted = id.clone();
        let written = world.store(leader).transact(move |tx: &mut Transaction| {
            let node = tx.node(&demoted).expect("it exists").as_ref().clone();
            let spec = NodeSpec { desired_role: NodeRole::Worker.into(), ..(*node.spec).clone() };
            let role = NodeRole::Worker.into();
            tx.update(Node { role, spec: Arc::new(spec), ..node })
        });
        let is_early = |cluster: &Cluster| {
            let view = cluster.newest_view().expect("all run");
            let is_applied = view.node(&id).is_some_and(|node| node.role == 0);
            is_applied && !removed::is_void(cluster, &identity)
        };
        let seen = world.watch_until("no follower applies it before the leader", is_early);
        let (written, ()) = tokio::join!(written, seen);
        written.expect("it is acknowledged");
        assert!(removed::is_void(&world.cluster, &identity));
        world.end().await;
    });
}

#[test]
fn founder_can_be_demoted_after_others_have_joined_by_token() {
    simulate(async || {
        let mut world = World::of_machines(1, 82).await;
        for machine in 2..=MACHINES {
            world.join_by_token(machine, NodeRole::Manager).await;
            world.watch_until("a manager is no member", is_member(machine)).await;
        }
        world.write(5).await;
        let founder = world.cluster.member(1).borrow().node_id();
        want(&mut world, &founder, NodeRole::Worker).await;
        world.watch_until("the founder keeps its role", shows(1, NodeRole::Worker)).await;
        world.write(5).await;
        assert_eq!(world.members().len(), 6);
        world.end().await;
    });
}

/// Only the leader can renew certificates, and its own is not valid either.
fn all_certificates_are_renewed_after_clocks_are_set(seed: u64, by_seconds: i64) {
    simulate(async || {
        let mut world = World::of_machines(3, seed).await;
        world.write(3).await;
        let invalid = |cluster: &Cluster| {
            let is_invalid = |machine: &SimulatedMachine| {
                let identity = machine.identity().expect("it has one");
                valid_seconds(identity.window, &machine.clock().now()) < 0
            };
            cluster.members().filter(|machine| is_invalid(&machine.borrow())).count()
        };
        world.crash([1, 2, 3], Crash::Process);
        world.cluster.set_clocks(&(1..=MACHINES).collect(), by_seconds);
        assert_eq!(invalid(&world.cluster), 3);
        world.start([1, 2, 3]).await;
        world.watch_until("one is not renewed", |cluster| invalid(cluster) == 0).await;
        world.write(3).await;
        world.end().await;
    });
}

#[test]
fn leader_renews_all_certificates_after_they_have_expired() {
    all_certificates_are_renewed_after_clocks_are_set(84, 3 * 60 * 60);
}

#[test]
fn leader_renews_all_certificates_that_are_not_valid_yet() {
    all_certificates_are_renewed_after_clocks_are_set(85, -3 * 60 * 60);
}

/// A manager with an expired certificate can only renew it. Then the other members accept its messages again.
#[test]
fn manager_renews_a_certificate_that_expired_while_it_was_off() {
    simulate(async || {
        let mut world = World::of_machines(3, 83).await;
        world.write(3).await;
        let stopped = world.followers().await[0];
        world.crash([stopped], Crash::Process);
        let all = (1..=MACHINES).collect();
        for _ in 0..12 {
            // The other machines run and renew their certificates.
            world.cluster.set_clocks(&all, 240);
            world.watch(20 * SECOND).await;
        }
        let has_ended = |cluster: &Cluster| {
            let machine = cluster.member(stopped).borrow();
            let ends = machine.identity().expect("it has one").window.not_after_seconds;
            ends < machine.clock().now().seconds
        };
        assert!(has_ended(&world.cluster));
        world.start([stopped]).await;
        world.watch_until("it is not renewed", |cluster| !has_ended(cluster)).await;
        assert!(world.count("seen: ended certificate renewed") > 0);
        world.end().await;
    });
}
