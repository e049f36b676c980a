//! Operations that are cancelled, daemons that are killed, and engines that restart.

use std::{
    future::{Future, pending, poll_fn},
    pin::pin,
    task::Poll,
};

use futures_util::future::join_all;
use tokio::task::JoinSet;

use super::*;

const NAME: &str = "web.1.t";

/// Runs an operation until it has been polled the given number of times. Returns whether it has ended.
async fn interrupted(operation: impl Future, polls: usize) -> bool {
    let mut operation = pin!(operation);
    let mut left = polls;
    let ended = poll_fn(|context| {
        if left == 0 {
            return Poll::Ready(false);
        }
        left -= 1;
        operation.as_mut().poll(context).map(|_| true)
    });
    ended.await
}

/// Runs a test with an interruption at every await of an operation. The test returns whether the
/// operation has ended before the interruption.
fn interrupt_everywhere(test: impl AsyncFn(DockerNode, usize) -> bool) {
    for polls in 1.. {
        let mut has_ended = false;
        run_node(async |node: DockerNode| has_ended = test(node, polls).await);
        if has_ended {
            assert!(polls > 2, "the operation was never interrupted");
            return;
        }
    }
}

#[test]
fn interrupted_preparation_can_be_repeated() {
    interrupt_everywhere(async |node: DockerNode, polls| {
        let controller = node.controller(&task("t"));
        let has_ended = interrupted(controller.prepare(), polls).await;
        let repeated = controller.prepare().await;
        assert!(matches!(repeated, Ok(()) | Err(ExecutorError::AlreadyPrepared)), "{repeated:?}");
        assert_eq!(controller.start().await, Ok(()));
        assert_eq!((node.fake.containers().len(), &*node.state(NAME)), (1, "running"));
        has_ended
    });
}

#[test]
fn interrupted_preparation_leaves_nothing_after_a_removal() {
    interrupt_everywhere(async |node: DockerNode, polls| {
        let controller = node.controller(&task("t"));
        let has_ended = interrupted(controller.prepare(), polls).await;
        assert_eq!(controller.remove().await, Ok(()));
        sleep(Duration::from_secs(60)).await;
        assert_eq!(node.fake.containers().len(), 0, "after {polls} polls");
        has_ended
    });
}

#[test]
fn container_does_not_run_after_an_interrupted_start_and_a_shutdown() {
    interrupt_everywhere(async |node: DockerNode, polls| {
        let controller = node.controller(&task("t"));
        assert_eq!(controller.prepare().await, Ok(()));
        let has_ended = interrupted(controller.start(), polls).await;
        assert_eq!(controller.shutdown().await, Ok(()));
        sleep(Duration::from_secs(60)).await;
        assert_ne!(node.state(NAME), "running", "after {polls} polls");
        has_ended
    });
}

#[test]
fn cancelled_start_that_the_engine_has_not_received_never_happens() {
    run_node(async |node: DockerNode| {
        let controller = node.controller(&task("t"));
        assert_eq!(controller.prepare().await, Ok(()));
        // A further look at the container is a single call.
        assert_eq!(controller.prepare().await, Err(ExecutorError::AlreadyPrepared));
        node.fake.delay("GET /containers/", Duration::from_secs(1));
        let mut calls = JoinSet::new();
        let mut call = || {
            let engine = node.executor.node.engine.clone();
            let never = |_| pending::<Result<(), Error>>();
            calls.spawn_local(async move { engine.call(HOUR, never).await });
        };
        // One more call can begin: the look. The last of these follows it, so the start must wait.
        (0..49).for_each(|_| call());
        sleep(Duration::from_millis(100)).await;
        let last = async {
            sleep(Duration::from_millis(100)).await;
            call();
        };
        let start = timeout(Duration::from_secs(5), controller.start());
        assert!(tokio::join!(start, last).0.is_err());
        assert_eq!(controller.shutdown().await, Ok(()));
        assert_eq!(node.count("POST /containers/id-of-web.1.t/start"), 0);
    });
}

#[test]
fn next_daemon_continues_where_the_last_one_was_killed() {
    interrupt_everywhere(async |mut node: DockerNode, polls| {
        let first = node.controller(&task("t"));
        let steps = async {
            first.prepare().await.ok();
            first.start().await.ok();
        };
        let has_ended = interrupted(steps, polls).await;
        drop(first);
        node.restart_daemon();
        let next = node.controller(&task("t"));
        // The agent repeats a step that may succeed later.
        while matches!(next.prepare().await, Err(ExecutorError::Temporary(_))) {
            sleep(RETRY_DELAY).await;
        }
        assert_eq!(next.start().await, Ok(()));
        assert_eq!((node.fake.containers().len(), &*node.state(NAME)), (1, "running"));
        assert_eq!(next.remove().await, Ok(()));
        assert_eq!(node.fake.containers().len(), 0);
        has_ended
    });
}

#[test]
fn container_that_the_engine_stopped_fails_when_the_engine_is_back() {
    run_node(async |node: DockerNode| {
        let controller = node.controller(&task("t"));
        assert_eq!(controller.prepare().await, Ok(()));
        assert_eq!(controller.start().await, Ok(()));
        let restart = async {
            sleep(Duration::from_secs(60)).await;
            node.fake.stop();
            node.fake.exit(NAME, 137);
            sleep(Duration::from_secs(600)).await;
            node.fake.restart();
        };
        let (result, ()) = tokio::join!(controller.wait(), restart);
        assert_eq!(result, Err(ExecutorError::Exit { code: 137, reason: None }));
    });
}

#[test]
fn running_container_survives_a_restart_of_the_engine() {
    run_node(async |node: DockerNode| {
        let controller = node.controller(&task("t"));
        assert_eq!(controller.prepare().await, Ok(()));
        node.fake.stop();
        let unreachable = controller.start().await.unwrap_err();
        assert!(matches!(&unreachable, ExecutorError::Temporary(_)), "{unreachable}");
        node.fake.restart();
        assert_eq!(controller.start().await, Ok(()));
        let restart = async {
            node.fake.stop();
            sleep(Duration::from_secs(600)).await;
            node.fake.restart();
            sleep(Duration::from_secs(600)).await;
            node.fake.exit(NAME, 0);
        };
        assert_eq!(tokio::join!(controller.wait(), restart).0, Ok(()));
    });
}

#[test]
fn shutdown_and_removal_wait_for_the_engine() {
    run_node(async |node: DockerNode| {
        let controller = node.controller(&task("t"));
        assert_eq!(controller.prepare().await, Ok(()));
        assert_eq!(controller.start().await, Ok(()));
        let restart = async || {
            node.fake.stop();
            sleep(Duration::from_secs(600)).await;
            node.fake.restart();
        };
        assert_eq!(tokio::join!(controller.shutdown(), restart()).0, Ok(()));
        assert_eq!(node.state(NAME), "exited");
        assert_eq!(tokio::join!(controller.remove(), restart()).0, Ok(()));
        assert_eq!(node.state(NAME), "");
    });
}

#[test]
fn next_daemon_waits_for_an_engine_that_starts_later() {
    run_node(async |mut node: DockerNode| {
        let controller = node.controller(&task("t"));
        assert_eq!(controller.prepare().await, Ok(()));
        assert_eq!(controller.start().await, Ok(()));
        node.fake.stop();
        node.restart_daemon();
        assert!(node.executor.retain(BTreeSet::new()).await.is_err());
        let controller = node.controller(&task("t"));
        let start = async {
            sleep(Duration::from_secs(600)).await;
            node.fake.restart();
        };
        assert_eq!(tokio::join!(controller.shutdown(), start).0, Ok(()));
        assert_eq!(node.state(NAME), "exited");
    });
}

#[test]
fn stuck_container_is_reported_although_its_engine_answers() {
    run_node(async |node: DockerNode| {
        let controller = node.controller(&task("t"));
        assert_eq!(controller.prepare().await, Ok(()));
        assert_eq!(controller.start().await, Ok(()));
        node.fake.delay("GET /containers/id-of-web.1.t/", 24 * HOUR);
        for operation in [controller.shutdown(), controller.remove()] {
            let result = timeout(HOUR, operation).await.expect("an error");
            assert!(matches!(result, Err(ExecutorError::Temporary(_))), "{result:?}");
        }
    });
}

#[test]
fn many_containers_stop_at_the_same_time() {
    run_node(async |node: DockerNode| {
        let controllers = (0..100).map(|id| node.controller(&task(&id.to_string())));
        let controllers: Vec<_> = controllers.collect();
        for controller in &controllers {
            assert_eq!(controller.prepare().await, Ok(()));
            assert_eq!(controller.start().await, Ok(()));
        }
        node.fake.delay("/stop", Duration::from_secs(10));
        let begun = Instant::now();
        let results = join_all(controllers.iter().map(|controller| controller.shutdown())).await;
        assert!(results.iter().all(Result::is_ok), "{results:?}");
        assert!(begun.elapsed() < Duration::from_secs(15), "{:?}", begun.elapsed());
    });
}

#[test]
fn node_keeps_the_labels_of_an_engine_that_does_not_answer() {
    run_node(async |node: DockerNode| {
        let described = node.executor.describe().await.unwrap();
        assert_eq!(described.hostname, "engine");
        node.fake.stop();
        let engine = node.executor.describe().await.unwrap().engine.unwrap();
        assert_eq!((engine.plugins.len(), &*engine.labels["zone"]), (0, "a"));
        assert!(engine.labels["swarm.engine"].starts_with("unreachable: "), "{engine:?}");
        node.fake.restart();
        assert_eq!(node.executor.describe().await, Ok(described));
    });
}

#[test]
fn busy_engine_is_described() {
    run_node(async |node: DockerNode| {
        let engine = &node.executor.node.engine;
        let calls = (0..1000).map(|_| engine.call(HOUR, |_| pending::<Result<(), Error>>()));
        tokio::select! {
            biased;
            _ = join_all(calls) => panic!("they never end"),
            described = node.executor.describe() => {
                assert_eq!(described.unwrap().hostname, "engine");
            }
        }
    });
}

#[test]
fn late_answer_of_a_slow_engine_describes_it() {
    run_node(async |node: DockerNode| {
        node.fake.delay("GET /info", Duration::from_secs(10));
        assert_eq!(node.executor.describe().await.unwrap().hostname, "");
        sleep(Duration::from_secs(20)).await;
        assert_eq!(node.executor.describe().await.unwrap().hostname, "engine");
    });
}

#[test]
fn image_that_is_pruned_after_its_pull_is_pulled_again() {
    run_node(async |node| {
        let controller = node.controller(&task("t"));
        controller.pull().await.unwrap();
        sleep(HOUR).await;
        node.fake.fail_next("/containers/create", 404, "No such image: redis");

        assert_eq!(controller.prepare().await, Ok(()));

        assert_eq!(node.count("POST /images/create"), 2);
    });
}
