//! Starts a member from its log, or with the first entries of a new cluster.

use actors_runtime::supervision::{Address, Closed};
use raft::{RawNode, ReadOnlyOption, eraftpb::ConfState};

use crate::{
    log::{
        self, Append, Cursor, Entry, EntryKind, HardState, Initialize, ReadSnapshot, Recover,
        Recovered, SnapshotMeta, Writer,
    },
    raft::{
        Config, Error, GroupMember, MemberRemoved, RaftDependencies,
        log_id::LogId,
        logger::logger,
        logic::{MembershipChange, from_entry, from_hard_state},
        membership::{Membership, force_new_cluster::force_new_cluster_entries, logged_member},
        storage::EntryStorage,
    },
    store::{View, ViewBuilder},
};

/// The maximum size of an append message; a single entry may be larger.
const MESSAGE_BYTES: u64 = 1 << 20;

/// The maximum number of append messages in flight to one member.
const MESSAGES_IN_FLIGHT: usize = 256;

/// The maximum size of proposed entries that are not committed.
const UNCOMMITTED_BYTES: u64 = 64 << 20;

/// The maximum size of committed entries that are passed to the store at once.
const COMMITTED_BYTES: u64 = 4 << 20;

/// The number of objects of a snapshot that are decoded before other actors run.
const OBJECTS: usize = 128;

/// The term of the first entries of a cluster.
const BOOTSTRAP_TERM: u64 = 1;

/// The initial state of a member.
pub(super) struct InitialState {
    pub(super) node: RawNode<EntryStorage>,
    /// The content of the snapshot.
    pub(super) view: View,
}

/// Why a member cannot start.
pub(in crate::raft) enum StartError {
    /// A permanent error.
    Ended(Error),
    /// The log has failed and is restarting. The next incarnation can read it.
    LogRestarting,
}

impl<E: Into<Error>> From<E> for StartError {
    fn from(error: E) -> Self {
        Self::Ended(error.into())
    }
}

/// Sends a request to the log and waits for the response.
pub(in crate::raft) async fn request<M, T, E>(
    writer: &Address<Writer>,
    message: M,
) -> Result<T, StartError>
where
    Writer: actix::Handler<M>,
    M: actix::Message<Result = Result<T, E>> + Send + 'static,
    T: Send + 'static,
    E: Into<Error> + Send + 'static,
{
    match writer.send(message).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(error)) => {
            let error = error.into();
            // The log has restarted and was not recovered yet.
            let unread = matches!(error, Error::Log(log::Error::NotRecovered));
            Err(if unread { StartError::LogRestarting } else { StartError::Ended(error) })
        }
        Err(Closed) => Err(StartError::LogRestarting),
    }
}

/// Reads the log, or creates a new one.
pub(super) async fn recover(
    config: &Config,
    links: &RaftDependencies,
) -> Result<InitialState, StartError> {
    let log = &links.log;
    let mut recovered: Recovered = request(log, Recover).await?;
    let member = match recovered.member.take() {
        Some(member) if member.node_id == config.member.node_id => member,
        Some(member) => {
            let (found, expected) = (member.node_id, config.member.node_id.clone());
            return Err(Error::WrongNode { found, expected }.into());
        }
        None => {
            let member = config.member.clone();
            let _: () = request(log, Initialize(member.clone())).await?;
            member
        }
    };
    // A crash between `Initialize` and this write leaves an empty log that has an owner.
    let new = recovered.entries.is_empty() && recovered.snapshot.is_none();
    if new && !config.initial_members.is_empty() {
        recovered = bootstrap_log(&config.initial_members, &member);
        let hard_state = Some(recovered.hard_state);
        let _: () = request(log, Append { entries: recovered.entries.clone(), hard_state }).await?;
    }
    if config.force_new_cluster && !new {
        force_new_cluster(config, log, &member, &mut recovered).await?;
    }
    let view = match &recovered.snapshot {
        Some(snapshot) => read_snapshot(log, snapshot).await?,
        None => View::default(),
    };
    let node = start(config, member.raft_id, recovered)?;
    Ok(InitialState { node, view })
}

/// Returns the log of a new cluster, in which the entries that add its first members are committed.
/// This member keeps the raft ID in its log, because a restart may have generated a new one for the
/// configuration.
fn bootstrap_log(founders: &[GroupMember], own: &log::LogIdentity) -> Recovered {
    let joins = |(index, founder): (u64, &GroupMember)| {
        let raft_id = if founder.node_id == own.node_id { own.raft_id } else { founder.raft_id };
        let member = logged_member(raft_id, founder.node_id.clone(), founder.address.clone());
        let data = MembershipChange::AddVoter(member).encode();
        Entry { index, term: BOOTSTRAP_TERM, kind: EntryKind::ConfChange, data }
    };
    let entries: Vec<_> = (1..).zip(founders).map(joins).collect();
    let commit = entries.len() as u64;
    let hard_state = HardState { term: BOOTSTRAP_TERM, vote: 0, commit };
    Recovered { hard_state, entries, ..Recovered::default() }
}

/// Removes all other members, durably.
async fn force_new_cluster(
    config: &Config,
    log: &Address<Writer>,
    member: &log::LogIdentity,
    recovered: &mut Recovered,
) -> Result<(), StartError> {
    let own = logged_member(member.raft_id, member.node_id.clone(), config.address.clone());
    let members = load_membership(recovered.snapshot.as_ref())?;
    let Some(Append { entries, hard_state }) = force_new_cluster_entries(&own, members, recovered)
    else {
        return Ok(());
    };
    tracing::warn!(
        changes = entries.len(),
        "forcing new cluster, all other members removed from raft group"
    );
    let _: () = request(log, Append { entries: entries.clone(), hard_state }).await?;
    let first = entries.first().map_or(u64::MAX, |entry| entry.index);
    recovered.entries.retain(|entry| entry.index < first);
    recovered.entries.extend(entries);
    recovered.hard_state = hard_state.unwrap_or(recovered.hard_state);
    Ok(())
}

async fn read_snapshot(log: &Address<Writer>, info: &SnapshotMeta) -> Result<View, StartError> {
    let (mut restore, mut from) = (ViewBuilder::default(), Some(Cursor::default()));
    while let Some(cursor) = from {
        let part = request(log, ReadSnapshot { from: cursor }).await?;
        for some in part.objects.chunks(OBJECTS) {
            for object in some {
                restore.add(object)?;
            }
            tokio::task::yield_now().await;
        }
        from = part.next;
    }
    Ok(restore.finish(info.index))
}

/// Returns the members in a snapshot; none without a snapshot.
fn load_membership(snapshot: Option<&SnapshotMeta>) -> Result<(ConfState, Membership), Error> {
    let saved = snapshot.map(|snapshot| Membership::decode(snapshot.membership.clone()));
    saved.unwrap_or_else(|| Some(Default::default())).ok_or(Error::Membership)
}

fn start(
    config: &Config,
    raft_id: u64,
    recovered: Recovered,
) -> Result<RawNode<EntryStorage>, Error> {
    let members = load_membership(recovered.snapshot.as_ref())?;
    if members.1.is_removed(raft_id) {
        return Err(MemberRemoved.into());
    }
    let cut = recovered.snapshot.map_or_else(LogId::default, |snapshot| LogId {
        index: snapshot.index,
        term: snapshot.term,
    });
    let entries = recovered.entries.into_iter().map(from_entry).collect();
    let hard_state = from_hard_state(recovered.hard_state);
    let storage = EntryStorage::new(hard_state, members, cut, entries);
    let settings = raft::Config {
        id: raft_id,
        election_tick: config.election_ticks.start,
        min_election_tick: config.election_ticks.start,
        max_election_tick: config.election_ticks.end,
        heartbeat_tick: config.heartbeat_ticks,
        applied: cut.index,
        max_size_per_msg: MESSAGE_BYTES,
        max_inflight_msgs: MESSAGES_IN_FLIGHT,
        max_uncommitted_size: UNCOMMITTED_BYTES,
        max_committed_size_per_ready: COMMITTED_BYTES,
        check_quorum: true,
        pre_vote: true,
        read_only_option: ReadOnlyOption::Safe,
        // With this option, raft-rs sends appends that followers acknowledge without having them.
        batch_append: injected_bug!(BatchAppend),
        ..raft::Config::default()
    };
    RawNode::new(&settings, storage, &logger())
        .map_err(|error| Error::InvalidConfig(error.to_string()))
}
