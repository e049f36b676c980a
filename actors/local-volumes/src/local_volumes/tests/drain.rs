//! What the plan for a drain of the node `a` says about the data of the service `db`.

use protocol::swarm::{PlanDrainRequest, PlanDrainResponse, drained_task::Action};

use super::*;
use crate::control::logic::plan::drain;

fn plan(tx: Transaction) -> PlanDrainResponse {
    let request = PlanDrainRequest { node_id: "a".into(), immediate: false };
    drain::answer(&tx.seal(1, NOW).view, &request, NOW).unwrap()
}

/// Returns a cluster in which `db` runs on `a`, with a bind mount and a constraint.
fn with_bind_mount(source: &str, constraint: &str) -> Transaction {
    let mut tx = cluster();
    update_db(&mut tx, |spec| {
        let mount = &mut spec.container_mut().unwrap().mounts[0];
        mount.set_type(mount::Type::Bind);
        mount.source = source.into();

        let placement = spec.task.as_mut().unwrap().placement.get_or_insert_default();
        placement.constraints.push(constraint.into());
    });

    tx.create(running_task(&tx, "a")).unwrap();
    tx
}

#[test]
fn service_that_bind_mounts_hold_is_named_and_stops() {
    let plan = plan(with_bind_mount("/srv/db", "node.id==a"));

    assert!(plan.warnings[0].starts_with("db cannot start elsewhere"), "{plan:?}");
    assert_eq!(plan.tasks[0].action(), Action::Stop);
}

#[test]
fn service_that_can_leave_is_warned_of_its_files() {
    let plan = plan(with_bind_mount("/srv/db", "node.id!=down"));

    assert!(plan.warnings[0].contains("(/srv/db), whose files stay on a"), "{plan:?}");
}

#[test]
fn socket_is_no_data() {
    assert!(plan(with_bind_mount("/run/db.sock", "node.id!=down")).warnings.is_empty());
}

#[test]
fn bound_service_without_a_task_is_named() {
    let plan = plan(cluster_bound_to("a"));

    assert!(plan.warnings[0].contains("because volume data is on a"), "{plan:?}");
}
