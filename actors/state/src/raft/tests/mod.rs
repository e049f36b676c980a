//! Raft members with production logs on simulated disks, alone and in groups of three.

mod decisions;
mod decoders;
mod fail_over;
mod forced;
mod members;
mod refusals;
mod removals;
mod rig;
mod saving;
mod snapshots;
mod storage;
mod watching;

use std::{cell::Cell, rc::Rc, time::Duration};

use actors_runtime::supervision::testing::{PanicPoint, listen, schedule_panic};
use rig::{Machine, Network, create, create_each, run};
use tokio::time::{Instant, sleep, timeout};

use super::*;
use crate::{
    log::simulated::{Crash, DiskBehavior},
    store::{NotWritten, TransactError},
};

const SECOND: Duration = Duration::from_secs(1);
const LONG: Duration = Duration::from_secs(30);

#[test]
fn sole_voter_leads_without_an_election_timeout() {
    run(async || {
        let mut machine = Machine::alone(1);
        let began = Instant::now();
        machine.start();
        machine.until_leading().await;
        assert!(began.elapsed() < TICK, "a sole voter waits for no election");
        create(&machine.store(), "a").await.expect("written");
        assert_eq!(machine.names(), ["a"]);
    });
}

#[test]
fn acknowledged_writes_survive_every_crash() {
    run(async || {
        let mut machine = Machine::alone(2);
        machine.start();
        machine.until_leading().await;
        for (number, crash) in
            [Crash::Process, Crash::Power].into_iter().cycle().take(6).enumerate()
        {
            let name = format!("s{number}");
            create(&machine.store(), &name).await.expect("written");
            machine.crash(crash);
            let began = Instant::now();
            machine.start();
            machine.until_leading().await;
            assert!(began.elapsed() < TICK, "nor does one that starts again");
            assert_eq!(machine.names().len(), number + 1);
        }
    });
}

#[test]
fn new_cluster_starts_after_a_crash_at_any_write() {
    run(async || {
        for changes in 0..24 {
            let mut machine = Machine::alone(changes);
            machine.disk.set_behavior(DiskBehavior {
                changes_until_off: Some(changes),
                ..DiskBehavior::default()
            });
            machine.start();
            sleep(TICK / 2).await;
            machine.crash(Crash::Process);
            machine.disk.set_behavior(DiskBehavior::default());
            // The first member of a cluster generates a new raft ID at each start.
            machine.config.member.raft_id = 99;
            machine.config.initial_members[0].raft_id = 99;
            machine.start();
            machine.until_leading().await;
            create(&machine.store(), "a").await.expect("written");
        }
    });
}

#[test]
fn snapshots_and_compaction_lose_nothing() {
    run(async || {
        let mut machine = Machine::alone(3);
        machine.config.snapshot_interval = 20;
        machine.config.entries_kept = 5;
        machine.start();
        machine.until_leading().await;
        create_each(&machine.store(), 0..100).await;
        sleep(Duration::from_secs(1)).await;
        let members =
            machine.peer().send(GetStatus).await.expect("alive").expect("a member").members;
        let snapshots = machine.files().into_iter().filter(|name| name.ends_with(".snapshot"));
        assert_eq!(snapshots.count(), 1);
        machine.crash(Crash::Power);
        machine.start();
        machine.until_leading().await;
        assert_eq!(machine.names().len(), 100);
        machine.store().view().verify_indices();
        let status = machine.peer().send(GetStatus).await.expect("alive").expect("a member");
        assert_eq!(status.members, members, "the snapshot says who they are");
    });
}

#[test]
fn committed_entries_are_read_in_pages() {
    run(async || {
        let mut machine = Machine::alone(6);
        machine.config.snapshot_interval = 50;
        machine.config.entries_kept = 30;
        machine.start();
        machine.until_leading().await;
        create_each(&machine.store(), 0..60).await;
        sleep(Duration::from_secs(1)).await;
        let ask = async |from| machine.peer().send(ReadCommitted { from }).await.expect("alive");
        let LogPage { first_index: begins, entries } = ask(1).await;
        assert!(begins > 1, "the snapshot has covered some");
        let last = machine.store().view().index();
        let indices: Vec<_> = entries.iter().map(|entry| entry.index).collect();
        assert_eq!(indices, (begins..=last).collect::<Vec<_>>());
        assert_eq!(ask(last).await.entries, entries[entries.len() - 1..]);
        assert_eq!(ask(last + 1).await, LogPage { first_index: begins, entries: Vec::new() });
        let large = "x".repeat(400 << 10);
        for number in 0..5 {
            create(&machine.store(), &format!("{number}{large}")).await.expect("written");
        }
        let page = ask(last + 1).await;
        assert!((1..5).contains(&page.entries.len()), "{} of two megabytes", page.entries.len());
    });
}

#[test]
fn long_log_is_applied_in_batches() {
    run(async || {
        let mut machine = Machine::alone(6);
        machine.start();
        machine.until_leading().await;
        for number in 0..1_500 {
            create(&machine.store(), &format!("s{number}")).await.expect("written");
        }
        machine.crash(Crash::Power);
        let batches = Rc::new(Cell::new(0));
        let seen = batches.clone();
        listen(Some(Box::new(move |_, message| {
            seen.set(seen.get() + u32::from(message == "RaftEvents"));
        })));
        machine.start();
        machine.until_leading().await;
        listen(None);
        assert_eq!(machine.names().len(), 1_500);
        let batches = batches.get();
        assert!(batches > 5, "six batches of 256, sent in {batches} messages");
    });
}

#[test]
fn raft_actor_restarts_when_its_store_fails() {
    run(async || {
        let mut machine = Machine::alone(4);
        machine.start();
        machine.until_leading().await;
        create(&machine.store(), "a").await.expect("written");
        let deadly = machine.store().transact(|_| -> Result<(), ()> { panic!("a bug") }).await;
        assert!(matches!(deadly, Err(TransactError::NotWritten(_))));
        sleep(Duration::from_secs(1)).await;
        assert_eq!(*machine.told.borrow(), [None, Some(2), None, Some(3)]);
        create(&machine.store(), "b").await.expect("written");
        assert_eq!(machine.names(), ["a", "b"]);
    });
}

#[test]
fn leadership_change_is_repeated_after_its_listener_panicked() {
    run(async || {
        let mut machine = Machine::alone(15);
        machine.start();
        schedule_panic("machine/listener", PanicPoint::BeforeHandling);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(*machine.told.borrow(), [None, Some(2)]);
    });
}

#[test]
fn failed_disk_stops_raft_and_acknowledges_nothing() {
    run(async || {
        let mut machine = Machine::alone(5);
        machine.start();
        machine.until_leading().await;
        machine
            .disk
            .set_behavior(DiskBehavior { syncs_until_failure: Some(0), ..DiskBehavior::default() });
        let outcome = create(&machine.store(), "a").await;
        assert_eq!(outcome, Err(TransactError::OutcomeUnknown));
        sleep(Duration::from_secs(1)).await;
        let ended = machine.ended.borrow().clone();
        assert!(matches!(ended.as_slice(), [Error::Log(log::Error::Io { .. })]), "{ended:?}");
        let refused = create(&machine.store(), "b").await;
        assert_eq!(refused, Err(TransactError::NotWritten(NotWritten::NotLeader)));
    });
}

#[test]
fn stop_of_raft_is_announced_again_after_its_listener_panicked() {
    run(async || {
        let mut machine = Machine::alone(16);
        machine.start();
        machine.until_leading().await;
        schedule_panic("machine/listener", PanicPoint::BeforeHandling);
        machine
            .disk
            .set_behavior(DiskBehavior { syncs_until_failure: Some(0), ..DiskBehavior::default() });
        create(&machine.store(), "a").await.expect_err("the disk has failed");
        sleep(Duration::from_secs(1)).await;
        assert_eq!(machine.told.borrow().last(), Some(&None));
        assert_eq!(machine.ended.borrow().len(), 1);
    });
}

#[test]
fn the_log_of_another_node_is_refused() {
    run(async || {
        let mut machine = Machine::alone(6);
        machine.start();
        machine.until_leading().await;
        machine.crash(Crash::Process);
        machine.config.member.node_id = "another".to_owned();
        machine.start();
        sleep(Duration::from_secs(1)).await;
        let ended = machine.ended.borrow().clone();
        assert!(matches!(ended.as_slice(), [Error::WrongNode { .. }]), "{ended:?}");
    });
}

#[test]
fn reads_wait_for_acknowledged_writes() {
    run(async || {
        let mut machine = Machine::alone(7);
        machine.start();
        machine.until_leading().await;
        create(&machine.store(), "a").await.expect("written");
        let peer = machine.peer();
        let (first, second) = tokio::join!(peer.send(ReadIndex), peer.send(ReadIndex));
        let index = machine.store().view().index();
        assert_eq!((first, second), (Ok(Ok(index)), Ok(Ok(index))));
        let status = peer.send(GetStatus).await.expect("alive").expect("a member");
        assert_eq!((status.applied, status.committed, status.last), (index, index, index));
        assert_eq!((status.leader, status.voters), (Some(1), vec![1]));
        assert_eq!(status.members, machine.config.initial_members);
    });
}

#[test]
fn group_of_three_continues_without_its_leader() {
    run(async || {
        let network = Network::default();
        let mut machines = network.three(8);
        machines.iter_mut().for_each(Machine::start);
        let leader = network.until_leader(&machines).await;
        create_each(&machines[leader].store(), 0..20).await;
        machines[leader].crash(Crash::Power);
        let next = network.until_leader(&machines).await;
        assert_ne!(next, leader);
        let late = timeout(LONG, create(&machines[next].store(), "late")).await;
        assert_eq!(late, Ok(Ok(())));
        machines[leader].start();
        sleep(Duration::from_secs(5)).await;
        for machine in &machines {
            assert_eq!(machine.names().len(), 21, "{}", machine.config.member.node_id);
            machine.store().view().verify_indices();
        }
        let followers = (0..3).filter(|number| *number != network.leader(&machines).expect("one"));
        for follower in followers {
            let peer = machines[follower].peer();
            assert_eq!(peer.send(ReadIndex).await, Ok(Err(NotLeader)));
        }
    });
}

#[test]
fn write_on_an_isolated_leader_has_an_unknown_outcome() {
    run(async || {
        let network = Network::default();
        let mut machines = network.three(9);
        machines.iter_mut().for_each(Machine::start);
        let leader = network.until_leader(&machines).await;
        create(&machines[leader].store(), "before").await.expect("written");
        network.cut_off(leader as u64 + 1);
        let outcome = timeout(LONG, create(&machines[leader].store(), "lost")).await;
        assert_eq!(outcome, Ok(Err(TransactError::OutcomeUnknown)));
        network.heal();
        let next = network.until_leader(&machines).await;
        create(&machines[next].store(), "after").await.expect("written");
        sleep(Duration::from_secs(5)).await;
        for machine in &machines {
            assert_eq!(machine.names(), ["after", "before"]);
        }
    });
}

#[test]
fn log_that_fails_between_two_writes_is_recovered_again() {
    run(async || {
        let mut machine = Machine::alone(14);
        machine.start();
        machine.until_leading().await;
        create(&machine.store(), "a").await.expect("written");
        // The log fails while it handles a request that is not from raft.
        schedule_panic("machine/log", PanicPoint::BeforeHandling);
        machine.log().try_send(log::Compact { to: 0 }).ok();
        sleep(Duration::from_secs(1)).await;
        let outcome = create(&machine.store(), "b").await;
        assert_eq!(outcome, Err(TransactError::OutcomeUnknown), "raft finds the log unread");
        sleep(Duration::from_secs(1)).await;
        create(&machine.store(), "c").await.expect("written");
        assert!(machine.ended.borrow().is_empty());
        assert!(machine.names().contains(&"a".to_owned()));
    });
}

/// raft-rs panics when the only voter campaigns before its log is durable.
#[test]
fn a_follower_that_becomes_the_only_voter_campaigns_once_its_log_is_durable() {
    run(async || {
        let mut machine = Network::default().several(2, 15).remove(0);
        machine.start();
        sleep(TICK).await;
        let entry = |index, r#type: raftpb::EntryType, data| raftpb::Entry {
            r#type: Some(r#type.into()),
            term: Some(2),
            index: Some(index),
            data: Some(data),
        };
        let append = |entry: raftpb::Entry, log_term, commit| {
            ProcessMessage(raftpb::Message {
                r#type: Some(raftpb::MessageType::MsgApp.into()),
                to: Some(1),
                from: Some(2),
                term: Some(2),
                log_term: Some(log_term),
                index: Some(entry.index() - 1),
                commit: Some(commit),
                entries: vec![entry],
                ..raftpb::Message::default()
            })
        };
        let removal = logic::MembershipChange::Remove(2).encode();
        let removal = append(entry(3, raftpb::EntryType::EntryConfChange, removal), 1, 2);
        machine.peer().send(removal).await.expect("alive").expect("a member");
        sleep(TICK).await;
        let sync_time = 5 * SECOND..6 * SECOND;
        machine.disk.set_behavior(DiskBehavior { sync_time, ..DiskBehavior::default() });
        let next = append(entry(4, raftpb::EntryType::EntryNormal, Default::default()), 2, 3);
        machine.peer().send(next).await.expect("alive").expect("a member");
        sleep(4 * SECOND).await;
        let status = machine.peer().send(GetStatus).await.expect("alive").expect("a member");
        assert_eq!((status.voters, status.leader), (vec![1], Some(2)));
        machine.until_leading().await;
        assert_eq!(*machine.told.borrow(), [None, Some(3)], "its first life leads");
    });
}
