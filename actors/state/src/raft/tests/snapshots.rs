//! Snapshots for members that are too far behind for entries: encoded, kept and decoded in slices.

use bytes::Bytes;
use prost::Message;
use protocol::wire;
use raft::eraftpb::{self, ConfState, MessageType, SnapshotMetadata};
use tokio::sync::oneshot::error::TryRecvError;

use super::{
    rig::{create_each, create_many, large},
    *,
};
use crate::{
    raft::{
        AddMember, ProcessMessage,
        log_id::LogId,
        logic,
        snapshot::{
            receiver::{DecodeProgress, SnapshotReceiver},
            sender::SnapshotSender,
        },
    },
    store::{Transaction, View},
};

#[test]
fn a_member_that_is_far_behind_gets_a_snapshot() {
    run(async || {
        let network = Network::default();
        let (mut machines, leader, behind) = network.three_with_snapshots(10, 10, 2).await;
        machines[behind].crash(Crash::Power);
        create_each(&machines[leader].store(), 0..50).await;
        machines[behind].start();
        sleep(Duration::from_secs(10)).await;
        assert_eq!(machines[behind].names().len(), 50);
        machines[behind].store().view().verify_indices();
        machines[behind].crash(Crash::Power);
        machines[behind].start();
        sleep(Duration::from_secs(10)).await;
        assert_eq!(machines[behind].names().len(), 50, "also from its own disk");
        let status = machines[behind].peer().send(GetStatus).await.expect("alive");
        assert_eq!(status.expect("a member").members, machines[0].config.initial_members);
    });
}

#[test]
fn snapshot_transfers_thousands_of_objects() {
    run(async || {
        let network = Network::default();
        let (mut machines, leader, behind) = network.three_with_snapshots(20, 5, 1).await;
        machines[behind].crash(Crash::Power);
        create_many(&machines[leader].store(), 4_000).await;
        sleep(Duration::from_secs(1)).await;
        machines[behind].start();
        sleep(Duration::from_secs(5)).await;
        assert_eq!(network.snapshots(), 1);
        let (sent, held) = (machines[leader].store().view(), machines[behind].store().view());
        assert_eq!(held.services().count(), 4_000);
        assert_eq!(held, sent);
        held.verify_indices();
    });
}

#[test]
fn new_member_installs_a_snapshot_from_before_it_joined() {
    run(async || {
        let network = Network::default();
        let (machines, leader, _) = network.three_with_snapshots(22, 1_000, 1_000).await;
        let leader = &machines[leader];
        create_each(&leader.store(), 0..10).await;
        let before = leader.peer().send(GetStatus).await.expect("alive").expect("a member");
        let (node_id, address) = ("node-4".to_owned(), "node-4:4242".to_owned());
        let join = AddMember { node_id: node_id.clone(), address, as_learner: false };
        let older = leader.store().view();
        let joined = leader.peer().send(join).await.expect("alive").expect("joined");
        network.cut_off(joined.raft_id);
        let mut newcomer = network.joined(&node_id, &joined);
        newcomer.start();

        let mut about = SnapshotMetadata::default();
        about.set_index(before.applied);
        about.set_term(before.term);
        about.mut_conf_state().set_voters(before.voters);
        let mut sending = SnapshotSender::default();
        sending.begin(about, members(), &older);
        while sending.advance() {}
        let mut message = eraftpb::Message::default();
        message.set_msg_type(MessageType::MsgSnapshot);
        message.from = before.raft_id;
        message.to = joined.raft_id;
        message.term = before.term;
        message.set_snapshot(
            sending.snapshot_for(before.raft_id, before.applied).expect("it is ready"),
        );
        let message = logic::to_wire(message);
        newcomer.peer().send(ProcessMessage(message)).await.expect("alive").expect("taken");
        sleep(Duration::from_secs(1)).await;
        assert_eq!(newcomer.names().len(), 10);
        let about = newcomer.peer().send(GetStatus).await.expect("alive").expect("a member");
        assert_eq!(about.learners, [joined.raft_id], "it does not know better yet");

        network.heal();
        create_each(&leader.store(), 10..20).await;
        sleep(Duration::from_secs(5)).await;
        assert_eq!((network.snapshots(), newcomer.names().len()), (0, 20));
        let about = newcomer.peer().send(GetStatus).await.expect("alive").expect("a member");
        assert_eq!((about.voters.len(), about.learners.len()), (4, 0), "entries told it");
    });
}

#[test]
fn entries_after_a_snapshot_are_kept_during_its_transfer() {
    run(async || {
        let network = Network::default();
        let (mut machines, leader, behind) = network.three_with_snapshots(21, 10, 2).await;
        machines[behind].crash(Crash::Power);
        create_each(&machines[leader].store(), 0..50).await;
        network.slow_snapshots(Duration::from_secs(5));
        machines[behind].start();
        sleep(Duration::from_secs(1)).await;
        create_each(&machines[leader].store(), 50..100).await;
        sleep(Duration::from_secs(20)).await;
        assert_eq!(machines[behind].names().len(), 100);
        assert_eq!(network.snapshots(), 1, "entries are enough after it");
        create_each(&machines[leader].store(), 100..120).await;
        sleep(Duration::from_secs(1)).await;
        let page = machines[leader].peer().send(ReadCommitted { from: 1 }).await.expect("alive");
        assert!(
            page.entries.len() < 20,
            "{} are left once no member needs them",
            page.entries.len()
        );
    });
}

fn view(services: usize) -> View {
    let mut transaction = Transaction::begin(&View::default());
    for number in 0..services {
        transaction.create(large(number)).expect("it is new");
    }
    transaction.seal(9, Default::default()).view
}

fn about(index: u64) -> SnapshotMetadata {
    let mut members = ConfState::default();
    members.set_voters(vec![1, 2]);
    members.set_learners(vec![3]);
    let mut about = SnapshotMetadata::default();
    about.set_index(index);
    about.set_term(4);
    about.set_conf_state(members);
    about
}

fn members() -> wire::ClusterSnapshot {
    let member = wire::RaftMember { raft_id: 1, node_id: "n".to_owned(), ..Default::default() };
    wire::ClusterSnapshot { members: vec![member], removed: vec![5, 6] }
}

/// Returns a complete snapshot for members 1 to 3, and the number of slices in which it was encoded.
fn made(view: &View) -> (SnapshotSender, usize) {
    let mut sending = SnapshotSender::default();
    sending.begin(about(9), members(), view);
    let slices = std::iter::repeat_with(|| sending.advance()).take_while(|more| *more).count();
    (sending, slices)
}

#[test]
fn snapshot_encoded_in_slices_is_complete() {
    let view = view(3_000);
    let (sending, slices) = made(&view);
    let snapshot = sending.snapshot_for(2, 9).expect("it is ready");
    let expected = snapshot.data.len() / (64 << 10);
    assert!(expected > 40 && slices >= expected, "{slices} slices for {expected} times 64 KiB");
    assert_eq!(snapshot.get_metadata(), &about(9));
    let decoded = wire::Snapshot::decode(snapshot.data.clone()).expect("it is whole");
    assert_eq!(decoded.encode_to_vec(), snapshot.data, "no other bytes");
    assert_eq!(decoded.membership, Some(members()));
    assert_eq!(decoded.store.expect("it has one").services.len(), 3_000);
}

#[test]
fn snapshot_is_sent_only_to_members_that_can_use_it() {
    for (case, to, cut, helps) in [
        ("a voter", 2, 5, true),
        ("a learner", 3, 5, true),
        ("entries follow it at once", 2, 9, true),
        ("the log begins behind it", 2, 10, false),
        ("a member that it does not know", 4, 5, false),
    ] {
        let (sending, _) = made(&view(1));
        assert!(!sending.is_requested(), "{case}: no member has asked");
        assert_eq!(sending.snapshot_for(to, cut).is_some(), helps, "{case}");
        assert_eq!(sending.is_requested(), !helps, "{case}: another is made only if it has to be");
    }
}

#[test]
fn snapshot_that_is_being_encoded_is_not_requested_again() {
    let mut sending = SnapshotSender::default();
    assert_eq!(sending.snapshot_for(2, 5), None);
    assert!(sending.is_requested());
    sending.begin(about(9), members(), &view(100));
    assert_eq!(sending.snapshot_for(2, 5), None);
    assert!(!sending.is_requested());
    while sending.advance() {}
    assert!(sending.snapshot_for(2, 5).is_some());
}

#[test]
fn a_snapshot_is_kept_as_long_as_a_member_needs_it() {
    let (mut sending, _) = made(&view(1));
    let wait = |sending: &mut SnapshotSender, ticks: usize, on_its_way: bool| {
        (0..ticks).for_each(|_| sending.tick(on_its_way));
        sending.index()
    };
    assert_eq!(wait(&mut sending, 100, true), Some(9), "it is on its way");
    assert_eq!(wait(&mut sending, 20, false), Some(9), "it may be asked for again");
    sending.snapshot_for(2, 5).expect("it is ready");
    assert_eq!(wait(&mut sending, 20, false), Some(9), "it was");
    assert_eq!(wait(&mut sending, 2, false), None, "no member needs it");
}

/// Returns a message with a snapshot, as another member sends it.
fn sent(term: u64, index: u64, data: Bytes) -> (raftpb::Message, LogId) {
    let metadata = raftpb::SnapshotMetadata { conf_state: None, index: Some(index), term: Some(4) };
    let message = raftpb::Message {
        r#type: Some(raftpb::MessageType::MsgSnap.into()),
        term: Some(term),
        snapshot: Some(raftpb::Snapshot { data: Some(data), metadata: Some(metadata) }),
        ..Default::default()
    };
    (message, LogId { index, term: 4 })
}

#[test]
fn snapshot_is_acknowledged_after_it_is_decoded_in_slices() {
    let expected = view(1_000);
    let data = made(&expected).0.snapshot_for(2, 5).expect("it is ready").data;
    let mut receiving = SnapshotReceiver::default();
    let (message, place) = sent(7, 9, data);
    let mut first = receiving.add(message.clone(), place).expect("it is whole");
    let mut again = receiving.add(message, place).expect("it is whole");
    let mut slices = 0;
    let waiting = loop {
        match receiving.advance().expect("it can be read") {
            DecodeProgress::More => slices += 1,
            DecodeProgress::Whole(message, waiting) => {
                let data = message.snapshot.expect("it is still one").data;
                assert_eq!(data, None, "raft-rs does without");
                break waiting;
            }
            DecodeProgress::Nothing => panic!("there was something"),
        }
    };
    assert!(slices >= 15, "{slices} slices of a megabyte");
    assert_eq!(first.try_recv(), Err(TryRecvError::Empty), "raft-rs does not have it yet");
    assert_eq!(waiting.len(), 2, "the same snapshot again is not read again");
    waiting.into_iter().for_each(|waiting| waiting.send(()).expect("the receiver waits"));
    assert_eq!((first.try_recv(), again.try_recv()), (Ok(()), Ok(())));
    assert!(receiving.take(&about(8)).is_none(), "raft-rs has taken another");
    assert!(matches!(receiving.advance(), Ok(DecodeProgress::Nothing)));
}

#[test]
fn newer_snapshot_replaces_the_one_that_is_being_decoded() {
    for (case, term, index, replaces) in [
        ("a later entry", 7, 10, true),
        ("a later leader", 8, 9, true),
        ("an earlier entry", 7, 8, false),
        ("an earlier leader", 6, 10, false),
    ] {
        let data = made(&view(200)).0.snapshot_for(2, 5).expect("it is ready").data;
        let mut receiving = SnapshotReceiver::default();
        let (message, place) = sent(7, 9, data.clone());
        let mut first = receiving.add(message, place).expect("it is whole");
        assert!(matches!(receiving.advance(), Ok(DecodeProgress::More)), "{case}");
        let (message, place) = sent(term, index, data);
        receiving.add(message, place).expect("it is whole");
        let expected = if replaces { TryRecvError::Closed } else { TryRecvError::Empty };
        assert_eq!(first.try_recv(), Err(expected), "{case}");
    }
}

#[test]
fn snapshots_that_cannot_be_read() {
    let service = wire::Service::default().encode_to_vec();
    let unknown = [&[15 << 3 | 2, service.len() as u8][..], &service].concat();
    let inside = |store: &[u8]| [&[3 << 3 | 2, store.len() as u8][..], store].concat();
    for (case, data, reason) in [
        ("a later version", vec![1 << 3, 1], "its version 1 is unknown"),
        ("no message", vec![0xff], "failed to decode"),
        ("a kind that is unknown", inside(&unknown), "object 0 of the snapshot is of a kind"),
        ("no object", inside(&[2 << 3 | 2, 1, 0xff]), "object 0 of the snapshot is damaged"),
        ("cut off", inside(&[2 << 3 | 2, 9, 0]), "object 0 of the snapshot is damaged"),
        ("no message inside", inside(&[2 << 3, 0]), "object 0 of the snapshot is damaged"),
    ] {
        let mut receiving = SnapshotReceiver::default();
        let (message, place) = sent(7, 9, data.into());
        let read = receiving.add(message, place).and_then(|_| receiving.advance());
        let error = read.err().expect(case).to_string();
        assert!(error.contains("cannot install the leader's snapshot"), "{case}: {error}");
        assert!(error.contains(reason), "{case}: {error}");
    }
}
