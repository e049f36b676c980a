//! Which stops of members are out of turn.

use protocol::wire::{Task, TaskState, TaskStatus};

use super::{
    Member,
    MemberState::{self, Settled, Unhealthy, Unready},
    outages,
};

/// Returns the warning about a drain that stops some members, and leaves the others alone.
fn warning(stopped: &[(&str, MemberState)], others: &[(&str, MemberState)]) -> Option<String> {
    let mut members = Vec::new();
    for (listed, stops) in [(stopped, true), (others, false)] {
        for &(name, state) in listed {
            members.push(Member { name, state, stops, is_starting: false, is_held: false });
        }
    }

    outages([("etcd", members)]).first().map(|outage| outage.describe("drain"))
}

#[test]
fn group_survives_the_stop_of_one_member() {
    assert_eq!(warning(&[("a", Settled)], &[("b", Settled)]), None);
}

#[test]
fn stop_without_a_member_is_not_blamed_for_an_outage() {
    assert_eq!(warning(&[], &[("a", Unready), ("b", Unready)]), None);
}

#[test]
fn stop_of_two_members_is_named() {
    let expected = "group etcd may stop serving, because the drain stops a and b together";
    assert_eq!(warning(&[("b", Settled), ("a", Settled)], &[]).unwrap(), expected);
}

#[test]
fn stop_of_a_member_while_another_is_down_is_named() {
    let expected = "group etcd may stop serving, because the drain stops a while b is not ready";
    assert_eq!(warning(&[("a", Settled)], &[("b", Unready)]).unwrap(), expected);
}

#[test]
fn unhealthy_donor_waits_only_for_an_unready_member() {
    assert!(warning(&[("a", Unhealthy)], &[("b", Unready)]).is_some());
    assert_eq!(warning(&[("a", Unhealthy)], &[("b", Settled), ("c", Unhealthy)]), None);
}

#[test]
fn member_is_unready_as_soon_as_its_task_is_told_to_stop() {
    let status = TaskStatus { state: TaskState::Running.into(), ..Default::default() };
    let mut task = Task { status: Some(status), ..Default::default() };

    task.set_desired_state(TaskState::Running);
    assert_eq!(MemberState::of([&task], 1), Settled);

    task.set_desired_state(TaskState::Shutdown);
    assert_eq!(MemberState::of([&task], 1), Unready);
}

#[test]
fn member_awaits_the_ports_of_all_fellows_but_not_that_of_the_leader() {
    let fellows = [[2181, 2888, 3888].into(), [2181, 3888].into()];

    assert_eq!(super::awaited_ports(&fellows, &[].into()), [2181, 3888]);
}

#[test]
fn member_awaits_no_port_that_its_earlier_tasks_lacked() {
    let fellows = [[3306, 4567].into(), [3306, 4567].into()];

    assert_eq!(super::awaited_ports(&fellows, &[4567].into()), [4567]);
}

#[test]
fn member_awaits_no_port_while_no_fellow_listens() {
    assert!(super::awaited_ports(&[[].into()], &[2181].into()).is_empty());
}
