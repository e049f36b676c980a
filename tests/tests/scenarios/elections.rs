//! Elections, and events that must not cause one. Covers the pitfalls of raft-rs with elections, disks and
//! messages.

use std::{collections::BTreeSet, time::Duration};

use actors::raft::{GetStatus, ProcessMessage, ReadCommitted, TICK};
use futures_util::future::join_all;
use protocol::raftpb::{Entry, Message, MessageType};
use tests::{
    cluster::Cluster,
    fault_plan::{NetworkQuality, PanicPoint, at},
    membership,
    network::NetworkConditions,
    oracle::ClientResult,
    run::{ClusterSetup, RunPlan, simulate},
    workload,
    world::{Change, Crash, CutDirection, World},
};
use tokio::time::{Instant, sleep, timeout};

use super::SECOND;

/// Two members with equal election timeouts request votes in the same term, and neither wins. Each term has
/// new random timeouts, so a tie does not repeat forever.
#[test]
fn members_that_draw_the_same_wait_elect_a_leader() {
    let mut ties = 0;
    // With these seeds, the two shortest election timeouts are equal.
    for seed in [25, 26, 32, 39, 47, 49] {
        simulate(async || {
            let began = Instant::now();
            let mut world = World::new(seed).await;
            // Nearly constant delays let simultaneous vote requests cross on the network.
            let millis = Duration::from_millis;
            world.cluster.network.set_conditions(NetworkConditions {
                delay: millis(20)..millis(21),
                ..NetworkConditions::reliable()
            });
            world.leader().await;
            assert!(began.elapsed() < 10 * SECOND, "seed {seed} took {:?}", began.elapsed());
            let votes = world.cluster.trace.events().into_iter().filter_map(|event| {
                let rest = event.message.strip_prefix("MsgVote to ")?;
                Some((rest.split_whitespace().nth(2)?.to_owned(), event.actor))
            });
            let candidacies: BTreeSet<_> = votes.collect();
            let terms: BTreeSet<_> = candidacies.iter().map(|(term, _)| term).collect();
            ties += usize::from(terms.len() < candidacies.len());
        });
    }
    assert!(ties > 0, "nowhere did two members ask for votes in one term");
}

/// With `batch_append`, raft-rs sends appends with entries missing between them.
#[test]
fn appends_have_no_gaps_however_messages_come() {
    let weather = NetworkQuality { delay_millis_max: 300, lost_percent: 25, repeated_percent: 20 };
    let faults = vec![at(500).lasting(19_000).weather(weather)];
    let report =
        RunPlan { seed: 41, time: 20 * SECOND, faults, family: ClusterSetup::Members }.hold();
    assert!(report.counts["fault: message overtaken"] > 100);
}

/// If followers answered heartbeats only after a sync, the leader would step down at every stall.
#[test]
fn leader_stays_while_every_disk_stalls() {
    simulate(async || {
        let mut world = World::new(42).await;
        world.write(2).await;
        let elected = world.count("seen: leader elected");
        let stall = 3 * SECOND / 2;
        world.members().into_iter().for_each(|member| world.slow_disk(member, stall));
        world.keep_busy(50 * SECOND);
        world.watch(55 * SECOND).await;
        assert_eq!(world.count("seen: leader elected"), elected, "it leads as before");
        world.end().await;
    });
}

#[test]
fn a_sole_voter_leads_again_after_every_power_cut() {
    simulate(async || {
        let mut world = World::founded_by(1, 43).await;
        for round in 0..20 {
            world.write(3).await;
            world.slow_disk(1, SECOND / 20);
            let cluster = world.cluster.clone();
            let oracle = world.oracle.clone();
            let store = world.store(1);
            let names: Vec<_> = (0..5).map(|number| format!("cut-{round}-{number}")).collect();
            let create = |name: &String| workload::create(&cluster, &oracle, &store, name.clone());
            // The member must not rely on unsynced entries when it campaigns.
            let writes = join_all(names.iter().map(create));
            timeout(SECOND / 25, writes).await.ok();
            world.crash([1], Crash::Power);
            world.start([1]).await;
            let began = Instant::now();
            world.leader().await;
            assert!(began.elapsed() < SECOND, "a sole voter waits for no other member");
        }
        world.end().await;
    });
}

#[test]
fn a_cluster_begins_with_the_first_entry_of_its_log() {
    simulate(async || {
        let mut world = World::founded_by(1, 44).await;
        for _ in 0..2 {
            world.leader().await;
            let peer = world.cluster.member(1).borrow().peer().expect("it lives");
            let page = peer.send(ReadCommitted { from: 1 }).await.expect("alive");
            let first = page.entries.first().expect("the log has not been compacted");
            assert_eq!((page.first_index, first.index, first.term), (1, 1, 1));
            let status = peer.send(GetStatus).await.expect("alive").expect("a member");
            assert_eq!((status.voters, status.members.len()), (vec![1], 1));
            world.crash([1], Crash::Power);
            world.start([1]).await;
        }
        world.end().await;
    });
}

/// raft-rs panics on each of these messages.
#[test]
fn messages_that_no_peer_sends_end_no_member() {
    simulate(async || {
        let mut world = World::new(45).await;
        world.write(5).await;
        let follower = world.followers().await[0];
        let leader = world.leader().await;
        let peer = world.cluster.member(follower).borrow().peer().expect("it lives");
        let status = peer.send(GetStatus).await.expect("alive").expect("a member");
        let message = |kind: MessageType| Message {
            r#type: Some(kind.into()),
            from: Some(leader),
            to: Some(follower),
            term: Some(status.term),
            ..Message::default()
        };
        let append = |index: u64, entries: &[(u64, u64)]| Message {
            index: Some(index),
            log_term: Some(status.term),
            entries: entries
                .iter()
                .map(|(index, term)| Entry {
                    index: Some(*index),
                    term: Some(*term),
                    ..Entry::default()
                })
                .collect(),
            ..message(MessageType::MsgApp)
        };
        let last = status.last;
        let term = status.term;
        let malformed = [
            append(last, &[(last + 2, term)]),
            append(last, &[(last + 1, term), (last + 2, term - 1)]),
            append(last - 1, &[(last, term + 1)]),
            append(0, &[(1, 0)]),
            Message { commit: Some(last + 1_000), ..message(MessageType::MsgHeartbeat) },
            message(MessageType::MsgSnap),
            Message { from: Some(follower), ..message(MessageType::MsgHeartbeat) },
            message(MessageType::MsgHup),
            message(MessageType::MsgProp),
        ];
        for message in malformed {
            peer.send(ProcessMessage(message)).await.expect("it lives on").ok();
        }
        world.write(5).await;
        let status = peer.send(GetStatus).await.expect("alive").expect("a member");
        assert_eq!(status.term, term, "no new election was needed");
        world.end().await;
    });
}

/// raft-rs panics if a member campaigns before its snapshot is on disk.
#[test]
fn request_to_campaign_is_ignored_until_a_snapshot_is_durable() {
    simulate(async || {
        let mut world = World::new(11).await;
        world.write(5).await;
        let leader = world.leader().await;
        let follower = world.followers().await[0];

        // The follower misses so many writes that it needs a snapshot, which its disk delays.
        world.crash([follower], Crash::Power);
        world.write(120).await;
        world.slow_disk(follower, 3 * SECOND);
        world.start([follower]).await;
        let is_sent = |cluster: &Cluster| cluster.counts.of("seen: snapshot sent") > 0;
        world.watch_until("the leader sends a snapshot", is_sent).await;

        // After a second, the store has the snapshot, and the disk is still writing it.
        world.watch(SECOND).await;
        let peer = world.cluster.member(follower).borrow().peer().expect("it lives");
        let before = peer.send(GetStatus).await.expect("alive").expect("a member");
        assert!(before.applied > 120, "the snapshot has arrived: {before:?}");

        let request = Message {
            r#type: Some(MessageType::MsgTimeoutNow.into()),
            from: Some(leader),
            to: Some(follower),
            term: Some(before.term),
            ..Message::default()
        };
        peer.send(ProcessMessage(request)).await.expect("it lives on").expect("a valid message");

        let after = peer.send(GetStatus).await.expect("alive").expect("a member");
        assert_eq!(after.term, before.term, "the follower has not campaigned");
        world.end().await;
    });
}

/// Entries that are committed during an election must not be lost.
#[test]
fn leadership_is_transferred_repeatedly_under_load() {
    simulate(async || {
        let mut world = World::new(46).await;
        world.leader().await;
        world.keep_busy(20 * SECOND);
        for to in [1, 2, 3, 1, 2, 3] {
            world.change(Change::HandsOver(Some(to))).await;
            world.watch(SECOND).await;
            assert_eq!(world.leader().await, to);
        }
        world.end().await;
    });
}

#[test]
fn leadership_is_not_transferred_to_an_isolated_member() {
    simulate(async || {
        let mut world = World::new(47).await;
        world.write(3).await;
        let leader = world.leader().await;
        let follower = world.followers().await[0];
        world.cut_off(follower, CutDirection::Both);
        let cluster = world.cluster.clone();
        let oracle = world.oracle.clone();
        let change = Change::HandsOver(Some(follower));
        let end = Instant::now() + 10 * SECOND;
        let done = membership::carry_out(&cluster, &oracle, change, end).await;
        assert!(!done, "it cannot be reached");
        assert_eq!(world.leader().await, leader);
        let name = "after".to_owned();
        let store = world.store(leader);
        workload::create(&cluster, &oracle, &store, name.clone()).await;
        assert_eq!(
            oracle.of(&name),
            Some(ClientResult::Acknowledged),
            "and the old leader goes on"
        );
        world.end().await;
    });
}

/// Crashes the leader, and returns the time until another member leads.
async fn fail_over(world: &mut World, crash: Crash) -> Duration {
    let leader = world.leader().await;
    world.write(1).await;
    let began = Instant::now();
    world.crash([leader], crash);
    while world.cluster.leading().is_none() {
        sleep(Duration::from_millis(1)).await;
    }
    let took = began.elapsed();
    assert_ne!(world.leader().await, leader);
    world.start([leader]).await;
    world.write(1).await;
    took
}

/// A machine whose process has ended refuses connections. A machine without power does not respond.
#[test]
fn new_leader_is_elected_within_a_few_ticks_after_a_process_exit() {
    for founders in [3, 5] {
        let mut refused = Vec::new();
        let mut silent = Vec::new();
        for seed in 80..90 {
            simulate(async || {
                let mut world = World::founded_by(founders, seed).await;
                refused.push(fail_over(&mut world, Crash::Process).await);
                silent.push(fail_over(&mut world, Crash::Power).await);
                world.end().await;
            });
        }
        refused.sort();
        let median = refused[refused.len() / 2];
        let worst = refused[refused.len() - 1];
        assert!(median < TICK && worst < 3 * TICK, "{founders}: {refused:?}");
        assert!(silent.iter().all(|took| *took > 9 * TICK), "{founders}: {silent:?}");
    }
}

/// The log and the store of each member fail once. All invariants still hold.
#[test]
fn leader_whose_log_fails_recovers_or_is_replaced() {
    let deaths = (1..=3).flat_map(|member| {
        let millis = 2_000 * member;
        [
            at(millis).death(member, "log/writer", PanicPoint::AfterHandling),
            at(millis + 700).death(member, "core/store", PanicPoint::BeforeHandling),
        ]
    });
    let faults = deaths.collect();
    let report =
        RunPlan { seed: 48, time: Duration::from_secs(12), faults, family: ClusterSetup::Members }
            .hold();
    let died = ["fault: actor died after handling", "fault: actor died before handling"];
    assert_eq!(died.map(|what| report.counts[what]), [3, 3]);
}

#[test]
fn follower_whose_disk_has_hung_for_long_takes_no_more_entries_and_catches_up_later() {
    simulate(async || {
        let mut world = World::new(44).await;
        let hung = world.followers().await[0];

        // The first write begins a sync that hangs. The other five writes come after raft's
        // `HANG_TIMEOUT` of 30 s, from which on the follower takes no more entries.
        world.slow_disk(hung, 1_000 * SECOND);
        world.write(1).await;
        world.watch(35 * SECOND).await;
        world.write(5).await;

        let peer = world.cluster.member(hung).borrow().peer().unwrap();
        let own = peer.send(GetStatus).await.unwrap().unwrap();
        let leader = world.cluster.leader_status().await.unwrap();
        assert_eq!(own.leader, leader.leader);
        assert_eq!(own.last + 5, leader.last, "the follower has taken none of the five writes");
        assert!(!leader.reachable.contains(&hung));

        // This ends the fault, and checks that all members agree.
        world.end().await;
    });
}

#[test]
fn member_that_receives_nothing_is_never_reachable() {
    simulate(async || {
        let mut world = World::new(45).await;
        let deaf = world.followers().await[0];
        world.cut_off(deaf, CutDirection::In);
        world.watch(2 * SECOND).await;

        // The member can still send, which must not make it look reachable at any moment.
        for _ in 0..20 {
            world.watch(SECOND / 2).await;
            assert!(!world.cluster.leader_status().await.unwrap().reachable.contains(&deaf));
        }
        world.end().await;
    });
}
