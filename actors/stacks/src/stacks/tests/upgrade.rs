//! Deployments while a manager runs the previous release.

use actors_state::store::testing::add_manager;

use super::{record_limit::Mounts, *};

fn rig_with_older_manager() -> StackRig {
    let mut rig = StackRig::new();
    rig.write(|tx, _| add_manager(tx, "old", "0.6.0"));
    rig
}

#[test]
fn deployment_of_a_project_is_refused() {
    let refusal = rig_with_older_manager().deploy_project(Mounts::None).unwrap_err().to_string();

    assert!(refusal.contains("manager old runs an older swarmd"), "{refusal}");
}

#[test]
fn rollback_of_a_project_is_refused() {
    let mut rig = StackRig::new();
    for mounts in [Mounts::LongPath, Mounts::None] {
        rig.deploy_project(mounts).unwrap();
        rig.settle();
    }
    rig.write(|tx, _| add_manager(tx, "old", "0.6.0"));

    let ticket = Some(rig.ticket());
    let request = RollbackStackRequest { name: STACK.into(), ticket, ..Default::default() };
    let refusal = Submission::rollback(&rig.view, request, admin(), NOW).err().unwrap().to_string();

    assert!(refusal.contains("manager old runs an older swarmd"), "{refusal}");
}

#[test]
fn project_is_planned_for_a_restart_but_not_stored() {
    let mut rig = rig_with_older_manager();
    let mut request = rig.request(CONTAINER);
    request.services[0].spec.as_mut().unwrap().edit_facts(|facts| facts.project = STACK.into());
    let prepared = prepared_as(&request, ProjectRecord::default());

    let submission = rig.plan_project(request, prepared, &admin()).unwrap();

    assert!(rig.write(|tx, _| submission.commit(tx)).is_err());
}

#[test]
fn plain_stack_is_deployed() {
    let mut rig = rig_with_older_manager();
    let request = rig.request(CONTAINER);

    rig.submit(request, &admin()).unwrap();
}

#[test]
fn rollout_that_has_begun_completes() {
    let mut rig = StackRig::new();
    rig.deploy_project(Mounts::None).unwrap();
    rig.write(|tx, _| add_manager(tx, "old", "0.6.0"));

    let revisions = rig.settle();

    assert_eq!(revisions[0].state(), protocol::swarm::stack_revision::State::Completed);
}
