//! Forcing a new cluster: the entries that are written, as a table; then with a crash at every
//! write, with later restarts, and with members that join or return.

use std::time::Duration;

use bytes::Bytes;
use protocol::{
    raftpb::{Message, MessageType},
    wire::RaftMember,
};
use raft::eraftpb::ConfState;
use tokio::time::{sleep, timeout};

use super::{
    LONG,
    rig::{Machine, Network, create, create_each, run},
};
use crate::{
    log::{
        Entry, EntryKind, HardState, Recovered, SnapshotMeta,
        simulated::{Crash, DiskBehavior},
    },
    raft::{
        AddMember, Error, GetStatus, MemberRemoved, ProcessMessage, Status, TICK,
        logic::MembershipChange,
        membership::{Membership, force_new_cluster::force_new_cluster_entries},
    },
};

fn member(raft_id: u64, addr: &str) -> RaftMember {
    let status = Some(Default::default());
    RaftMember { raft_id, node_id: format!("node-{raft_id}"), addr: addr.to_owned(), status }
}

/// Parses a change: `v1` adds a voter, `l1` adds a learner, `g1` removes a member.
fn change(word: &str) -> Option<MembershipChange> {
    let id = || word[1..].parse().expect("a raft id");
    match &word[..1] {
        "v" => Some(MembershipChange::AddVoter(member(id(), "known:1"))),
        "l" => Some(MembershipChange::AddLearner(member(id(), "known:1"))),
        "g" => Some(MembershipChange::Remove(id())),
        _ => None,
    }
}

fn word(entry: &Entry) -> String {
    match MembershipChange::decode(&entry.data).expect("a change") {
        MembershipChange::AddVoter(member) if member.addr == "known:1" => {
            format!("v{}", member.raft_id)
        }
        MembershipChange::AddVoter(member) => format!("v{} at {}", member.raft_id, member.addr),
        MembershipChange::Remove(id) => format!("g{id}"),
        other @ (MembershipChange::AddLearner(_) | MembershipChange::UpdateAddress(_)) => {
            format!("{other:?}")
        }
    }
}

/// Returns a log with entries in term 4 after a snapshot up to `covered`. It is committed up to `commit`.
fn log(covered: u64, words: &str, commit: u64) -> Recovered {
    let entry = |(index, word): (u64, &str)| {
        let change = change(word).map(|change| change.encode());
        let kind = if change.is_some() { EntryKind::ConfChange } else { EntryKind::Normal };
        Entry { index, term: 4, kind, data: change.unwrap_or_default() }
    };
    let snapshot = SnapshotMeta { index: covered, term: 3, membership: Bytes::new() };
    Recovered {
        hard_state: HardState { term: 4, vote: 2, commit },
        snapshot: (covered > 0).then_some(snapshot),
        entries: (covered + 1..).zip(words.split_whitespace()).map(entry).collect(),
        ..Recovered::default()
    }
}

/// Returns what member 1 writes: the index of the first entry, and the changes.
fn written(members: (ConfState, Membership), log: &Recovered) -> String {
    let Some(append) = force_new_cluster_entries(&member(1, "own:1"), members, log) else {
        return "nothing".to_owned();
    };
    let (first, last) = (&append.entries[0], &append.entries[append.entries.len() - 1]);
    let state = append.hard_state.expect("it says what is committed");
    assert_eq!((state.term, state.commit), (first.term, last.index));
    let words: Vec<_> = append.entries.iter().map(word).collect();
    format!("{} {}", first.index, words.join(" "))
}

#[track_caller]
fn check(words: &str, commit: u64, expected: &str) {
    assert_eq!(written(Default::default(), &log(0, words, commit)), expected, "{words}");
}

#[test]
fn all_others_are_removed() {
    check("v1 v2 v3 -", 4, "5 g2 g3");
    check("v1 v2 v3 g2 -", 5, "6 g3");
    check("v2 v3 v1 l4", 4, "5 g2 g3 g4");
    check("v1", 1, "nothing");
    check("v1 v2 - g2 -", 5, "nothing");
}

#[test]
fn learner_becomes_a_voter_before_the_others_are_removed() {
    check("v2 l1", 2, "3 v1 g2");
    check("v2 -", 2, "3 v1 at own:1 g2");
    check("l1", 1, "2 v1 at own:1");
}

#[test]
fn entries_that_may_be_acknowledged_are_kept() {
    check("v1 v2 v3 - -", 3, "6 g2 g3");
    check("v1 v2 v3 l4 -", 3, "6 g2 g3 g4");
}

#[test]
fn own_removal_counts_only_if_it_was_committed() {
    check("v1 v2 v3 - g1 -", 4, "5 g2 g3");
    check("v1 v2 v3 - g1 -", 5, "nothing");
    // The last voter could not be removed.
    check("v1 - g1 -", 4, "nothing");
}

#[test]
fn members_in_the_snapshot_are_removed() {
    let mut state = ConfState::default();
    state.set_voters(vec![1, 2]);
    state.set_learners(vec![3]);
    let mut membership = Membership::default();
    for id in 1..=4 {
        membership.apply(&MembershipChange::AddVoter(member(id, "known:1")));
    }
    membership.apply(&MembershipChange::Remove(4));
    let members = (state, membership);
    assert_eq!(written(members.clone(), &log(9, "", 9)), "10 g2 g3");
    assert_eq!(written(members.clone(), &log(9, "- g2", 11)), "12 g3");
    // After a crash, a snapshot may be newer than the hard state, which is written after it.
    let early = Recovered { hard_state: HardState::default(), ..log(9, "", 9) };
    let append = force_new_cluster_entries(&member(1, ""), members.clone(), &early)
        .expect("others are removed");
    let state = append.hard_state.expect("it says what is committed");
    assert_eq!((state.term, state.vote, append.entries[0].term), (3, 0, 3));
    let (state, mut membership) = members;
    membership.apply(&MembershipChange::Remove(1));
    assert_eq!(written((state, membership), &log(9, "", 9)), "nothing", "it was removed");
}

async fn status(machine: &Machine) -> Status {
    machine.peer().send(GetStatus).await.expect("alive").expect("a member")
}

/// Returns three machines that have written entries and lost power, and the index of the leader.
async fn three_without_power(network: &Network, seed: u64) -> (Vec<Machine>, usize) {
    let (mut machines, leader, _) = network.three_with_snapshots(seed, 20, 5).await;
    create_each(&machines[leader].store(), 0..30).await;
    machines.iter_mut().for_each(|machine| machine.crash(Crash::Power));
    (machines, leader)
}

/// Asserts that a machine leads as the only member and has all acknowledged services.
async fn leads_alone(machine: &Machine, services: usize) {
    machine.until_leading().await;
    let status = status(machine).await;
    let own = machine.config.member.raft_id;
    assert_eq!((status.voters, status.members.len()), (vec![own], 1));
    let others: Vec<_> = (1..=3).filter(|id| *id != own).collect();
    assert_eq!(status.removed, others);
    create(&machine.store(), &format!("s{services:03}")).await.expect("written");
    assert_eq!(machine.names().len(), services + 1);
    machine.store().view().verify_indices();
}

#[test]
fn forced_cluster_has_all_acknowledged_writes() {
    run(async || {
        let network = Network::default();
        let (mut machines, leader) = three_without_power(&network, 81).await;
        let mut alone = machines.swap_remove(leader);
        alone.config.force_new_cluster = true;
        alone.start();
        leads_alone(&alone, 30).await;
        // The option may stay or be removed: nothing changes any more.
        for (round, force_new_cluster) in [true, false, true].into_iter().enumerate() {
            alone.crash(Crash::Power);
            alone.config.force_new_cluster = force_new_cluster;
            alone.start();
            leads_alone(&alone, 31 + round).await;
        }
    });
}

#[test]
fn cluster_can_be_forced_after_a_crash_at_any_write() {
    for (changes, crash) in
        (0..10).flat_map(|changes| [(changes, Crash::Process), (changes, Crash::Power)])
    {
        run(async || {
            let network = Network::default();
            let (mut machines, leader) = three_without_power(&network, 82 + changes).await;
            let alone = &mut machines[leader];
            let off = DiskBehavior { changes_until_off: Some(changes), ..DiskBehavior::default() };
            alone.disk.set_behavior(off);
            alone.config.force_new_cluster = true;
            alone.start();
            sleep(TICK / 2).await;
            alone.crash(crash);
            alone.disk.set_behavior(DiskBehavior::default());
            alone.start();
            leads_alone(alone, 30).await;
        });
    }
}

/// A single write decides whether the cluster is forced.
#[test]
fn forcing_that_crashed_is_either_complete_or_without_effect() {
    let mut outcomes = [0, 0];
    for changes in 0..10 {
        run(async || {
            let network = Network::default();
            let (mut machines, leader) = three_without_power(&network, 83).await;
            let alone = &mut machines[leader];
            let off = DiskBehavior { changes_until_off: Some(changes), ..DiskBehavior::default() };
            alone.disk.set_behavior(off);
            alone.config.force_new_cluster = true;
            alone.start();
            sleep(TICK / 2).await;
            alone.crash(Crash::Power);
            alone.disk.set_behavior(DiskBehavior::default());
            alone.config.force_new_cluster = false;
            alone.start();
            sleep(TICK / 2).await;
            let voters = status(alone).await.voters;
            if voters.len() == 1 {
                outcomes[0] += 1;
                return leads_alone(alone, 30).await;
            }
            outcomes[1] += 1;
            for other in (0..3).filter(|other| *other != leader) {
                machines[other].start();
            }
            let next = network.until_leader(&machines).await;
            create(&machines[next].store(), "s030").await.expect("written");
            sleep(Duration::from_secs(3)).await;
            assert!(machines.iter().all(|machine| machine.names().len() == 31));
        });
    }
    assert!(outcomes.iter().all(|count| *count > 0), "{outcomes:?}");
}

#[test]
fn removed_members_are_rejected_from_the_first_message_on() {
    run(async || {
        let network = Network::default();
        let (mut machines, leader) = three_without_power(&network, 84).await;
        machines[leader].config.force_new_cluster = true;
        machines[leader].start();
        let (own, other) = (leader as u64 + 1, (leader as u64 + 1) % 3 + 1);
        let vote = Message {
            r#type: Some(MessageType::MsgVote.into()),
            from: Some(other),
            to: Some(own),
            term: Some(99),
            ..Message::default()
        };
        // The message is answered once the log has been read, before any other input.
        let answer = machines[leader].peer().send(ProcessMessage(vote)).await.expect("alive");
        assert_eq!(answer, Err(MemberRemoved));
        machines[leader].until_leading().await;
        let back = other as usize - 1;
        machines[back].start();
        sleep(Duration::from_secs(10)).await;
        let ended = machines[back].ended.borrow().clone();
        assert!(matches!(ended.as_slice(), [Error::Removed(_)]), "{ended:?}");
        leads_alone(&machines[leader], 30).await;
    });
}

#[test]
fn nodes_can_join_a_forced_cluster() {
    run(async || {
        let network = Network::default();
        let (mut machines, leader) = three_without_power(&network, 85).await;
        let mut alone = machines.swap_remove(leader);
        alone.config.force_new_cluster = true;
        alone.start();
        leads_alone(&alone, 30).await;
        // Otherwise its next restart would remove the other members again.
        alone.config.force_new_cluster = false;
        let mut members = vec![alone];
        // One of them is a former member with an empty disk.
        for node_id in ["node-4", &machines[0].config.member.node_id] {
            let join = AddMember {
                node_id: node_id.to_owned(),
                address: format!("{node_id}:4242"),
                as_learner: true,
            };
            let joined = members[0].peer().send(join).await.expect("alive").expect("let in");
            let mut machine = network.joined(node_id, &joined);
            machine.start();
            members.push(machine);
        }
        sleep(Duration::from_secs(3)).await;
        assert_eq!(status(&members[0]).await.voters.len(), 3);
        members[0].crash(Crash::Power);
        let next = network.until_leader(&members).await;
        let written = timeout(LONG, create(&members[next].store(), "after")).await;
        assert_eq!(written, Ok(Ok(())));
        members[0].start();
        sleep(Duration::from_secs(3)).await;
        assert!(members.iter().all(|machine| machine.names().len() == 32));
    });
}

#[test]
fn restart_of_the_raft_actor_keeps_members_that_joined_later() {
    run(async || {
        let network = Network::default();
        let (mut machines, leader) = three_without_power(&network, 87).await;
        let alone = &mut machines[leader];
        alone.config.force_new_cluster = true;
        alone.start();
        leads_alone(alone, 30).await;
        let join = AddMember {
            node_id: "node-4".to_owned(),
            address: "node-4:4242".to_owned(),
            as_learner: true,
        };
        alone.peer().send(join).await.expect("alive").expect("let in");
        alone.store().transact(|_| -> Result<(), ()> { panic!("a bug") }).await.ok();
        sleep(Duration::from_secs(1)).await;
        assert_eq!(status(alone).await.members.len(), 2);
    });
}

#[test]
fn forcing_with_an_empty_log_creates_a_cluster() {
    run(async || {
        let mut machine = Machine::alone(86);
        machine.config.force_new_cluster = true;
        machine.start();
        machine.until_leading().await;
        let status = status(&machine).await;
        assert_eq!((status.voters, status.removed.len()), (vec![1], 0));
    });
}
