//! Fail-over after refused connections: which members campaign, and when.

use std::time::Duration;

use protocol::raftpb::{self, MessageType};
use tokio::time::{Instant, sleep, timeout};

use super::rig::{Machine, Network, create, run};
use crate::{
    log::simulated::Crash,
    raft::{
        AddMember, DeliveryReport, DeliveryStatus, GetStatus, ProcessMessage, Status, TICK,
        logic::campaign_order,
    },
};

const SECOND: Duration = Duration::from_secs(1);

/// The interval at which the transport reports refused connections.
const REPEAT_INTERVAL: Duration = Duration::from_millis(75);

#[test]
fn members_campaign_one_after_the_other() {
    let places = |leader: u64, voters: &[u64]| {
        (1..=5).map(|own| campaign_order(own, leader, voters)).collect::<Vec<_>>()
    };
    let five = [1, 2, 3, 4, 5];
    assert_eq!(places(1, &five)[1..], [Some(0), Some(1), Some(2), Some(3)]);
    assert_eq!(places(3, &five), [Some(0), Some(1), Some(2), Some(2), Some(3)]);
    // Learners do not campaign, and raft may list the voters in any order.
    assert_eq!(places(5, &[5, 4, 2])[..4], [None, Some(0), None, Some(1)]);
}

async fn status(machine: &Machine) -> Status {
    machine.peer().send(GetStatus).await.expect("alive").expect("a member")
}

/// Reports to a member that another one refuses connections.
async fn refuse(machine: &Machine, to: usize) {
    let report = DeliveryReport { to: to as u64 + 1, delivery: DeliveryStatus::ConnectionRefused };
    machine.peer().send(report).await.expect("alive");
}

/// Reports to some members repeatedly that the leader refuses connections, until another member
/// leads or five seconds have passed. Returns the elapsed time.
async fn until_another_leads(
    network: &Network,
    machines: &[Machine],
    gone: usize,
    informed: &[usize],
) -> Duration {
    // A connection closes after its last messages have arrived.
    sleep(TICK / 10).await;
    let began = Instant::now();
    let mut next_report = began;
    while network.leader(machines).is_none() && began.elapsed() < 5 * SECOND {
        if Instant::now() >= next_report {
            next_report += REPEAT_INTERVAL;
            for one in informed {
                refuse(&machines[*one], gone).await;
            }
        }
        sleep(Duration::from_millis(1)).await;
    }
    began.elapsed()
}

async fn several(count: u64, seed: u64) -> (Network, Vec<Machine>, usize) {
    let network = Network::default();
    let mut machines = network.several(count, seed);
    machines.iter_mut().for_each(Machine::start);
    let leader = network.until_leader(&machines).await;
    create(&machines[leader].store(), "before").await.expect("written");
    (network, machines, leader)
}

#[test]
fn new_leader_is_elected_within_a_tick_if_all_are_refused() {
    for (count, seed) in [(3, 61), (3, 62), (3, 63), (5, 64), (5, 65), (5, 66)] {
        run(async || {
            let (network, mut machines, leader) = several(count, seed).await;
            machines[leader].crash(Crash::Process);
            let others: Vec<_> = (0..machines.len()).filter(|one| *one != leader).collect();
            let took = until_another_leads(&network, &machines, leader, &others).await;
            assert!(took < TICK, "seed {seed} took {took:?}");
            let next = network.leader(&machines).expect("one leads");
            create(&machines[next].store(), "after").await.expect("written");
        });
    }
}

#[test]
fn new_leader_is_elected_although_the_first_candidate_has_failed() {
    run(async || {
        let (network, mut machines, leader) = several(5, 67).await;
        let others: Vec<_> = (0..5).filter(|one| *one != leader).collect();
        machines[leader].crash(Crash::Process);
        machines[others[0]].crash(Crash::Power);
        let took = until_another_leads(&network, &machines, leader, &others[1..]).await;
        assert!(took < TICK, "{took:?}");
    });
}

/// The other members have had a leader within the election timeout, and grant no vote before it has passed.
#[test]
fn new_leader_waits_for_the_lease_if_only_one_member_is_refused() {
    run(async || {
        let (network, mut machines, leader) = several(3, 68).await;
        machines[leader].crash(Crash::Process);
        let informed = (leader + 1) % 3;
        let took = until_another_leads(&network, &machines, leader, &[informed]).await;
        let election = TICK * 10;
        assert!((election - 2 * TICK..election + 3 * TICK).contains(&took), "{took:?}");
    });
}

/// The restarted member has the entry that adds a voter, but does not know that it is committed.
#[test]
fn added_member_is_elected_by_a_member_that_has_its_entry() {
    run(async || {
        let (network, mut machines, leader) = several(2, 90).await;
        let other = 1 - leader;
        let (node_id, address) = ("node-3".to_owned(), "node-3:4242".to_owned());
        let join = AddMember { node_id: node_id.clone(), address, as_learner: false };
        let joined = machines[leader].peer().send(join).await.expect("alive").expect("joined");
        let mut added = network.joined(&node_id, &joined);
        added.start();
        while status(&added).await.voters.len() < 3 {
            sleep(Duration::from_millis(1)).await;
        }
        for machine in &mut machines {
            machine.crash(Crash::Power);
        }
        machines[other].start();
        sleep(SECOND / 2).await;
        assert_eq!(status(&machines[other]).await.voters.len(), 2, "it does not know yet");
        let group = network.standing(other as u64 + 1).status();
        assert_eq!(group.leader, None);
        assert!(group.member(joined.raft_id).is_some(), "it has to be found");
        sleep(10 * SECOND).await;
        assert_eq!(status(&machines[other]).await.leader, Some(joined.raft_id));
        create(&added.store(), "after").await.expect("two of three are there");
    });
}

/// The added member has an entry that one of the old members lacks. It needs the vote of that
/// member, which does not know it.
#[test]
fn added_member_is_elected_by_a_member_that_is_behind() {
    run(async || {
        let (network, mut machines, leader) = several(3, 92).await;
        let (behind, other) = ((leader + 1) % 3, (leader + 2) % 3);
        network.cut_off(behind as u64 + 1);
        let (node_id, address) = ("node-4".to_owned(), "node-4:4242".to_owned());
        let join = AddMember { node_id: node_id.clone(), address, as_learner: false };
        let joined = machines[leader].peer().send(join).await.expect("alive").expect("joined");
        let mut added = network.joined(&node_id, &joined);
        added.start();
        sleep(SECOND).await;
        network.cut_off(other as u64 + 1);
        let last = timeout(TICK / 2, create(&machines[leader].store(), "last")).await;
        last.expect_err("two of four are not enough");
        machines[leader].crash(Crash::Power);
        network.heal();
        sleep(20 * SECOND).await;
        assert_eq!(status(&machines[other]).await.leader, Some(joined.raft_id));
        create(&added.store(), "after").await.expect("three of four are there");
        assert_eq!(added.names(), ["after", "before", "last"]);
    });
}

#[test]
fn swarmkit_leader_has_a_longer_election_timeout() {
    for (is_foreign, expected) in [(false, TICK * 9..TICK * 25), (true, 9 * SECOND..22 * SECOND)] {
        run(async || {
            let (network, machines, leader) = several(3, 91).await;
            let leads = leader as u64 + 1;
            for other in (1..=3).filter(|other| *other != leads) {
                network.standing(other).set_swarmkit(leads, is_foreign);
            }
            let began = Instant::now();
            network.cut_off(leads);
            let others: Vec<_> = (0..3).filter(|one| *one != leader).collect();
            while others.iter().all(|one| machines[*one].told.borrow().last() == Some(&None)) {
                assert!(began.elapsed() < 30 * SECOND);
                sleep(TICK).await;
            }
            assert!(expected.contains(&began.elapsed()), "{is_foreign}: {:?}", began.elapsed());
        });
    }
}

#[test]
fn running_leader_keeps_leading_if_one_member_is_refused() {
    for count in [3, 5] {
        run(async || {
            let (network, machines, leader) = several(count, 69).await;
            let before = status(&machines[leader]).await;
            let informed = (leader + 1) % machines.len();
            for _ in 0..60 {
                refuse(&machines[informed], leader).await;
                sleep(REPEAT_INTERVAL).await;
            }
            create(&machines[leader].store(), "after").await.expect("written");
            sleep(SECOND).await;
            let after = status(&machines[leader]).await;
            assert_eq!((network.leader(&machines), after.term), (Some(leader), before.term));
            let follower = status(&machines[informed]).await;
            assert_eq!((follower.leader, follower.applied), (before.leader, after.applied));
        });
    }
}

#[test]
fn refused_connection_to_a_follower_starts_no_campaign() {
    run(async || {
        let (_, machines, leader) = several(3, 70).await;
        let before = status(&machines[leader]).await;
        let (one, other) = ((leader + 1) % 3, (leader + 2) % 3);
        refuse(&machines[one], other).await;
        refuse(&machines[leader], one).await;
        let followed = status(&machines[one]).await.leader;
        assert_eq!((followed, status(&machines[leader]).await.leader), (before.leader, followed));
    });
}

#[test]
fn learner_never_campaigns() {
    run(async || {
        let (network, machines, leader) = several(3, 71).await;
        let join = AddMember {
            node_id: "node-4".to_owned(),
            address: "node-4:4242".to_owned(),
            as_learner: true,
        };
        let joined = machines[leader].peer().send(join).await.expect("alive").expect("let in");
        let mut learner = network.joined("node-4", &joined);
        learner.start();
        // It has just received a message of the leader, and is promoted in the next tick at the earliest.
        while status(&learner).await.learners.is_empty() {
            sleep(Duration::from_millis(1)).await;
        }
        let before = status(&learner).await;
        assert_eq!(
            (before.leader, &before.learners),
            (Some(leader as u64 + 1), &vec![joined.raft_id])
        );
        refuse(&learner, leader).await;
        assert_eq!(status(&learner).await, before);
    });
}

/// A former manager that has kept its certificate uses an invented raft ID.
#[test]
fn unknown_sender_cannot_depose_a_leader() {
    run(async || {
        let (_, mut machines, leader) = several(3, 72).await;
        let (one, other) = ((leader + 1) % 3, (leader + 2) % 3);
        let before = status(&machines[one]).await;
        let made_up = |to: usize| raftpb::Message {
            r#type: Some(MessageType::MsgHeartbeat.into()),
            from: Some(99),
            to: Some(to as u64 + 1),
            term: Some(before.term + 5),
            ..raftpb::Message::default()
        };
        for to in [one, leader] {
            machines[to]
                .peer()
                .send(ProcessMessage(made_up(to)))
                .await
                .expect("alive")
                .expect("heard");
            let after = status(&machines[to]).await;
            assert_eq!((after.term, after.leader), (before.term, before.leader));
        }
        // A member without a leader may be behind, and not know who leads.
        machines[leader].crash(Crash::Process);
        machines[other].crash(Crash::Process);
        sleep(3 * SECOND).await;
        machines[one]
            .peer()
            .send(ProcessMessage(made_up(one)))
            .await
            .expect("alive")
            .expect("heard");
        assert_eq!(status(&machines[one]).await.leader, Some(99));
    });
}
