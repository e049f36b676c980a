//! A deployment names what it undoes of a `service update`.

use protocol::finding::FindingCode;

use super::*;
use crate::control::{
    logic::service::{self, UpdateKind},
    validate::ValidService,
};

/// Returns a rig in which `a_web` was deployed, and then changed by hand.
fn changed_by_hand(change: impl FnOnce(&mut wire::ServiceSpec)) -> StackRig {
    let mut rig = StackRig::with_revision(CONTAINER);
    rig.settle();

    let stored = rig.view.service_named("a_web").unwrap().clone();
    let mut spec = wire::ServiceSpec::clone(&stored.spec);
    change(&mut spec);

    let valid = ValidService::checked_before(spec);
    let id = stored.id.as_str();
    rig.write(|tx, _| {
        service::update(tx, id, stored.meta.version, &valid, UpdateKind::Update, NOW)
    })
    .unwrap();
    rig
}

/// Returns the messages about undone changes in the plan of a request.
fn undone_by(rig: &mut StackRig, request: DeployStackRequest) -> Vec<String> {
    let StackRig { view, random } = rig;
    let submission = Submission::deployment(view, request, admin(), CLIENT, NOW, random).unwrap();

    let findings = submission.outline().findings.into_iter();
    let undone = findings.filter(|finding| finding.code == FindingCode::ChangeUndone.name());
    undone.map(|finding| finding.message).collect()
}

fn add_variable(spec: &mut wire::ServiceSpec) {
    spec.container_mut().unwrap().env.push("TOKEN=planted".into());
}

#[test]
fn route_and_variable_are_named_without_their_values() {
    let mut rig = changed_by_hand(|spec| {
        spec.set_http(vec!["host=shop.test,tls=off,target=80".parse().unwrap()]);
        add_variable(spec);
    });
    let request = rig.request(CONTAINER);

    let [message] = &undone_by(&mut rig, request)[..] else { panic!("one finding is expected") };

    assert!(message.ends_with("deployment: the route shop.test, the variable TOKEN"), "{message}");
}

#[test]
fn change_that_the_files_have_adopted_is_not_named() {
    let mut rig = changed_by_hand(add_variable);
    let mut request = rig.request("nginx:2");
    add_variable(request.services[0].spec.as_mut().unwrap());

    assert_eq!(undone_by(&mut rig, request), [""; 0]);
}

#[test]
fn restart_is_no_change_by_hand() {
    let mut rig = changed_by_hand(|spec| spec.task.as_mut().unwrap().force_update += 1);
    let request = rig.request("nginx:2");

    assert_eq!(undone_by(&mut rig, request), [""; 0]);
}

#[test]
fn change_is_still_named_after_a_deployment_that_has_left_its_service_alone() {
    let mut rig = changed_by_hand(add_variable);
    let mut partial = rig.request(CONTAINER);
    partial.services[0].spec.as_mut().unwrap().annotations.as_mut().unwrap().name = "a_job".into();
    rig.submit(partial, &admin()).unwrap();
    rig.settle();

    let request = rig.request(CONTAINER);

    assert_eq!(undone_by(&mut rig, request).len(), 1);
}
