//! Tests of what tasks use of the machine: open files of the daemon, and disk space.

use actors::agent::traits::ExecutorError;
use nix::sys::signal::Signal;
use tokio::time::timeout;

use super::{WAIT_TIMEOUT, World, end, exit, health::checked, lives, send};

#[tokio::test]
async fn tasks_run_if_the_daemon_has_no_descriptors_left() {
    let world = World::new();
    let without = || world.restart_with(|config| config.daemon_open_files_max = 0);
    without();
    assert_eq!(end(&world.run("fails", "exit 3").await).await, exit(3));
    let healthy = world.start(&checked(&world, "healthy", "sleep 1000", "true")).await;
    drop(world.run("stopped", "sleep 1000").await);
    let killed = world.run("killed", "sleep 1000").await;
    without();
    let adopted = world.controller("stopped", "sleep 1000");
    assert_eq!(adopted.start().await, Err(ExecutorError::AlreadyStarted));
    let (shim, main) = world.processes("stopped");
    timeout(WAIT_TIMEOUT, adopted.shutdown()).await.expect("in time").expect("stopped");
    assert!(!lives(shim) && !lives(main));
    assert_eq!(end(&adopted).await, exit(143), "it was asked to stop");
    send(world.processes("killed").0, Signal::SIGKILL);
    let lost = end(&killed).await.expect_err("its exit code is unknown").to_string();
    assert!(lost.contains("was killed"), "{lost}");
    healthy.remove().await.expect("removed");
}

#[tokio::test]
async fn output_of_ended_tasks_is_bounded_for_each_service() {
    let world = World::new();
    world.restart_with(|config| config.ended_output_bytes_max = 5_000);
    let output = |name: &str| world.directory(name).output().exists();
    for (name, service) in [("a", "web"), ("x", "job"), ("b", "web"), ("c", "web")] {
        let mut task = world.task(name, "head -c 2000 /dev/zero | tr '\\0' x");
        task.service_id = service.to_owned();
        assert_eq!(end(&world.start(&task).await).await, Ok(()));
        assert!(output(name), "the output of the last task stays");
    }
    assert_eq!(["a", "b", "c", "x"].map(output), [false, true, true, true]);
    let mut adopted = world.task("a", "");
    adopted.service_id = "web".to_owned();
    let adopted = world.resolve(&adopted).expect("it can run here");
    assert_eq!(end(&adopted).await, Ok(()), "its records stay");
    assert!(adopted.log_loss().await.is_some(), "`logs` can say that its lines are gone");
}
