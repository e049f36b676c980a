//! Membership changes, members and snapshots that are damaged or consist of random bytes.

use bytes::Bytes;
use proptest::{collection::vec, prelude::*};
use prost::Message as _;
use protocol::{
    raftpb,
    wire::{self, ClusterSnapshot, RaftMember},
};
use raft::eraftpb::ConfState;

use crate::{
    corruption::corruption,
    log::{Entry, EntryKind, Recovered},
    raft::{
        log_id::LogId,
        logic::MembershipChange,
        membership::{Membership, force_new_cluster::force_new_cluster_entries},
        snapshot::receiver::{DecodeProgress, SnapshotReceiver},
    },
};

fn member(id: u64) -> RaftMember {
    RaftMember {
        raft_id: id,
        node_id: format!("node-{id}"),
        addr: format!("10.0.0.{id}:4242"),
        ..RaftMember::default()
    }
}

/// Returns an encoded snapshot with one service, as members send it.
fn snapshot() -> Vec<u8> {
    let service = wire::Service { id: "s".into(), ..wire::Service::default() };
    let members = ClusterSnapshot { members: vec![member(1), member(2)], removed: vec![3] };
    let store = wire::StoreSnapshot { services: vec![service], ..wire::StoreSnapshot::default() };
    let snapshot = wire::Snapshot { version: 0, membership: Some(members), store: Some(store) };
    snapshot.encode_to_vec()
}

/// Decodes a snapshot to its end, or to the first error.
fn receive(data: Vec<u8>) {
    let message = raftpb::Message {
        r#type: Some(raftpb::MessageType::MsgSnap.into()),
        snapshot: Some(raftpb::Snapshot { data: Some(data.into()), metadata: None }),
        ..raftpb::Message::default()
    };
    let mut receiving = SnapshotReceiver::default();
    if receiving.add(message, LogId { index: 9, term: 4 }).is_ok() {
        while let Ok(DecodeProgress::More) = receiving.advance() {}
    }
}

proptest! {
    #[test]
    fn no_snapshot_of_a_leader_makes_a_member_panic(
        damage in corruption(), bytes in vec(any::<u8>(), 0..64),
    ) {
        receive(damage.apply_to(snapshot()));
        receive(bytes);
    }

    #[test]
    fn no_change_of_the_group_makes_a_member_panic(
        id in 1..9_u64, kind in 0..4_u8, damage in corruption(), bytes in vec(any::<u8>(), 0..64),
    ) {
        let change = match kind {
            0 => MembershipChange::AddLearner(member(id)),
            1 => MembershipChange::AddVoter(member(id)),
            2 => MembershipChange::UpdateAddress(member(id)),
            _ => MembershipChange::Remove(id),
        };
        let written = change.encode();
        prop_assert_eq!(MembershipChange::decode(&written), Some(change));
        let damaged = Bytes::from(damage.apply_to(written.into()));
        let others = Bytes::from(bytes);
        let entry = |(index, data)| Entry { index, term: 1, kind: EntryKind::ConfChange, data };
        let entries = (1..).zip([damaged.clone(), others.clone()]).map(entry).collect();
        let log = Recovered { entries, ..Recovered::default() };
        let _ = force_new_cluster_entries(&member(1), Default::default(), &log);
        let changes = [MembershipChange::decode(&damaged), MembershipChange::decode(&others)];
        for read in changes.into_iter().flatten() {
            let mut membership = Membership::default();
            membership.apply(&read);
            let _ = read.to_conf_change();
        }
    }

    #[test]
    fn no_members_on_disk_make_a_member_panic(
        damage in corruption(), bytes in vec(any::<u8>(), 0..64),
    ) {
        let members = ClusterSnapshot { members: vec![member(1), member(2)], removed: vec![3] };
        let state = ConfState { voters: vec![1, 2], ..ConfState::default() };
        let membership = Membership::from_snapshot(members);
        let written = membership.encode(&state);
        prop_assert_eq!(Membership::decode(written.clone()), Some((state, membership)));
        let _ = Membership::decode(damage.apply_to(written.into()).into());
        let _ = Membership::decode(bytes.into());
    }
}
