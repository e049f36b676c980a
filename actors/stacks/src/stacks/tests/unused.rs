//! Which secrets of a stack a client may remove.

use protocol::{
    objects::{Secret, Task},
    swarm::ProjectFacts,
};

use super::*;

const SECRET: &str = "a_page";

fn create_secret(rig: &mut StackRig) {
    let labels = [(NAMESPACE_LABEL.into(), STACK.into())].into();
    let annotations = Some(wire::Annotations { name: SECRET.into(), labels, ..Default::default() });
    let spec = Some(wire::SecretSpec { annotations, ..Default::default() });
    let secret = wire::Secret { id: SECRET.into(), spec, ..Default::default() };
    rig.write(|tx, _| tx.create(Secret::from(secret))).unwrap();
}

fn is_unused(rig: &StackRig) -> bool {
    read::unused(&rig.view, STACK).unwrap().secrets.contains_key(SECRET)
}

#[test]
fn new_secret_is_kept_until_a_later_deployment_is_stored() {
    let mut rig = StackRig::new();
    let earlier = rig.request(CONTAINER);
    create_secret(&mut rig);

    rig.submit(earlier, &admin()).unwrap();
    assert!(!is_unused(&rig));

    rig.deploy(CONTAINER, &admin()).unwrap();
    assert!(is_unused(&rig));
}

#[test]
fn secret_of_a_stopping_task_is_kept() {
    let mut rig = StackRig::new();
    create_secret(&mut rig);
    rig.deploy(CONTAINER, &admin()).unwrap();

    let mut spec = web_spec(CONTAINER);
    let reference = wire::SecretReference { secret_id: SECRET.into(), ..Default::default() };
    spec.container_mut().unwrap().secrets.push(reference);
    let mut task = wire::Task { id: "stopping".into(), spec: spec.task, ..Default::default() };
    task.set_desired_state(wire::TaskState::Shutdown);
    task.status.get_or_insert_default().set_state(wire::TaskState::Running);
    rig.write(|tx, _| tx.create(Task::from(task))).unwrap();

    assert!(!is_unused(&rig));
}

#[test]
fn leader_prunes_a_declared_secret_only_on_request() {
    for prunes_payloads in [false, true] {
        let mut rig = StackRig::new();
        create_secret(&mut rig);

        let facts = Some(ProjectFacts { prunes_payloads, ..Default::default() });
        let request = DeployStackRequest { facts, ..rig.request(CONTAINER) };
        rig.submit(request, &admin()).unwrap();
        rig.settle();

        assert_eq!(rig.view.secret(&SECRET.into()).is_none(), prunes_payloads);
    }
}
