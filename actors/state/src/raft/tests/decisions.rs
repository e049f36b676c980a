//! The decisions that raft-rs does not make.

use bytes::Bytes;
use proptest::{collection::vec, option, prelude::*};
use prost::Message as _;
use protocol::{
    raftpb::{self, ConfChangeType, MessageType},
    wire::RaftMember,
};
use raft::{RawNode, StateRole, eraftpb, storage::MemStorage};

use crate::raft::{
    logger::logger,
    logic::{
        InvalidMessage, LocalLog, MembershipChange, election_ticks, from_wire, to_wire, validate,
    },
};

const OURS: LocalLog = LocalLog { id: 1, last_index: 10 };

fn message(kind: MessageType) -> raftpb::Message {
    raftpb::Message {
        r#type: Some(kind.into()),
        from: Some(2),
        to: Some(1),
        term: Some(5),
        ..Default::default()
    }
}

fn append(entries: &[(u64, u64)]) -> raftpb::Message {
    let entry = |&(index, term): &(u64, u64)| raftpb::Entry {
        index: Some(index),
        term: Some(term),
        ..Default::default()
    };
    let entries = entries.iter().map(entry).collect();
    raftpb::Message { index: Some(8), log_term: Some(3), entries, ..message(MessageType::MsgApp) }
}

fn append_at(index: u64, log_term: u64) -> raftpb::Message {
    raftpb::Message { index: Some(index), log_term: Some(log_term), ..message(MessageType::MsgApp) }
}

fn snapshot(index: u64, term: u64, voters: &[u64], learners: &[u64]) -> raftpb::Message {
    let conf_state = raftpb::ConfState {
        voters: voters.to_vec(),
        learners: learners.to_vec(),
        ..raftpb::ConfState::default()
    };
    let metadata = raftpb::SnapshotMetadata {
        conf_state: Some(conf_state),
        index: Some(index),
        term: Some(term),
    };
    let snapshot = raftpb::Snapshot { metadata: Some(metadata), data: None };
    raftpb::Message { snapshot: Some(snapshot), ..message(MessageType::MsgSnap) }
}

fn verdict(message: raftpb::Message) -> Result<(), InvalidMessage> {
    validate(&from_wire(message)?, &OURS, |index| (index <= 9).then_some(4))
}

#[test]
fn only_valid_messages_reach_raft() {
    use InvalidMessage::{
        AcknowledgesBeyondLog, CommitBeyondLog, ContradictsCommitted, Gap, LocalType, NoSender,
        NoSnapshot, NoTerm, NotForUs, SnapshotMembers, Terms, UnknownType,
    };
    let cases = [
        ("an append", append(&[(9, 4), (10, 4)]), Ok(())),
        ("a heartbeat", message(MessageType::MsgHeartbeat), Ok(())),
        ("a gap", append(&[(9, 4), (11, 4)]), Err(Gap)),
        ("a gap at the start", append(&[(10, 4)]), Err(Gap)),
        ("falling terms", append(&[(9, 4), (10, 3)]), Err(Terms)),
        ("a term before its predecessor", append(&[(9, 2)]), Err(Terms)),
        ("a term of the future", append(&[(9, 4), (10, 6)]), Err(Terms)),
        ("another committed entry", append(&[(9, 5)]), Err(ContradictsCommitted)),
        (
            "a commit that we cannot have",
            raftpb::Message { commit: Some(11), ..message(MessageType::MsgHeartbeat) },
            Err(CommitBeyondLog),
        ),
        (
            "for another",
            raftpb::Message { to: Some(3), ..message(MessageType::MsgHeartbeat) },
            Err(NotForUs),
        ),
        (
            "no sender",
            raftpb::Message { from: None, ..message(MessageType::MsgHeartbeat) },
            Err(NoSender),
        ),
        (
            "from ourselves",
            raftpb::Message { from: Some(1), ..message(MessageType::MsgHeartbeat) },
            Err(NoSender),
        ),
        ("a term after nothing", append_at(0, 3), Err(Terms)),
        ("nothing known of what comes before", append_at(20, 0), Err(Terms)),
        ("an index that overflows", append_at(u64::MAX, 3), Err(Terms)),
        (
            "of no term",
            raftpb::Message { term: None, ..message(MessageType::MsgHeartbeat) },
            Err(NoTerm),
        ),
        (
            "entries that we do not have",
            raftpb::Message { index: Some(11), ..message(MessageType::MsgAppResp) },
            Err(AcknowledgesBeyondLog),
        ),
        ("a snapshot", snapshot(12, 4, &[1, 2], &[3]), Ok(())),
        ("a snapshot of the future", snapshot(12, 6, &[1, 2], &[]), Err(Terms)),
        ("a snapshot at the end of time", snapshot(u64::MAX, 4, &[1], &[]), Err(NoSnapshot)),
        ("no voters", snapshot(12, 4, &[], &[1]), Err(SnapshotMembers)),
        ("one votes twice", snapshot(12, 4, &[1, 1], &[]), Err(SnapshotMembers)),
        ("one learns and votes", snapshot(12, 4, &[1, 2], &[2]), Err(SnapshotMembers)),
        ("read of another member", message(MessageType::MsgReadIndex), Err(LocalType)),
        ("an answer to it", message(MessageType::MsgReadIndexResp), Err(LocalType)),
        ("a transfer", message(MessageType::MsgTransferLeader), Err(LocalType)),
        ("a proposal", message(MessageType::MsgProp), Err(LocalType)),
        ("a local message", message(MessageType::MsgHup), Err(LocalType)),
        ("an empty snapshot", message(MessageType::MsgSnap), Err(NoSnapshot)),
        (
            "an unknown type",
            raftpb::Message { r#type: Some(99), ..message(MessageType::MsgApp) },
            Err(UnknownType(99)),
        ),
    ];
    for (name, message, expected) in cases {
        assert_eq!(verdict(message), expected, "{name}");
    }
}

#[test]
fn a_go_message_with_an_empty_snapshot_has_none() {
    let empty = raftpb::Snapshot {
        metadata: Some(raftpb::SnapshotMetadata::default()),
        data: Some(Bytes::new()),
    };
    let sent = raftpb::Message { snapshot: Some(empty), ..message(MessageType::MsgHeartbeat) };
    assert!(!from_wire(sent).unwrap().has_snapshot());
}

#[test]
fn every_membership_change_can_be_encoded_and_decoded() {
    use eraftpb::ConfChangeType::{AddLearnerNode, AddNode, RemoveNode};
    let member = RaftMember {
        raft_id: 7,
        node_id: "node-7".to_owned(),
        addr: "node-7:4242".to_owned(),
        status: Some(Default::default()),
    };
    let cases = [
        (MembershipChange::AddVoter(member.clone()), Some(AddNode)),
        (MembershipChange::AddLearner(member.clone()), Some(AddLearnerNode)),
        (MembershipChange::Remove(7), Some(RemoveNode)),
        // It changes no voter or learner.
        (MembershipChange::UpdateAddress(member.clone()), None),
    ];
    for (change, kind) in cases {
        let entry = change.encode();
        assert_eq!(MembershipChange::decode(&entry), Some(change.clone()));
        let conf_change = change.to_conf_change();
        let conf_type = conf_change.as_ref().map(|conf_change| conf_change.get_change_type());
        assert_eq!(conf_type, kind, "{change:?}");
        assert!(conf_change.is_none_or(|conf_change| conf_change.get_node_id() == 7));
    }
    let learner = ConfChangeType::ConfChangeAddLearnerNode;
    let of_others = |raft_id| raftpb::ConfChange {
        id: None,
        r#type: Some(learner.into()),
        node_id: Some(raft_id),
        context: Some(member.encode_to_vec().into()),
    };
    let read =
        |change: raftpb::ConfChange| MembershipChange::decode(&change.encode_to_vec().into());
    assert_eq!(read(of_others(7)), Some(MembershipChange::AddLearner(member.clone())));
    assert_eq!(read(of_others(8)), None, "it contradicts itself");
    assert_eq!(MembershipChange::decode(&Bytes::from_static(&[0xff; 5])), None);
}

#[test]
fn members_with_the_same_timeout_differ_in_a_later_term() {
    // The second pair's seeds differ exactly as its ids do.
    for (one, other) in [((7, 1), (7, 2)), ((9, 1), (10, 2)), ((0, 1), (u64::MAX, 1))] {
        let draw = |(seed, member), term| election_ticks(seed, member, term, &(10..20));
        let together = (1..1_000).filter(|term| draw(one, *term) == draw(other, *term)).count();
        assert!((50..200).contains(&together), "about one in ten: {together}");
    }
}

/// Returns a member of three with ten entries, eight of them committed. The roles are follower,
/// candidate and leader.
fn member(role: usize) -> RawNode<MemStorage> {
    let storage = MemStorage::new_with_conf_state(([1, 2, 3].to_vec(), Vec::new()));
    let entry = |index| {
        let mut entry = eraftpb::Entry::default();
        entry.set_index(index);
        entry.set_term(if index <= 8 { 3 } else { 4 });
        entry
    };
    storage.wl().append(&(1..=10).map(entry).collect::<Vec<_>>()).expect("the log is empty");
    let mut state = eraftpb::HardState::default();
    state.set_term(5);
    state.set_commit(8);
    storage.wl().set_hardstate(state);
    let config = raft::Config { id: 1, check_quorum: true, pre_vote: true, ..raft::Config::new(1) };
    let mut node = RawNode::new(&config, storage, &logger()).expect("it begins");
    if role > 0 {
        node.campaign().expect("it may");
        let mut grant = eraftpb::Message::default();
        grant.set_msg_type(eraftpb::MessageType::MsgRequestPreVoteResponse);
        grant.set_from(2);
        grant.set_to(1);
        grant.set_term(6);
        node.step(grant.clone()).expect("taken");
        if role > 1 {
            grant.set_msg_type(eraftpb::MessageType::MsgRequestVoteResponse);
            node.step(grant).expect("taken");
        }
    }
    node
}

/// Passes a message to a member if the guard accepts it. Then the member ticks, and stores what has changed.
fn deliver(node: &mut RawNode<MemStorage>, message: raftpb::Message) {
    let log = &node.raft.raft_log;
    let ours = LocalLog { id: 1, last_index: log.last_index() };
    let committed_term = |index| {
        let known = index <= log.committed;
        known.then(|| log.term(index).ok()).flatten()
    };
    let accepted = from_wire(message)
        .and_then(|message| validate(&message, &ours, committed_term).map(|()| message));
    if let Ok(message) = accepted {
        let _ = node.step(message);
    }

    node.tick();
    if node.has_ready() {
        store_changes(node);
    }
}

fn store_changes(node: &mut RawNode<MemStorage>) {
    let ready = node.ready();
    let store = node.raft.raft_log.store.clone();
    let snapshot = ready.snapshot().clone();

    if !snapshot.is_empty() {
        store.wl().apply_snapshot(snapshot.clone()).expect("it is newer");
    }
    store.wl().append(ready.entries()).expect("they follow");
    if let Some(state) = ready.hs() {
        store.wl().set_hardstate(state.clone());
    }
    node.advance_append(ready);

    // raft-rs panics if a member campaigns before it has applied its snapshot. `may_campaign` makes real members wait.
    if !snapshot.is_empty() {
        node.advance_apply_to(snapshot.get_metadata().get_index());
    }
}

#[test]
fn member_campaigns_when_it_is_asked_to_after_a_snapshot() {
    let mut node = member(0);

    deliver(&mut node, snapshot(13, 4, &[1, 2], &[]));
    deliver(&mut node, message(MessageType::MsgTimeoutNow));

    assert_eq!(node.raft.state, StateRole::Candidate);
}

/// Messages that a faulty member might send. Most numbers are close to valid ones.
fn any_message() -> impl Strategy<Value = raftpb::Message> {
    let term = || prop_oneof![8 => 0_u64..9, 1 => any::<u64>()];
    let index = || prop_oneof![8 => 0_u64..14, 1 => any::<u64>()];
    let entries = (index(), vec(term(), 0..4)).prop_map(|(first, terms)| {
        let entry = |(index, term)| raftpb::Entry {
            index: Some(index),
            term: Some(term),
            ..raftpb::Entry::default()
        };
        (first.saturating_add(1)..).zip(terms).map(entry).collect::<Vec<_>>()
    });
    let about = (index(), term(), vec(0_u64..5, 0..4), vec(0_u64..5, 0..2));
    let tx = (0_i32..20, 1_u64..5, term(), term(), index(), index());
    let rest = (any::<bool>(), index(), vec(any::<u8>(), 0..9));
    (tx, entries, rest, option::weighted(0.3, about)).prop_map(
        |((kind, from, term, log_term, index, commit), entries, (reject, hint, context), about)| {
            let snapshot = about.map(|(index, term, voters, learners)| {
                snapshot(index, term, &voters, &learners).snapshot.expect("it has one")
            });
            let index = match entries.first().and_then(|first| first.index) {
                Some(first) if kind == MessageType::MsgApp as i32 => first - 1,
                Some(_) | None => index,
            };
            raftpb::Message {
                r#type: Some(kind),
                to: Some(1),
                from: Some(from),
                term: Some(term),
                log_term: Some(log_term),
                index: Some(index),
                entries,
                commit: Some(commit),
                snapshot,
                reject: Some(reject),
                reject_hint: Some(hint),
                context: Some(context.into()),
                ..raftpb::Message::default()
            }
        },
    )
}

proptest! {
    #[test]
    fn election_timeout_is_within_its_range(
        seed: u64, member: u64, term: u64, start in 1_usize..50, more in 0_usize..50,
    ) {
        let ticks = election_ticks(seed, member, term, &(start..start + more));
        prop_assert!(ticks >= start && (more == 0 || ticks < start + more));
    }

    #[test]
    fn no_bytes_make_the_guard_panic(bytes: Vec<u8>) {
        if let Ok(message) = raftpb::Message::decode(&*bytes) {
            // Few random messages name a receiver.
            let message = raftpb::Message { to: Some(1), from: Some(2), ..message };
            let _ = verdict(message);
        }
    }

    #[test]
    fn what_the_guard_lets_in_makes_no_member_panic(
        role in 0_usize..3, messages in vec(any_message(), 1..8),
    ) {
        let mut node = member(role);
        for message in messages {
            let term = node.raft.term;
            deliver(&mut node, message);
            prop_assert!(node.raft.term >= term, "a term never falls");
        }
    }

    #[test]
    fn message_is_the_same_after_both_conversions(
        index: u64, log_term: u64, commit: u64, reject: bool, hint: u64,
        context: Vec<u8>, data: Vec<Vec<u8>>,
    ) {
        let entry = |(number, data): (u64, Vec<u8>)| raftpb::Entry {
            r#type: Some(0),
            index: Some(number),
            term: Some(5),
            data: Some(data.into()),
        };
        let sent = raftpb::Message {
            index: Some(index),
            log_term: Some(log_term),
            commit: Some(commit),
            reject: Some(reject),
            reject_hint: Some(hint),
            context: Some(context.into()),
            entries: (1..).zip(data).map(entry).collect(),
            ..message(MessageType::MsgApp)
        };
        prop_assert_eq!(to_wire(from_wire(sent.clone()).unwrap()), sent);
    }
}
