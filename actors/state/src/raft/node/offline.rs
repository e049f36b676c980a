//! Reads and writes a log while no member runs on it.

use actors_runtime::supervision::Address;
use prost::Message;
use protocol::{objects::Interner, wire::InternalRaftRequest};
use raft::eraftpb::ConfState;

use super::start::{StartError, read_snapshot, request};
use crate::{
    log::{
        self, Append, EntryKind, HardState, Initialize, InstallSnapshot, LogIdentity, Recover,
        Snapshot, SnapshotMeta, Writer,
    },
    raft::{
        Error,
        logic::MembershipChange,
        membership::{Membership, logged_member},
    },
    store::{View, apply},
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

/// Returns the objects of a log after its last entry, as `--force-new-cluster` would find them. Like every
/// recovery, this removes incomplete writes.
pub async fn read_log(log: &Address<Writer>) -> Result<View, Error> {
    let recovered = request(log, Recover).await.map_err(ended)?;
    let mut view = match &recovered.snapshot {
        Some(snapshot) => read_snapshot(log, snapshot).await.map_err(ended)?,
        None => View::default(),
    };
    let mut interner = Interner::default();
    for entry in recovered.entries.iter().filter(|entry| entry.kind == EntryKind::Normal) {
        let actions = InternalRaftRequest::decode(&*entry.data).unwrap_or_default().action;
        (view, _, _) = apply(&view, entry.index, actions, &mut interner);
    }
    Ok(view)
}
