//! Commands whose steps do not fit in one record.

use super::*;

#[test]
fn project_that_outgrows_the_record_stops_in_parts() {
    let mut rig = CommandRig::new();
    let services = rig.outgrow_the_record();
    let request = CommandRequest { services, ..rig.request(stop(), &[]) };

    assert_eq!(rig.run_in_parts(request), 3);
    assert!(rig.view.services().all(|service| service.spec.is_stopped()));
}

#[test]
fn tasks_on_a_lost_node_do_not_hold_up_the_parts_of_a_stop() {
    let mut rig = CommandRig::new();
    let services = rig.outgrow_the_record();
    let ids = Vec::from_iter(rig.view.services().map(|service| service.id.clone()));
    for service_id in ids {
        let id = format!("of-{service_id}").into();
        let mut task = Task { id, service_id, node_id: "gone".into(), ..Default::default() };
        task.status.state = TaskState::RUNNING;
        rig.write(|tx| tx.create(task)).unwrap();
    }
    let request = CommandRequest { services, ..rig.request(stop(), &[]) };

    assert_eq!(rig.run_in_parts(request), 3);
}

#[test]
fn project_that_outgrows_the_record_goes_down_in_parts() {
    let mut rig = CommandRig::new();
    rig.outgrow_the_record();
    let verb = RemoveVerb { scope: Scope::WholeProject.into(), ..Default::default() };
    // With a timeout, each service is first stopped, and then removed.
    let manner = Some(StopManner { grace_seconds: Some(1), is_kill: false });
    let request = CommandRequest { manner, ..rig.request(Verb::Remove(verb), &[]) };

    assert_eq!(rig.run_in_parts(request), 5);
    assert_eq!(rig.view.services().count(), 0);
}

#[test]
fn deletion_of_volumes_is_never_done_in_parts() {
    let mut rig = CommandRig::new();
    rig.outgrow_the_record();
    let request = rig.down_with_volumes();

    let refusal = rig.plan(&request).err().unwrap().to_string();

    assert!(refusal.contains("first remove the services"), "{refusal}");
}

#[test]
fn restart_that_outgrows_the_record_is_refused() {
    let mut rig = CommandRig::new();
    let services = rig.outgrow_the_record();
    let request = CommandRequest { services, ..rig.request(restart(), &[]) };

    let Err(Error::FailedPrecondition(text)) = rig.plan(&request) else {
        panic!("the command must be refused")
    };

    assert!(text.contains("name fewer services"), "{text}");
}
