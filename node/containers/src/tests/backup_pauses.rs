//! What happens to a task while a backup has frozen its container.

use super::{container::started, *};
use crate::pause::control_group::ControlGroup;

const NAME: &str = "web.1.t";

#[test]
fn stop_waits_for_the_end_of_a_pause() {
    run_node(async |node: DockerNode| {
        let controller = started(&node, &task("t")).await;
        let container_id = controller.container_status().unwrap().container_id;

        let folder = TempDir::new().unwrap();
        let groups = [ControlGroup::frozen_in(folder.path(), &container_id)];
        let pauses = &node.executor.node.pauses;
        pauses.begin(&groups).unwrap();

        let backup = async {
            sleep(Duration::from_secs(20)).await;
            assert_eq!(node.state(NAME), "running");
            pauses.end(&groups);
        };
        let (stopped, ()) = tokio::join!(controller.shutdown(), backup);

        assert_eq!(stopped, Ok(()));
        assert_eq!(node.state(NAME), "exited");
    });
}
