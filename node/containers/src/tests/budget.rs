//! What a container costs its engine. If a change needs another call, add it here and give the reason in the commit.

use super::*;

/// Takes a task through the steps of the agent, until it has run for some seconds.
async fn running(node: &DockerNode, id: &str) -> Rc<dyn Controller> {
    let controller = node.controller(&task(id));
    controller.pull().await.unwrap();
    controller.prepare().await.unwrap();
    controller.start().await.unwrap();

    timeout(Duration::from_secs(2), controller.wait()).await.expect_err("it runs on");
    controller
}

#[test]
fn further_replica_costs_five_calls() {
    run_node(async |node| {
        let _first = running(&node, "a").await;
        let earlier = node.fake.calls().len();

        let _second = running(&node, "b").await;

        let calls = node.fake.calls().split_off(earlier);
        let paths = Vec::from_iter(calls.iter().filter_map(|call| call.split('?').next()));
        let inspect = "GET /containers/id-of-web.1.b/json";
        let start = "POST /containers/id-of-web.1.b/start";
        assert_eq!(paths, ["POST /containers/create", inspect, start, inspect, inspect]);
    });
}
