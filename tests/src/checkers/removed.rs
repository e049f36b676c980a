//! RAFT-7, RAFT-8 and ACCESS-5: a removed member no longer leads, accepts no write and ends; no other member
//! ends for that reason. The certificate of a removed or demoted node no longer allows the calls of a
//! manager, whatever connection it was presented on.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use actors::{
    raft::{GetStatus, GroupMember},
    store::View,
};
use protocol::wire::NodeRole;

use crate::{
    cluster::Cluster,
    identity::Identity,
    machine::{MachineRole, SimulatedMachine},
};

/// The members that have ended because they were removed.
#[derive(Default)]
pub struct Removed {
    /// The machine of each raft ID.
    ended: BTreeMap<u64, u64>,
    claims_seen: usize,
}

impl Removed {
    /// Checks the new claims of leadership, and the members that have ended.
    pub fn check(&mut self, cluster: &Cluster) {
        for machine in cluster.machines() {
            let machine = machine.borrow();
            if machine.knows_removal() {
                self.ended.insert(machine.raft_id(), machine.id);
            }
        }
        let claims = cluster.claims.borrow();
        for claim in &claims[self.claims_seen..] {
            for removal in cluster.membership().removals() {
                compare(*claim, *removal);
                cluster.counts.count("check: a removed member changes nothing");
            }
        }
        self.claims_seen = claims.len();
    }

    /// Checks that every removed machine knows of its removal, and that no other has ended.
    pub async fn finish(&self, cluster: &Cluster) {
        let status = cluster.leader_status().await.expect("a member leads");
        for (raft_id, machine) in &self.ended {
            let is_removed = status.removed.contains(raft_id);
            assert!(is_removed, "removed: m{machine} has ended, and is a member");
        }
        let unaware = unaware(cluster).await;
        assert_eq!(unaware, None, "removed: a machine does not know that it was removed");
        let removed = |machine: &&RefCell<SimulatedMachine>| {
            machine.borrow().role == MachineRole::Removed && machine.borrow().is_alive()
        };
        let ended = cluster.machines().filter(removed).count();
        cluster.counts.add("check: a removed member ends", ended as u64);
    }
}

/// Whether a manager's certificate no longer allows the calls of a manager, according to the leader.
/// Followers may know this earlier, because a leader with a slow disk applies an entry after them. The
/// removal or demotion is not acknowledged before the leader has applied it.
pub fn is_void(cluster: &Cluster, identity: &Identity) -> bool {
    cluster.leader().is_some_and(|(store, _)| is_void_in(&store.view(), identity))
}

fn is_void_in(view: &View, identity: &Identity) -> bool {
    let id = &identity.subject.node_id;
    let removed = view.default_cluster().map(|cluster| &cluster.rest.blacklisted_certificates);
    let is_removed = removed.is_some_and(|removed| removed.contains_key(id.as_str()));
    let worker = NodeRole::Worker;
    let is_worker = view
        .node(id)
        .is_some_and(|node| node.role == i32::from(worker) && node.spec.desired_role() == worker);
    is_removed || is_worker
}

/// Checks that a call with a certificate that was void before did not succeed.
pub fn check_call(is_void: bool, is_done: bool, what: &str, identity: &Identity) {
    let id = &identity.subject.node_id;
    assert!(!(is_void && is_done), "removed: {id} is no manager any more, and {what}");
}

/// A machine that runs and does not know of its removal, although it knows a member that could tell it.
pub async fn unaware(cluster: &Cluster) -> Option<u64> {
    let members = cluster.members().map(|member| member.borrow().raft_id()).collect();
    for machine in cluster.machines() {
        let (id, peer) = (machine.borrow().id, machine.borrow().peer());
        let is_removed = machine.borrow().role == MachineRole::Removed;
        let Some(peer) = peer.filter(|_| is_removed) else { continue };
        let status = peer.send(GetStatus).await.ok().flatten();
        let can_ask = status.is_some_and(|status| knows_any(&status.members, &members));
        if can_ask && !machine.borrow().knows_removal() {
            return Some(id);
        }
    }
    None
}

/// Whether any member that a machine knows is still one. Only members know who was removed: a machine that
/// was off while all others were replaced cannot learn of its removal.
fn knows_any(known: &[GroupMember], members: &BTreeSet<u64>) -> bool {
    known.iter().any(|member| members.contains(&member.raft_id))
}

/// Compares a claim of leadership with a removal that was acknowledged before. Both are pairs of raft ID and
/// term.
fn compare(claim: (u64, u64), removal: (u64, u64)) {
    let leads_again = claim.0 == removal.0 && claim.1 > removal.1;
    assert!(!leads_again, "removed: {} was removed, and leads term {}", claim.0, claim.1);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "removed: n1 is no manager any more, and writes")]
    fn successful_call_with_void_certificate_is_found() {
        let identity = Identity::founding("n1", &Default::default());
        assert!(!is_void_in(&View::default(), &identity), "it may have just joined");
        check_call(false, true, "writes", &identity);
        check_call(true, false, "writes", &identity);
        check_call(true, true, "writes", &identity);
    }

    #[test]
    #[should_panic(expected = "removed: 7 was removed, and leads term 4")]
    fn a_removed_member_that_leads_is_found() {
        compare((7, 3), (7, 3));
        compare((8, 4), (7, 3));
        compare((7, 4), (7, 3));
    }
}
