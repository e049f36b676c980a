//! A container starts where all its data is. `db` uses [`DATA`] on the node `a`, and other services want that volume too.

use std::sync::Arc;

use actors_placement::bindings::{
    Claim, VolumeHome, VolumeUser,
    admission::{self, FoundCopies},
    claim, copies,
    unfinished_restores::{describe_wait, volume_key},
};
use protocol::swarm::{
    CopyFault, CopyReport, ProjectData, Sticky, UnfinishedRestore, missing_paths::Nodes,
};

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

/// Returns a store with a run of `db`, whose volume the search has found on `a` and `b`. `change` completes `db`.
fn run_with_two_copies(change: impl FnOnce(&mut Service)) -> (Transaction, Arc<Service>) {
    let mut tx = cluster();
    let mut db = Service::clone(tx.service_named("db").unwrap());
    change(&mut db);
    tx.update(db).unwrap();
    let run = add_user(&mut tx, "run", &[DATA], &[], make_run_of_db);

    let found_node_ids = vec!["a".to_owned(), "b".to_owned()];
    tx.put_state(DATA, &VolumeRecord { found_node_ids, ..Default::default() }).unwrap();
    let next_index = tx.index() + 1;

    (Transaction::begin(&tx.seal(next_index, NOW).view), run)
}

#[test]
fn run_of_a_global_service_takes_any_of_its_copies_without_a_binding() {
    let (tx, run) = run_with_two_copies(make_global_in_project);

    let copies = ["a", "b"].map(|node| VolumeHome { volume: DATA.into(), node_id: node.into() });
    assert_eq!(claim_of_first_task(&tx, &run), Claim::RequireAny(copies.to_vec()));
    assert!(VolumeUser::named(&tx, "run").is_none());
}

#[test]
fn run_of_a_global_service_takes_the_copy_that_an_admin_has_chosen() {
    let (mut tx, run) = run_with_two_copies(make_global_in_project);
    bind(&mut tx, DATA, MAIN, "b");

    assert_eq!(claim_of_first_task(&tx, &run), requires_data_on("b"));
}

#[test]
fn run_of_a_replicated_service_waits_for_the_choice_of_a_copy() {
    let (tx, run) = run_with_two_copies(unchanged);

    assert!(matches!(claim_of_first_task(&tx, &run), Claim::Wait(_)));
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

fn found_on(volume: &str, nodes: &[&str]) -> FoundCopies {
    let ids = nodes.iter().map(|&node| node.to_owned()).collect();
    FoundCopies::from([(volume.to_owned(), Nodes { ids })])
}

#[test]
fn volume_that_no_task_has_used_is_refused_apart_from_a_folder() {
    let mut tx = cluster();
    let run = add_user(&mut tx, "run", &["old"], &["node.id==b"], |run| {
        make_run_of_db(run);
        mount_folder(run);
    });
    let check = |node| admission::check_with_copies(&tx, None, &run, &found_on("old", &[node]));

    assert!(check("a").unwrap_err().contains("`swarmctl volume move old --from a --to b`"));
    assert_eq!(check("b"), Ok(()));
}

#[test]
fn global_service_returns_to_the_copies_that_its_nodes_have() {
    let mut tx = cluster_bound_to("a");
    let agent = add_user(&mut tx, "agent", &[DATA], &[], make_global_in_project);

    let verdict = admission::check_with_copies(&tx, None, &agent, &found_on(DATA, &["a", "b"]));

    assert_eq!(verdict, Ok(()));
}

/// Returns the volumes whose absence on the node `b` keeps a task of a service from starting there.
fn volumes_needed_on_b(view: &View, service: &Service) -> Vec<String> {
    let task = Task {
        service_id: service.id.clone(),
        node_id: "b".into(),
        spec: service.spec.task.clone().unwrap().into(),
        ..Default::default()
    };

    let mut needed = Vec::new();
    for check in copies::checks(view, &task) {
        if check.expected.unwrap().fault_of(&CopyReport::default()) == CopyFault::Missing {
            needed.push(check.volume);
        }
    }
    needed
}

#[test]
fn global_task_creates_its_own_volumes_but_no_shared_or_external_one() {
    let mut tx = cluster_bound_to("a");
    let agent = add_user(&mut tx, "agent", &[DATA, "own", "kept"], &[], make_global_in_project);
    let data = ProjectData { external_volumes: vec!["kept".into()], ..Default::default() };
    tx.put_project_data("shop", Some(&data)).unwrap();

    assert_eq!(volumes_needed_on_b(&tx, &agent), [DATA, "kept"]);
}

#[test]
fn first_task_creates_no_external_volume() {
    let mut tx = cluster();
    let web = add_user(&mut tx, "web", &["own", "kept"], &[], |web| {
        Arc::make_mut(&mut web.spec).edit_facts(|facts| facts.project = "shop".into());
    });
    let data = ProjectData { external_volumes: vec!["kept".into()], ..Default::default() };
    tx.put_project_data("shop", Some(&data)).unwrap();

    assert_eq!(volumes_needed_on_b(&tx, &web), ["kept"]);
}

#[test]
fn global_task_waits_only_on_the_node_of_an_interrupted_restore() {
    let mut tx = cluster();
    update_db(&mut tx, |spec| spec.mode = Some(Mode::Global(Default::default())));
    let mark = UnfinishedRestore { archive_id: "archive".into() };
    tx.put_state(&volume_key(DATA, "a"), &mark).unwrap();

    assert!(describe_wait(&tx, &running_task(&tx, "a")).is_some());
    assert!(describe_wait(&tx, &running_task(&tx, "b")).is_none());
}
