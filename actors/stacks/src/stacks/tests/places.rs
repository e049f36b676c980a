//! Only the leader's plan decides on the record of a project, and on the facts of its pins and mounts.

use actors_state::store;
use protocol::swarm::{MountPlace, PreparationRefusal, RevisionKind, ServicePlaces};

use super::*;

fn with_home(node_id: &str) -> ProjectRecord {
    ProjectRecord { homes: [("a_web".into(), node_id.into())].into(), ..Default::default() }
}

fn pinned_request(rig: &mut StackRig, node_id: &str) -> DeployStackRequest {
    let mut request = rig.request(CONTAINER);
    request.services[0].spec.as_mut().unwrap().add_pin(node_id);
    request
}

#[test]
fn specs_that_were_finished_for_another_node_are_refused() {
    let mut rig = StackRig::new();
    let prepared = prepared_as(&pinned_request(&mut rig, "n2"), with_home("n2"));
    let request = pinned_request(&mut rig, "n1");

    let refusal = rig.submit_project(request, prepared, &admin()).unwrap_err().to_string();

    assert!(refusal.ends_with("try again"), "{refusal}");
}

#[test]
fn refusal_of_the_second_plan_keeps_its_reason() {
    let mut rig = StackRig::new();
    let request = pinned_request(&mut rig, "n1");
    let mut prepared = PreparedDeployment::default();
    let reason = "its node was removed".to_owned();
    prepared.preparation.refusal = Some(PreparationRefusal { service: "a_web".into(), reason });

    let refusal = rig.submit_project(request, prepared, &admin()).unwrap_err().to_string();

    assert!(refusal.ends_with("a_web: its node was removed"), "{refusal}");
}

#[test]
fn facts_of_a_client_give_way_to_those_of_the_plan() {
    let mut rig = StackRig::new();
    let mut request = pinned_request(&mut rig, "n1");
    let prepared = prepared_as(&request, with_home("n1"));
    let claimed = ServicePlaces { pinned_node_id: "n2".into(), ..Default::default() };
    request.services[0].spec.as_mut().unwrap().set_places(claimed);

    rig.submit_project(request, prepared, &admin()).unwrap();

    let stack: Stack = rig.view.state(STACK).unwrap();
    let stored = content::load(&rig.view, STACK, &stack.revisions[0]).unwrap();
    assert_eq!(stored.services[0].spec.as_ref().unwrap().places().unwrap().pinned_node_id, "n1");
    assert_eq!(rig.view.project(STACK).unwrap().homes["a_web"], "n1");
}

#[test]
fn run_records_its_new_places_and_deploys_nothing() {
    let mut rig = StackRig::new();
    let mut request = pinned_request(&mut rig, "n1");
    request.keys_of_run = vec!["./data".into()];
    let mut planned = with_home("n1");
    for key in ["./data", "./of-a-flag"] {
        planned.places.insert(key.into(), MountPlace { id: key.into(), ..Default::default() });
    }
    let prepared = prepared_as(&request, planned);

    rig.submit_project(request, prepared, &admin()).unwrap();

    let record = rig.view.project(STACK).unwrap();
    assert_eq!(Vec::from_iter(record.places.keys()), ["./data"]);
    assert!(record.homes.is_empty());
    assert!(rig.view.state::<Stack>(STACK).is_none());
}

#[test]
fn move_between_plan_and_commit_is_not_undone() {
    let mut rig = StackRig::new();
    let request = pinned_request(&mut rig, "n1");
    let prepared = prepared_as(&request, with_home("n1"));
    let submission = rig.plan_project(request, prepared, &admin()).unwrap();
    rig.write(|tx, _| tx.put_project(STACK, &with_home("n2"))).unwrap();

    let outcome = rig.write(|tx, _| submission.commit(tx));

    assert_eq!(outcome, Err(Error::Store(store::Error::OutOfSequence)));
    assert_eq!(rig.view.project(STACK).unwrap().homes["a_web"], "n2");
}

#[test]
fn later_of_two_simultaneous_deployments_succeeds_when_it_is_submitted_again() {
    let mut rig = StackRig::new();
    let earlier = pinned_request(&mut rig, "n1");
    let later = pinned_request(&mut rig, "n1");
    let plan_of = |request: &DeployStackRequest| prepared_as(request, with_home("n1"));

    let submission = rig.plan_project(later.clone(), plan_of(&later), &admin()).unwrap();
    rig.submit_project(earlier.clone(), plan_of(&earlier), &admin()).unwrap();
    let outcome = rig.write(|tx, _| submission.commit(tx));
    assert_eq!(outcome, Err(Error::Store(store::Error::OutOfSequence)));

    rig.submit_project(later.clone(), plan_of(&later), &admin()).unwrap();

    let stack: Stack = rig.view.state(STACK).unwrap();
    assert_eq!(stack.ticket, later.ticket);
}

#[test]
fn repetition_after_a_lost_answer_succeeds_whatever_the_plan_says_by_then() {
    let mut rig = StackRig::new();
    let request = pinned_request(&mut rig, "n1");
    rig.submit_project(request.clone(), prepared_as(&request, with_home("n1")), &admin()).unwrap();

    rig.submit_project(request, PreparedDeployment::default(), &admin()).unwrap();

    assert_eq!(rig.view.project(STACK).unwrap().homes["a_web"], "n1");
}

#[test]
fn rerun_stores_places_that_have_changed_alone() {
    let mut rig = StackRig::new();
    let request = pinned_request(&mut rig, "n1");
    rig.submit_project(request.clone(), prepared_as(&request, with_home("n1")), &admin()).unwrap();

    // The files now have the constraint that was the generated pin.
    let mut request = pinned_request(&mut rig, "n1");
    request.services[0].spec.as_mut().unwrap().set_places(ServicePlaces::default());
    rig.submit_project(request.clone(), prepared_as(&request, with_home("n1")), &admin()).unwrap();

    let stack: Stack = rig.view.state(STACK).unwrap();
    let stored = content::load(&rig.view, STACK, &stack.revisions[0]).unwrap();
    assert_eq!(stack.revisions[0].kind(), RevisionKind::Rerun);
    assert_eq!(stored.services[0].spec.as_ref().unwrap().pinned_node(), None);
}

#[test]
fn stored_request_succeeds_although_a_new_plan_refuses_it() {
    let mut rig = StackRig::new();
    let mut request = pinned_request(&mut rig, "n1");
    rig.submit_project(request.clone(), prepared_as(&request, with_home("n1")), &admin()).unwrap();
    let before = rig.view.state::<Stack>(STACK);

    // No plan accepts a service without a spec.
    request.services.push(StackService::default());
    rig.submit_project(request, PreparedDeployment::default(), &admin()).unwrap();

    assert_eq!(rig.view.state::<Stack>(STACK), before);
}

#[test]
fn repetition_stores_nothing_if_the_stack_is_removed_before_its_commit() {
    let mut rig = StackRig::new();
    let request = pinned_request(&mut rig, "n1");
    rig.submit_project(request.clone(), prepared_as(&request, with_home("n1")), &admin()).unwrap();
    let repetition = rig.plan_project(request, PreparedDeployment::default(), &admin()).unwrap();
    rig.write(|tx, _| tx.remove_state::<Stack>(STACK).map_err(Error::Store)).unwrap();

    rig.write(|tx, _| repetition.commit(tx)).unwrap();

    assert_eq!(rig.view.state::<Stack>(STACK), None);
}
