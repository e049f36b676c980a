//! Tests of reading the output of tasks.

use actors::agent::traits::LogOptions;
use futures_util::StreamExt;

use super::*;

/// Reads the log of a task to its end.
async fn read(controller: &Rc<dyn Controller>, options: LogOptions) -> Vec<String> {
    let lines = controller.logs(LogOptions { stdout: true, ..options });
    let texts = lines.map(|line| String::from_utf8(line.expect("readable").data.into()));
    let texts: Vec<_> = timeout(WAIT_TIMEOUT, texts.collect()).await.expect("it ends");
    texts.into_iter().map(|text| text.expect("text")).collect()
}

#[tokio::test]
async fn followed_log_has_all_lines_from_the_start_to_the_end() {
    let world = World::new();
    let script = "for i in 1 2 3; do echo $i; echo no >&2; sleep 0.2; done; printf end";
    let controller = world.controller("a", script);
    assert_eq!(read(&controller, LogOptions::default()).await, [""; 0], "it has not started");
    let run = async {
        controller.prepare().await.expect("prepared");
        controller.start().await.expect("started");
        end(&controller).await
    };
    let follow = LogOptions { follow: true, ..LogOptions::default() };
    let (lines, ended) = tokio::join!(read(&controller, follow), run);
    assert_eq!(ended, Ok(()));
    assert_eq!(lines, ["1\n", "2\n", "3\n", "end"]);
    // The next daemon still has the log of the ended task.
    world.restart();
    let controller = world.controller("a", script);
    let last = LogOptions { tail: Some(2), ..LogOptions::default() };
    assert_eq!(read(&controller, last).await, ["3\n", "end"]);
    controller.remove().await.expect("removed");
    assert_eq!(read(&controller, LogOptions::default()).await, [""; 0]);
}
