//! The transaction that removes `a_old` and completes the spec of its successor `a_web`.

use protocol::swarm::{RolloutStep, rollout_step::Action, stack_revision::State};
use rollout::planner::{Operation, Planner};

use super::*;
use crate::{
    control::{logic::service, validate::ValidService},
    stacks::logic::write::StackWrite,
};

/// Returns a rig after a handover in which the successor was to get `complete_spec`.
fn after_handover(complete_spec: wire::ServiceSpec) -> StackRig {
    let mut rig = StackRig::with_revision(CONTAINER);
    rig.settle();

    let mut old = web_spec(CONTAINER);
    old.annotations.as_mut().unwrap().name = "a_old".into();
    let old = ValidService::checked_before(old);
    rig.write(|tx, _| service::create(tx, "old".into(), &old, NOW)).unwrap();

    let mut stack = rig.view.state::<Stack>(STACK).unwrap();
    stack.steps.push(RolloutStep {
        name: "a_old".into(),
        service_id: "old".into(),
        action: Action::Remove.into(),
        successor: "a_web".into(),
        ..Default::default()
    });
    rig.write(|tx, _| tx.put_state(STACK, &stack)).unwrap();

    let planner =
        Planner::new(vec![StackService { spec: Some(complete_spec), ..Default::default() }]);
    let write = StackWrite::Advance { planner: planner.into(), due: vec![Operation::Apply(1)] };
    rig.write(|tx, random| write.apply(tx, STACK, NOW, random)).unwrap();
    rig
}

#[test]
fn old_service_stays_if_the_spec_of_its_successor_is_refused() {
    let mut spec = web_spec(CONTAINER);
    let missing = wire::SecretReference { secret_id: "gone".into(), ..Default::default() };
    spec.container_mut().unwrap().secrets.push(missing);

    let mut rig = after_handover(spec);

    assert_eq!(rig.settle()[0].state(), State::Failed);
    assert!(rig.view.service_named("a_old").is_some());
}

#[test]
fn incomplete_spec_is_no_target_of_a_rollback() {
    let rig = after_handover(web_spec("complete"));

    let successor = rig.view.service_named("a_web").unwrap();
    assert_eq!(successor.spec.container().unwrap().image, "complete");
    assert!(successor.previous_spec.is_none());
    assert!(rig.view.service_named("a_old").is_none());
}
