//! After the migration, the generated labels are only output (FACTS-3).

use std::sync::Arc;

use protocol::{
    objects::{Service, Task},
    wire::{Annotations, ServiceSpec},
};
use tests::{data::DataWorld, run::simulate};

/// A project with a group of two members, a service that waits for one of them, and a volume.
const PROJECT: &str = "
volumes: {rows: }
services:
  east: {image: db, x-swarm: {group: db}, deploy: {labels: {swarm.stack.compose: 'true'}}}
  west: {image: db, x-swarm: {group: db}, deploy: {labels: {swarm.stack.compose: 'true'}}}
  app:
    image: app
    volumes: ['rows:/rows']
    deploy: {labels: {swarm.stack.compose: 'true', swarm.stack.needs-healthy: a_east}}
";

#[derive(Clone, Copy, PartialEq)]
enum Labels {
    Kept,
    Erased,
}

fn erase_labels(annotations: &mut Annotations) {
    annotations.labels.retain(|key, _| !key.starts_with("swarm.stack."));
}

/// Changes the spec of each service in place, which no call of a user can do.
async fn edit_specs(world: &DataWorld, edit: impl Fn(&mut ServiceSpec) + Send + 'static) {
    let written = world.write(move |tx| {
        for mut service in Vec::from_iter(tx.services().map(|service| Service::clone(service))) {
            edit(Arc::make_mut(&mut service.spec));
            tx.update(service)?;
        }
        Ok(())
    });
    written.await.expect("a manager leads");
}

/// Writes all services and tasks. It does so also to keep their labels, so that both runs have the same log indexes.
async fn rewrite(world: &DataWorld, labels: Labels) {
    edit_specs(world, move |spec| {
        if labels == Labels::Erased {
            erase_labels(spec.annotations.get_or_insert_default());
        }
    })
    .await;

    let written = world.write(move |tx| {
        for mut task in Vec::from_iter(tx.tasks().map(|task| Task::clone(task))) {
            if labels == Labels::Erased {
                erase_labels(Arc::make_mut(&mut task.service_annotations));
            }
            tx.update(task)?;
        }
        Ok(())
    });
    written.await.expect("a manager leads");
}

/// Describes what has been decided for each task.
fn decisions(world: &DataWorld) -> Vec<String> {
    let describe = |task: &Arc<Task>| {
        format!(
            "{} on {}: {:?}, desired {:?}, {} restarts",
            task.service_annotations.name,
            task.node_id.as_str(),
            task.status.state,
            task.desired_state,
            task.restart_count()
        )
    };

    let mut lines = Vec::from_iter(world.view().tasks().map(describe));
    lines.sort();
    lines
}

/// Migrates the project, and returns the decisions after a crash of all containers, and after the loss of a node.
async fn decisions_with(labels: Labels) -> [Vec<String>; 2] {
    let mut world = DataWorld::new(1).await;
    world.apply(PROJECT).await.expect("a manager leads");
    world.watch(10).await;

    // The services are now as release 0.6 has stored them.
    edit_specs(&world, ServiceSpec::forget_facts).await;
    world.watch(2).await;
    assert!(world.view().services().all(|service| service.spec.compose.is_some()));

    rewrite(&world, labels).await;
    world.watch(2).await;

    for node in tests::data::NODES {
        world.crash_tasks(node);
    }
    world.watch(20).await;
    let after_crashes = decisions(&world);

    let host = world.hosts("a_west.1");
    world.kill(&host);
    world.watch(60).await;
    [after_crashes, decisions(&world)]
}

#[test]
fn deleting_the_generated_labels_changes_no_decision() {
    let [kept, erased] = [Labels::Kept, Labels::Erased]
        .map(|labels| simulate(async || decisions_with(labels).await));

    // Only the containers of a project restart in place.
    assert!(kept[0].iter().any(|task| task.ends_with(" 1 restarts")), "{kept:?}");
    assert_eq!(erased, kept);
}
