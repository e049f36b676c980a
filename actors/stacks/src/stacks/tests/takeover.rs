//! `a_web` takes a route over from `b_web`, a service of another stack.

use std::sync::Arc;

use protocol::{
    objects::{Network, Service},
    swarm::{ProjectFacts, stack_revision::State},
};
use rollout::planner::Planner;

use super::*;
use crate::{
    control::{logic::service, validate::ValidService},
    stacks::logic::write::StackWrite,
};

const MOVING: &str = "host=shop.test,tls=off,target=80";
const STAYING: &str = "host=blog.test,tls=off,target=80";

/// Returns a rig in which `b_web` has both routes.
fn rig_with_holder(image: &str) -> StackRig {
    let mut spec = web_spec(image);
    spec.annotations = Some(wire::Annotations { name: "b_web".into(), ..Default::default() });
    spec.set_http(vec![MOVING.parse().unwrap(), STAYING.parse().unwrap()]);

    let ingress = Some(wire::NetworkSpec { ingress: true, ..Default::default() });
    let network = wire::Network { id: "ingress".into(), spec: ingress, ..Default::default() };

    let mut rig = StackRig::new();
    rig.write(|tx, _| tx.create(Network::from(network))).unwrap();
    let holder = ValidService::checked_before(spec);
    rig.write(|tx, _| service::create(tx, "holder".into(), &holder, NOW)).unwrap();
    rig
}

/// Returns a request for one replica with the route. The rig runs no task, so its rollout never succeeds by itself.
fn request_for_route(rig: &mut StackRig, takes_routes: bool) -> DeployStackRequest {
    let mut request = rig.request(CONTAINER);
    request.facts = Some(ProjectFacts { takes_routes, ..Default::default() });

    let spec = request.services[0].spec.as_mut().unwrap();
    spec.mode = Some(Mode::Replicated(wire::ReplicatedService { replicas: 1 }));
    spec.set_http(vec![MOVING.parse().unwrap()]);
    request
}

fn hosts_of(rig: &StackRig, service: &str) -> Vec<String> {
    let routes = &rig.view.service_named(service).unwrap().spec.http;
    routes.iter().map(|route| route.host.clone()).collect()
}

/// Makes the write that follows a successful rollout.
fn take_routes(rig: &mut StackRig, request: DeployStackRequest) {
    let write = StackWrite::TakeRoutes { planner: Planner::new(request.services).into() };
    rig.write(|tx, random| write.apply(tx, STACK, NOW, random)).unwrap();
}

#[test]
fn route_of_another_stack_is_refused_with_the_way_to_take_it() {
    let mut rig = rig_with_holder(CONTAINER);
    let request = request_for_route(&mut rig, false);

    let refusal = rig.submit(request, &admin()).unwrap_err().to_string();

    assert!(refusal.contains("b_web has") && refusal.contains("--take-routes"), "{refusal}");
}

#[test]
fn holder_keeps_the_route_while_the_taker_does_not_run() {
    let mut rig = rig_with_holder(CONTAINER);
    let request = request_for_route(&mut rig, true);

    rig.submit(request, &admin()).unwrap();
    let revisions = rig.settle();

    assert!(!revisions[0].is_written, "a client waits for the route");
    assert_eq!(hosts_of(&rig, "b_web"), ["shop.test", "blog.test"]);
    assert_eq!(hosts_of(&rig, "a_web"), [""; 0]);
}

#[test]
fn one_write_moves_only_that_route_and_replaces_no_task() {
    let mut rig = rig_with_holder(CONTAINER);
    let request = request_for_route(&mut rig, true);
    rig.submit(request.clone(), &admin()).unwrap();
    rig.settle();
    let task_specs =
        |rig: &StackRig| Vec::from_iter(rig.view.services().map(|one| one.spec.task.clone()));
    let before = task_specs(&rig);

    take_routes(&mut rig, request);

    assert_eq!(hosts_of(&rig, "b_web"), ["blog.test"]);
    assert_eq!(hosts_of(&rig, "a_web"), ["shop.test"]);
    assert_eq!(task_specs(&rig), before);
}

#[test]
fn deployer_cannot_take_the_route_of_a_service_of_admins() {
    let mut rig = rig_with_holder(HOST_PROCESS);
    let deployer = rig.add_deployer();
    let request = request_for_route(&mut rig, true);

    let refusal = rig.submit(request, &deployer).unwrap_err();

    assert!(matches!(refusal, Error::PermissionDenied(_)), "{refusal}");
}

#[test]
fn removed_deployer_takes_no_route() {
    let mut rig = rig_with_holder(CONTAINER);
    let deployer = rig.add_deployer();
    let request = request_for_route(&mut rig, true);
    rig.submit(request.clone(), &deployer).unwrap();
    rig.settle();
    rig.write(|tx, _| tx.remove(Kind::Resource, &DEPLOYER.into())).unwrap();

    take_routes(&mut rig, request);

    assert_eq!(rig.settle()[0].state(), State::Failed);
    assert_eq!(hosts_of(&rig, "b_web"), ["shop.test", "blog.test"]);
}

#[test]
fn taker_that_was_scaled_to_zero_takes_no_route() {
    let mut rig = rig_with_holder(CONTAINER);
    let request = request_for_route(&mut rig, true);
    rig.submit(request.clone(), &admin()).unwrap();
    rig.settle();

    let mut taker = Service::clone(rig.view.service_named("a_web").unwrap());
    Arc::make_mut(&mut taker.spec).mode = Some(Mode::Replicated(Default::default()));
    rig.write(|tx, _| tx.update(taker)).unwrap();
    take_routes(&mut rig, request);

    assert_eq!(rig.settle()[0].state(), State::Failed);
    assert_eq!(hosts_of(&rig, "b_web"), ["shop.test", "blog.test"]);
}

/// Returns the rollback of the stack to a revision.
fn rollback_to(rig: &mut StackRig, revision: u64) -> Submission {
    let ticket = Some(rig.ticket());
    let request =
        RollbackStackRequest { name: STACK.into(), ticket, revision, ..Default::default() };

    Submission::rollback(&rig.view, request, admin(), NOW).unwrap()
}

#[test]
fn rollback_leaves_out_a_route_that_another_stack_has_now_and_says_so() {
    let mut rig = rig_with_holder(CONTAINER);
    let request = request_for_route(&mut rig, true);
    rig.submit(request, &admin()).unwrap();
    rig.settle();
    rig.deploy("nginx:2", &admin()).unwrap();
    rig.settle();

    let rollback = rollback_to(&mut rig, 1);

    rig.check(&rollback).unwrap();
    let findings = rollback.outline().findings;
    let warnings = Vec::from_iter(findings.iter().filter(|finding| finding.is_warning()));
    assert_eq!(warnings.len(), 1, "{findings:?}");
    assert_eq!(
        warnings[0].message,
        "a_web: does not get the route shop.test back, because a service outside the project has it now"
    );
}

#[test]
fn rollback_of_a_taker_names_the_host_that_loses_its_route() {
    let mut rig = rig_with_holder(CONTAINER);
    rig.deploy("nginx:0", &admin()).unwrap();
    rig.settle();
    let request = request_for_route(&mut rig, true);
    rig.submit(request.clone(), &admin()).unwrap();
    rig.settle();
    take_routes(&mut rig, request);

    let findings = rollback_to(&mut rig, 1).outline().findings;

    assert!(findings.iter().any(|finding| finding.subject == "shop.test"), "{findings:?}");
}
