//! The control loops of the leader over an agent, while the leader changes.

use actors::log::simulated::{DiskBehavior, DiskOperation};
use tests::{
    fault_plan::{PanicPoint, at},
    run::{ClusterSetup, RunPlan, simulate},
    world::{Crash, CutDirection, World},
};
use tokio::time::timeout;

use super::SECOND;

/// Found by seed 1: the leadership actor panicked on the message that its term was over, and lost its control
/// loops without stopping them. In the next term two sets of loops wrote.
#[test]
fn control_loops_end_with_their_term_although_the_leadership_actor_panics() {
    let leadership_panics = |millis| {
        [1, 2, 3].map(|member| at(millis).death(member, "leadership", PanicPoint::AfterHandling))
    };
    let mut faults = Vec::new();
    for member in 1..=3 {
        let millis = 8_000 * member;
        faults.extend(leadership_panics(millis));
        faults.push(at(millis + 500).lasting(2_500).partition([member], CutDirection::Both));
        faults.push(at(millis + 4_000).lasting(2_000).crash([member % 3 + 1], Crash::Power));
    }
    RunPlan { seed: 1, time: 40 * SECOND, faults, family: ClusterSetup::Loops }.hold();
}

/// A message is lost if its actor panics. Raft sends a change of leadership again until it is processed.
#[test]
fn control_loops_start_although_the_leadership_actor_panics_before() {
    let deaths =
        [1, 2, 3].map(|member| at(10).death(member, "leadership", PanicPoint::BeforeHandling));
    let report =
        RunPlan { seed: 2, time: 20 * SECOND, faults: deaths.into(), family: ClusterSetup::Loops }
            .hold();
    assert!(report.counts["check: every service has its tasks"] > 0);
}

/// Raft reports the end of leadership when it stops, and cannot send the message again.
#[test]
fn control_loops_end_with_a_broken_disk_although_the_leadership_actor_panics() {
    simulate(async || {
        let mut world = World::led_with_loops(3, 61).await;
        world.write(3).await;
        world.watch(2 * SECOND).await;
        let leader = world.leader().await;
        let has_loops = |world: &World| !world.cluster.member(leader).borrow().loops().is_empty();
        assert!(has_loops(&world));
        world.crash_actor(leader, "leadership");
        let broken = DiskBehavior { broken: Some(DiskOperation::Sync), ..DiskBehavior::default() };
        world.cluster.member(leader).borrow_mut().set_disk(broken);
        world.write(1).await;
        world.watch(3 * SECOND).await;
        assert!(!has_loops(&world));
        world.end().await;
    });
}

/// Found by seed 3: when a member became leader again, its control loops generated the same IDs as before.
#[test]
fn member_that_leads_again_generates_new_task_ids() {
    let mut faults = Vec::new();
    for (millis, to) in (5_000..40_000).step_by(4_000).zip([1, 2].into_iter().cycle()) {
        faults.push(at(millis).hands_over(Some(to)));
        faults.push(at(millis + 2_000).exits(3, 1));
    }
    let report = RunPlan { seed: 3, time: 45 * SECOND, faults, family: ClusterSetup::Loops }.hold();
    assert!(report.counts["fault: leadership handed over"] > 4);
}

#[test]
fn tasks_that_end_are_replaced_however_often_the_leader_changes() {
    let mut faults = Vec::new();
    for millis in (3_000..40_000).step_by(3_000) {
        faults.push(at(millis).exits(2, 1));
        faults.push(
            at(millis + 1_500).lasting(1_800).partition([millis % 3 + 1], CutDirection::Both),
        );
    }
    let report = RunPlan { seed: 3, time: 45 * SECOND, faults, family: ClusterSetup::Loops }.hold();
    assert!(report.counts["seen: replacement started"] > 0);
}

/// Only updates and jobs may take two minutes. The simulation does not count one of the members here.
#[test]
#[should_panic(expected = "removed: a machine does not know that it was removed")]
fn members_that_do_not_agree_within_a_minute_are_found() {
    simulate(async || {
        let mut world = World::led_with_loops(3, 62).await;
        let forgotten = world.followers().await[0];
        world.forget(forgotten);
        timeout(90 * SECOND, world.end()).await.ok();
    });
}
