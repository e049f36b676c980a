//! Advice and moves keep the members of a group on different nodes.

use tests::data::NODES;
use tokio::sync::mpsc;

use super::*;

/// Deploys members with a volume each. That of the first is [`VOLUME`]. Returns their nodes.
async fn deploy_members(world: &mut DataWorld, count: usize) -> Vec<String> {
    let volumes = &["v", "w", "x"][..count];
    let mut text = "volumes: {v: , w: , x: }\nservices:\n".to_owned();
    for volume in volumes {
        let keys = "x-swarm: {group: g, sticky: require}";
        text += &format!(" {volume}: {{image: member, volumes: ['{volume}:/data'], {keys}}}\n");
    }

    assert_eq!(world.apply(&text).await, Ok(()));
    settle(world).await;
    volumes.iter().map(|volume| world.hosts(&format!("a_{volume}.1"))).collect()
}

fn free_node(hosts: &[String]) -> &'static str {
    NODES.into_iter().find(|node| hosts.iter().all(|host| host != node)).expect("three workers")
}

/// Returns what the drain of its node says about each member.
fn drain_advice(world: &DataWorld) -> Vec<String> {
    let view = world.view();
    let running = view.tasks().filter(|task| task.is_running());
    running.filter_map(|task| volume_warnings::of_drain(&view, task)).collect()
}

#[test]
fn drain_advises_the_node_without_a_member() {
    with_world(1, async |world| {
        let hosts = deploy_members(world, 2).await;

        let advice = drain_advice(world);

        let target = format!("--to {}", free_node(&hosts));
        assert_eq!(advice.iter().filter(|text| text.contains(&target)).count(), 2, "{advice:?}");
    });
}

#[test]
fn drain_advises_no_move_if_every_node_has_a_member() {
    with_world(1, async |world| {
        deploy_members(world, 3).await;

        let advice = drain_advice(world);

        assert_eq!(advice.len(), 3);
        assert!(advice.iter().all(|text| !text.contains("volume move")), "{advice:?}");
    });
}

#[test]
fn move_without_a_target_prefers_a_busy_node_to_that_of_another_member() {
    with_world(1, async |world| {
        let hosts = deploy_members(world, 2).await;
        let free = free_node(&hosts);
        let deploy = format!("{{replicas: 3, placement: {{constraints: [node.id == {free}]}}}}");
        world.apply(&format!("services: {{web: {{image: web, deploy: {deploy}}}}}")).await.unwrap();
        settle(world).await;

        let (unread_progress, _) = mpsc::channel(1);
        volume_calls(world).move_volume(bind_to(""), unread_progress).await.unwrap();
        settle(world).await;

        assert_eq!(world.hosts("a_v.1"), free);
    });
}
