//! A container starts where all its data is. `db` uses [`DATA`] on the node `a`, and other services want that volume too.

use std::sync::Arc;

use actors_placement::bindings::{Claim, VolumeHome, admission, claim};
use protocol::swarm::Sticky;

use super::*;

/// Adds a service that requires its volumes, and has these constraints. `change` completes it.
fn add_user(
    tx: &mut Transaction,
    name: &str,
    volumes: &[&str],
    constraints: &[&str],
    change: impl FnOnce(&mut Service),
) -> Arc<Service> {
    add_service(tx, name, volumes);
    let mut service = Service::clone(tx.service_named(name).unwrap());

    let task = Arc::make_mut(&mut service.spec).task.as_mut().unwrap();
    let placement = task.placement.get_or_insert_default();
    placement.set_sticky(Sticky::Require);
    placement.constraints = constraints.iter().map(|&one| one.to_owned()).collect();
    change(&mut service);

    tx.update(service.clone()).unwrap();
    Arc::new(service)
}

fn unchanged(_: &mut Service) {}

fn mount_folder(service: &mut Service) {
    let folder = wire::Mount {
        r#type: mount::Type::Bind.into(),
        source: "/shop".into(),
        ..Default::default()
    };
    Arc::make_mut(&mut service.spec).container_mut().unwrap().mounts.push(folder);
}

fn make_run_of_db(service: &mut Service) {
    Arc::make_mut(&mut service.spec).mode = Some(Mode::ReplicatedJob(Default::default()));
    service.workload_mut().runs.get_or_insert_default().source_id = "db".into();
}

fn make_global_in_project(service: &mut Service) {
    let spec = Arc::make_mut(&mut service.spec);
    spec.mode = Some(Mode::Global(Default::default()));
    spec.edit_facts(|facts| facts.project = "shop".into());
}

fn claim_of_first_task(view: &View, service: &Service) -> Claim {
    let task = Task {
        service_id: service.id.clone(),
        slot: 1,
        spec: service.spec.task.clone().unwrap().into(),
        ..Default::default()
    };
    claim(view, &task)
}

fn requires_data_on(node: &str) -> Claim {
    Claim::Require(VolumeHome { volume: DATA.into(), node_id: node.into() })
}

#[test]
fn run_with_a_folder_on_another_node_is_refused_with_the_move() {
    let mut tx = cluster_bound_to("a");
    let run = add_user(&mut tx, "run", &[DATA], &["node.id==b"], |run| {
        make_run_of_db(run);
        mount_folder(run);
    });

    let refusal = admission::check(&tx, None, &run).unwrap_err();

    assert!(refusal.contains("/shop is on b"), "{refusal}");
    assert!(refusal.contains("`swarmctl volume move data --from a --to b`"), "{refusal}");
}

#[test]
fn constraints_give_no_separate_data_to_a_service_that_requires_its_data() {
    let mut tx = cluster_bound_to("a");
    let web = add_user(&mut tx, "web", &[DATA], &["node.id==b"], unchanged);

    assert_eq!(claim_of_first_task(&tx, &web), requires_data_on("a"));
    assert!(admission::check(&tx, None, &web).unwrap_err().contains("where db uses it"));
}

#[test]
fn service_keeps_the_separate_data_that_it_has() {
    let mut tx = cluster_bound_to("a");
    let web = add_user(&mut tx, "web", &[DATA], &["node.id==b"], unchanged);
    bind(&mut tx, DATA, "web.1", "b");

    assert_eq!(claim_of_first_task(&tx, &web), requires_data_on("b"));
    assert_eq!(admission::check(&tx, None, &web), Ok(()));
}

#[test]
fn run_gets_the_copy_of_its_service_and_not_the_main_one() {
    let mut tx = cluster_bound_to("a");
    bind(&mut tx, DATA, "db.1", "b");
    let run = add_user(&mut tx, "run", &[DATA], &[], make_run_of_db);

    assert_eq!(claim_of_first_task(&tx, &run), requires_data_on("b"));
}

#[test]
fn volumes_on_two_nodes_are_refused_unless_they_are_deployed_already() {
    let mut tx = cluster_bound_to("a");
    bind(&mut tx, "log", MAIN, "b");
    let web = add_user(&mut tx, "web", &[DATA, "log"], &[], unchanged);

    let refusal = admission::check(&tx, None, &web).unwrap_err();

    assert!(refusal.contains("`swarmctl volume move log --from b --to a`"), "{refusal}");
    assert_eq!(admission::check(&tx, Some(&*web), &web), Ok(()));
}

#[test]
fn volume_on_a_node_that_is_down_is_left_to_the_remedies_of_the_waiting_task() {
    let mut tx = cluster_bound_to("down");
    let web = add_user(&mut tx, "web", &[DATA], &["node.id==b"], mount_folder);

    assert_eq!(admission::check(&tx, None, &web), Ok(()));
}

#[test]
fn services_that_share_a_new_volume_need_a_common_node() {
    let mut tx = cluster();
    add_user(&mut tx, "writer", &["log"], &["node.id==a"], unchanged);
    let reader = add_user(&mut tx, "reader", &["log"], &["node.id==b"], unchanged);

    assert!(admission::check(&tx, None, &reader).unwrap_err().contains("shared with writer"));
}

#[test]
fn global_service_may_share_a_volume_only_on_the_node_with_its_data() {
    let mut tx = cluster_bound_to("a");
    let everywhere = add_user(&mut tx, "everywhere", &[DATA], &[], make_global_in_project);
    let beside = add_user(&mut tx, "beside", &[DATA], &["node.id==a"], make_global_in_project);

    assert!(admission::check(&tx, None, &everywhere).unwrap_err().contains("constrain it to a"));
    assert_eq!(admission::check(&tx, None, &beside), Ok(()));
}

#[test]
fn global_service_has_a_volume_of_its_own_on_each_node() {
    let mut tx = cluster_bound_to("a");
    let agent = add_user(&mut tx, "agent", &["state"], &[], make_global_in_project);

    assert_eq!(admission::check(&tx, None, &agent), Ok(()));
}
