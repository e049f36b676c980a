//! Demoted managers and removed nodes: the role manager with the production raft.

use std::sync::Arc;

use actors::store::Transaction;
use protocol::{
    id::NodeId,
    objects::{Kind, Node},
    wire::NodeRole,
};
use tests::{
    cluster::Cluster,
    machine::node_id,
    run::simulate,
    world::{Crash, CutDirection, World},
};

use super::SECOND;

/// Sets the desired role of a node.
pub(super) async fn want(world: &mut World, node_id: &str, role: NodeRole) {
    let id = NodeId::from(node_id);
    let change = move |tx: &mut Transaction| {
        let node = tx.node(&id).expect("it exists").as_ref().clone();
        let mut spec = (*node.spec).clone();
        spec.desired_role = role.into();
        tx.update(Node { spec: Arc::new(spec), ..node })
    };
    world.transact(change).await;
}

async fn demote(world: &mut World, member: u64) {
    want(world, &node_id(member), NodeRole::Worker).await;
}

/// Waits until a member knows that it was removed, and its node is a worker.
async fn until_worker(world: &mut World, member: u64) {
    let knows = |cluster: &Cluster| cluster.member(member).borrow().knows_removal();
    world.watch_until("a demoted manager does not end", knows).await;
    let is_worker = move |cluster: &Cluster| {
        let Some((store, _)) = cluster.leader() else { return false };
        let view = store.view();
        view.node(&node_id(member)[..].into()).is_some_and(|node| node.role == 0)
    };
    world.watch_until("a demoted manager has its old role", is_worker).await;
    world.forget(member);
}

#[test]
fn all_managers_but_one_can_be_demoted_including_the_leader() {
    simulate(async || {
        let mut world = World::led_with_loops(3, 71).await;
        let leader = world.leader().await;
        let follower = world.followers().await[0];
        demote(&mut world, leader).await;
        until_worker(&mut world, leader).await;
        assert_ne!(world.leader().await, leader);
        demote(&mut world, follower).await;
        until_worker(&mut world, follower).await;
        assert_eq!(world.members().len(), 1);
        world.end().await;
    });
}

#[test]
fn demotion_is_completed_by_the_next_leader() {
    simulate(async || {
        let mut world = World::led_with_loops(5, 72).await;
        let (leader, followers) = (world.leader().await, world.followers().await);
        // A removal must leave a majority that can be reached, and two of the five members are off.
        world.crash(followers[2..].iter().copied(), Crash::Power);
        world.watch(2 * SECOND).await;
        demote(&mut world, followers[0]).await;
        world.watch(12 * SECOND).await;
        assert!(!world.cluster.member(followers[0]).borrow().knows_removal(), "it is needed");
        world.start(followers[2..].iter().copied()).await;
        world.crash([leader], Crash::Power);
        until_worker(&mut world, followers[0]).await;
        world.start([leader]).await;
        world.end().await;
    });
}

#[test]
fn removed_node_leaves_the_raft_group_and_learns_of_it_when_it_reconnects() {
    simulate(async || {
        let mut world = World::led_with_loops(3, 73).await;
        let gone = world.followers().await[0];
        world.cut_off(gone, CutDirection::Both);
        let remove = move |tx: &mut Transaction| {
            let id = NodeId::from(&*node_id(gone));
            if tx.node(&id).is_some() { tx.remove(Kind::Node, id.as_id()) } else { Ok(()) }
        };
        world.transact(remove).await;
        world.watch(10 * SECOND).await;
        let status = world.cluster.leader_status().await.expect("it leads");
        assert_eq!(status.voters.len(), 2);
        world.mend();
        let knows = |cluster: &Cluster| cluster.member(gone).borrow().knows_removal();
        world.watch_until("a removed manager does not end", knows).await;
        world.forget(gone);
        world.end().await;
    });
}
