//! A stopped service runs nothing, and keeps its ended tasks.

use std::sync::Arc;

use protocol::{objects::Service, wire::ServiceSpec};
use tests::data::DataWorld;

use super::with_world;

async fn change_spec(world: &mut DataWorld, change: fn(&mut ServiceSpec)) {
    let mut service = Service::clone(world.view().service_named("a_web").expect("it is deployed"));
    change(Arc::make_mut(&mut service.spec));

    world.write(|tx| Ok(tx.update(service)?)).await.expect("a manager leads");
    world.watch(60).await;
}

fn running_tasks(world: &DataWorld) -> usize {
    world.view().tasks().filter(|task| task.is_running()).count()
}

#[test]
fn service_of_any_mode_stops_and_starts_although_it_never_restarts() {
    for keys in
        ["scale: 2", "deploy: {mode: global}", "x-swarm: {autoscale: {replicas: 2-4, cpu: 1}}"]
    {
        with_world(1, async |world| {
            world
                .apply(&format!("services: {{web: {{image: web, restart: 'no', {keys}}}}}"))
                .await
                .unwrap();
            world.watch(10).await;
            let before = running_tasks(world);
            let stored = world.view().tasks().count();
            assert!(before > 1, "{keys}");

            change_spec(world, ServiceSpec::stop).await;
            assert_eq!(running_tasks(world), 0, "{keys}");
            assert_eq!(world.view().tasks().count(), stored, "{keys}");

            change_spec(world, ServiceSpec::start).await;
            assert_eq!(running_tasks(world), before, "{keys}");
        });
    }
}
