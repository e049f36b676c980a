//! Reads and writes a log while no member runs on it.

use actors_runtime::supervision::Address;
use prost::Message;
use protocol::{
    objects::Interner,
    restore,
    wire::{InternalRaftRequest, StoreSnapshot},
};
use raft::eraftpb::ConfState;

use super::start::{StartError, request};
use crate::{
    log::{
        self, Append, Cursor, EntryKind, HardState, Initialize, InstallSnapshot, LogIdentity,
        OfflineLog, Recover, Snapshot, SnapshotMeta, Writer,
    },
    raft::{
        Error, GroupMember,
        logic::MembershipChange,
        membership::{Membership, force_new_cluster::membership_change, logged_member},
    },
    store::{View, ViewBuilder, apply},
};

fn ended(error: StartError) -> Error {
    match error {
        StartError::Ended(error) => error,
        StartError::LogRestarting => log::Error::NotRecovered.into(),
    }
}

/// Fills an empty directory with the log of a group whose only member has `view` as its snapshot.
pub async fn write_log(
    log: &Address<Writer>,
    member: LogIdentity,
    address: String,
    view: &View,
) -> Result<(), Error> {
    let (mut membership, mut state) = (Membership::default(), ConfState::default());
    let own = logged_member(member.raft_id, member.node_id.clone(), address);
    membership.apply(&MembershipChange::AddVoter(own));
    state.set_voters(vec![member.raft_id]);
    let info = SnapshotMeta { index: view.index(), term: 1, membership: membership.encode(&state) };
    let hard_state = Some(HardState { term: info.term, vote: 0, commit: info.index });
    let snapshot = Snapshot { info, objects: Box::new(view.encode()) };
    request(log, Recover).await.map_err(ended)?;
    request(log, Initialize(member)).await.map_err(ended)?;
    request(log, InstallSnapshot(snapshot)).await.map_err(ended)?;
    request(log, Append { entries: Vec::new(), hard_state }).await.map_err(ended)
}

/// Returns the objects of a log after its last entry, as `--force-new-cluster` would find them.
pub fn read_log(log: &OfflineLog) -> Result<View, Error> {
    let mut builder = ViewBuilder::default();
    let mut next = Some(Cursor::default());
    while let Some(cursor) = next {
        let chunk = log.read_snapshot(cursor)?;
        chunk.objects.iter().try_for_each(|object| builder.add(object))?;
        next = chunk.next;
    }
    let mut view = builder.finish(log.snapshot().map_or(0, |snapshot| snapshot.index));

    let mut interner = Interner::default();
    for entry in log.entries.iter().filter(|entry| entry.kind == EntryKind::Normal) {
        let actions = InternalRaftRequest::decode(&*entry.data).unwrap_or_default().action;
        (view, _, _) = apply(&view, entry.index, actions, &mut interner);
    }
    Ok(view)
}

/// Returns the members of the raft group after the last entry of a log.
pub fn read_members(log: &OfflineLog) -> Vec<GroupMember> {
    let saved = log.snapshot().and_then(|snapshot| Membership::decode(snapshot.membership.clone()));
    let mut membership = saved.map(|(_, membership)| membership).unwrap_or_default();

    for change in log.entries.iter().filter_map(membership_change) {
        membership.apply(&change);
    }
    membership.members()
}

/// Returns the state with which a repaired manager begins. It may be older than the nodes, so it is marked as a restored one is.
pub fn as_restored(view: &View) -> Result<View, Error> {
    let mut builder = ViewBuilder::default();

    for field in view.encode_fields() {
        let mut objects = StoreSnapshot::decode(&*field).expect("the store has encoded it");
        restore::mark_objects(&mut objects);
        builder.add_fields(&objects)?;
    }
    Ok(builder.finish(view.index().saturating_add(restore::INDEX_GAP)))
}

#[cfg(test)]
mod tests {
    use protocol::wire::{Node, NodeStatus, node_status::State};

    use super::*;

    #[test]
    fn repaired_state_waits_for_its_workers_as_a_restored_one_does() {
        let status = NodeStatus { state: State::Ready.into(), ..Default::default() };
        let worker = Node { id: "worker".into(), status: Some(status), ..Default::default() };
        let mut builder = ViewBuilder::default();
        builder.add_fields(&StoreSnapshot { nodes: vec![worker], ..Default::default() }).unwrap();

        let repaired = as_restored(&builder.finish(7)).unwrap();

        let status = &repaired.node(&"worker".into()).unwrap().status;
        assert!(status.is_awaited_after_restore());
        assert_eq!(repaired.index(), 7 + restore::INDEX_GAP);
    }
}
