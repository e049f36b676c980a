//! A deployment meets an unfinished command of its project.

use protocol::swarm::{
    CommandStage, CommandStep, ProjectCommand, ServiceStop,
    command_step::{Action, RemovedKind},
};

use super::{CONTAINER, HOST_PROCESS, STACK, StackRig, admin};
use crate::{control::Error, stacks::logic::commands::key};

/// Returns a rig in which `a_web` is deployed, and a command has yet to do something to it.
fn rig_with_command(image: &str, action: Action) -> StackRig {
    let mut rig = StackRig::with_revision(image);
    rig.settle();

    let step = CommandStep { name: "a_web".into(), action: Some(action), ..Default::default() };
    let command = ProjectCommand {
        project: STACK.into(),
        id: "c1".into(),
        stages: vec![CommandStage { steps: vec![step], ..Default::default() }],
        ..Default::default()
    };
    rig.write(|tx, _| tx.put_state(&key(STACK, "c1"), &command)).unwrap();
    rig
}

#[test]
fn deployment_cancels_an_unfinished_stop() {
    let mut rig = rig_with_command(CONTAINER, Action::Stop(ServiceStop::default()));

    rig.deploy(CONTAINER, &admin()).unwrap();

    let command: ProjectCommand = rig.view.state(&key(STACK, "c1")).unwrap();
    assert_eq!(command.steps().count(), 0);
}

#[test]
fn deployer_cannot_cancel_the_stop_of_a_service_of_admins() {
    let mut rig = rig_with_command(HOST_PROCESS, Action::Stop(ServiceStop::default()));
    let deployer = rig.add_deployer();

    assert!(matches!(rig.deploy(HOST_PROCESS, &deployer), Err(Error::PermissionDenied(_))));
}

#[test]
fn deployment_is_refused_during_a_removal() {
    let mut rig = rig_with_command(CONTAINER, Action::Remove(RemovedKind::Service.into()));

    assert!(matches!(rig.deploy(CONTAINER, &admin()), Err(Error::FailedPrecondition(_))));
}
