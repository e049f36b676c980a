//! The members of a group take turns.

use protocol::{
    facts::labels::GROUP_LABEL,
    swarm::{DependencyCondition, RolloutStep, StackService, rollout_options::Wait},
    wire::ServiceSpec,
};

use super::{depending_on_db, independent, planner, prune_nothing, running, spec};
use crate::{
    group::MemberState::{self, Settled, Unhealthy, Unready, Updating},
    planner::{Operation, Planner, Running},
};

fn members(image: &str) -> [ServiceSpec; 3] {
    ["0", "1", "2"].map(|name| {
        let mut member = spec(name, image);
        member.annotations.get_or_insert_default().labels.insert(GROUP_LABEL.into(), "g".into());
        member
    })
}

/// Returns the members that are written next, after the first `written` ones.
fn due(deployed: &Running, written: usize, states: [MemberState; 3]) -> Vec<usize> {
    let planner = planner(members("v2"));
    let mut steps = planner.steps(deployed, prune_nothing);
    for step in &mut steps[..written] {
        step.is_done = true;
    }

    let state_of = |step: &RolloutStep| states[planner.position(&step.name).unwrap()];
    let due = planner.due_in_turns(&steps, Wait::All, |_, _| false, state_of);
    due.into_iter().map(Operation::position).collect()
}

#[test]
fn members_are_created_together() {
    assert_eq!(due(&Running::new(), 0, [Unready; 3]), [0, 1, 2]);
}

#[test]
fn serving_members_are_updated_one_at_a_time() {
    let deployed = running(members("v1"));

    assert_eq!(due(&deployed, 0, [Settled; 3]), [0]);
    assert!(due(&deployed, 1, [Updating, Settled, Settled]).is_empty());
    assert!(due(&deployed, 1, [Unready, Settled, Settled]).is_empty());
    assert_eq!(due(&deployed, 1, [Settled; 3]), [1]);
}

#[test]
fn unready_members_go_first_and_together() {
    assert_eq!(due(&running(members("v1")), 0, [Settled, Unready, Unready]), [1, 2]);
}

#[test]
fn unhealthy_donor_is_not_replaced_while_another_member_starts() {
    let deployed = running(members("v1"));

    assert!(due(&deployed, 1, [Unready, Unhealthy, Settled]).is_empty());
    assert_eq!(due(&deployed, 0, [Unhealthy, Unready, Settled]), [1]);
}

#[test]
fn unhealthy_members_go_together_before_the_serving_ones() {
    assert_eq!(due(&running(members("v1")), 0, [Settled, Unhealthy, Unhealthy]), [1, 2]);
}

#[test]
fn unready_member_does_not_wait_for_a_service_that_waits_for_its_group() {
    let [first, second, _] = members("v2");
    let depends_on = [("0".to_owned(), DependencyCondition::Healthy.into())].into();
    let between = StackService { spec: Some(spec("db", "v2")), depends_on };
    let planner = Planner::new(vec![
        independent(first),
        between,
        depending_on_db(second, DependencyCondition::Healthy),
    ]);
    let steps = planner.steps(&running(members("v1").into_iter().take(2)), prune_nothing);

    let due = planner.due_in_turns(
        &steps,
        Wait::All,
        |_, _| false,
        |step| if step.name == "1" { Unready } else { Settled },
    );

    assert_eq!(due, [Operation::Apply(2)]);
}
