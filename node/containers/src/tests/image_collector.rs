//! Tests of the loop that removes pulled images.

use serde_json::json;

use super::*;
use crate::images::pulled_images::keep_collecting;

/// Pulls the image `web:1`, which no task needs.
async fn pull_unused_image(node: &DockerNode) {
    // The disk of a missing folder counts as ample, however full that of this machine is.
    let root = node.config.record_folder.join("missing");
    node.fake.set_answer("GET /info", json!({ "DockerRootDir": root }));
    node.executor.describe().await.unwrap();

    let request = async {
        node.fake.add_image("web:1");
        Ok(())
    };
    let shared = &node.executor.node;
    shared.images.pulled.record_pull(&shared.engine, "web:1", request).await.unwrap();
}

/// Runs the collector for two minutes, then `meanwhile`, and then fails a pull for lack of space. Returns how many
/// images the collector has removed.
async fn removals_after(node: &DockerNode, meanwhile: impl FnOnce()) -> usize {
    let shared = &node.executor.node;
    let events = async {
        sleep(Duration::from_secs(120)).await;
        meanwhile();

        let error = ExecutorError::Temporary("no space left on device".into());
        shared.images.pulled.note_failed_pull(&error);
        sleep(Duration::from_secs(30)).await;
    };

    tokio::select! {
        biased;
        () = events => {}
        () = Box::pin(keep_collecting(shared.clone())) => {}
    }
    node.count("DELETE /images/")
}

#[test]
fn unused_image_is_removed_unless_the_node_keeps_images() {
    for (keeps_images, removals) in [(false, 1), (true, 0)] {
        run_node(async |mut node: DockerNode| {
            node.config.keeps_images = keeps_images;
            node.restart_daemon();
            pull_unused_image(&node).await;

            assert_eq!(removals_after(&node, || {}).await, removals);
        });
    }
}

#[test]
fn image_that_the_user_prunes_and_pulls_again_stays() {
    run_node(async |node: DockerNode| {
        pull_unused_image(&node).await;
        node.fake.remove_image("web:1");

        assert_eq!(removals_after(&node, || node.fake.add_image("web:1")).await, 0);
    });
}
