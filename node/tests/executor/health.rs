//! Tests of health checks: when a task has started, and when it is stopped as unhealthy.

use std::{fs, os::unix::fs::MetadataExt, path::Path, pin::pin, rc::Rc};

use actors::agent::traits::{Controller, ExecutorError};
use node::shim::{Cgroup, Exit, ExitOutcome, ProcessSpec};
use protocol::wire;
use tokio::{select, time::timeout};

use super::{WAIT_TIMEOUT, World, container, end, eventually, exit, limits::groups, lives};

fn milliseconds(milliseconds: i32) -> prost_types::Duration {
    prost_types::Duration { seconds: 0, nanos: milliseconds * 1_000_000 }
}

/// A task with a frequent `CMD-SHELL` health check.
pub(crate) fn checked(world: &World, name: &str, script: &str, check: &str) -> wire::Task {
    let mut task = world.task(name, script);
    container(&mut task).healthcheck = Some(wire::HealthConfig {
        test: ["CMD-SHELL", check].map(str::to_owned).to_vec(),
        interval: Some(milliseconds(20)),
        retries: 2,
        ..Default::default()
    });
    task
}

fn unhealthy(check: &str) -> Result<(), ExecutorError> {
    Err(ExecutorError::Failed(format!("dockerexec: unhealthy container: {check}")))
}

#[tokio::test]
async fn task_has_started_when_healthy_despite_daemon_restarts() {
    let world = World::new();
    let (looked, good) = (world.file("looked"), world.file("good"));
    let check = format!("touch {}; test -e {}", looked.display(), good.display());
    let mut task = checked(&world, "a", "sleep 1000", &check);
    // Failed checks do not count during the whole test.
    let health = container(&mut task).healthcheck.as_mut().expect("it was set");
    health.start_period = Some(prost_types::Duration { seconds: 3600, nanos: 0 });
    health.start_interval = Some(milliseconds(20));
    let controller = world.resolve(&task).expect("it can run here");
    controller.prepare().await.expect("prepared");
    for daemon in ["first", "second"] {
        let controller = world.resolve(&task).expect("it can run here");
        let mut start = pin!(controller.start());
        select! {
            biased;
            outcome = &mut start => panic!("{outcome:?} with the {daemon} daemon"),
            () = eventually("it is looked at", || looked.exists()) => {}
        }
        fs::remove_file(&looked).expect("removed");
        world.restart();
    }
    let adopted = world.resolve(&task).expect("it can run here");
    fs::write(&good, "").expect("written");
    let started = timeout(WAIT_TIMEOUT, adopted.start()).await.expect("in time");
    assert_eq!(started, Err(ExecutorError::AlreadyStarted));
    assert!(lives(world.processes("a").1));
    adopted.remove().await.expect("removed");
}

#[tokio::test]
async fn task_that_never_becomes_healthy_is_stopped() {
    let world = World::new();
    for (name, check, failure) in
        [("fails", "false", "exit code 1"), ("hangs", "exec sleep 1000", "timed out")]
    {
        let mut task = checked(&world, name, "sleep 1000", check);
        if name == "hangs" {
            container(&mut task).healthcheck.as_mut().expect("it was set").timeout =
                Some(milliseconds(200));
        }
        let controller = world.resolve(&task).expect("it can run here");
        controller.prepare().await.expect("prepared");
        let started = timeout(WAIT_TIMEOUT, controller.start()).await.expect("in time");
        assert_eq!(started, unhealthy(failure), "{name}");
        let exit = world.directory(name).read::<Exit>().expect("readable").expect("it ended");
        assert_eq!(exit.outcome, Some(ExitOutcome::Unhealthy(143)), "it was asked to stop");
        assert_eq!(end(&controller).await, unhealthy(failure));
        assert!(!lives(world.processes(name).1));
    }
}

#[tokio::test]
async fn task_that_becomes_unhealthy_is_stopped() {
    let world = World::new();
    let bad = world.file("bad");
    let check = format!("test ! -e {}", bad.display());
    let task = world.start(&checked(&world, "a", "sleep 1000", &check)).await;
    fs::write(&bad, "").expect("written");
    assert_eq!(end(&task).await, unhealthy("exit code 1"));
    assert_eq!(task.container_status().expect("known").exit_code, 143);
}

#[tokio::test]
async fn output_of_a_failed_check_is_in_the_error() {
    let world = World::new();
    for (name, check, expected) in [
        ("both", "echo no; echo answer >&2; exit 7", "exit code 7: no answer"),
        ("hangs", "echo waiting; exec sleep 1000", "timed out: waiting"),
    ] {
        let mut task = checked(&world, name, "sleep 1000", check);
        if name == "hangs" {
            container(&mut task).healthcheck.as_mut().expect("it was set").timeout =
                Some(prost_types::Duration { seconds: 3, nanos: 0 });
        }
        let controller = world.resolve(&task).expect("it can run here");
        controller.prepare().await.expect("prepared");
        let started = timeout(WAIT_TIMEOUT, controller.start()).await.expect("in time");
        assert_eq!(started, unhealthy(expected));
    }
    let task = checked(&world, "noisy", "sleep 1000", "seq 100000; echo end; exit 1");
    let controller = world.resolve(&task).expect("it can run here");
    controller.prepare().await.expect("prepared");
    let started = timeout(WAIT_TIMEOUT, controller.start()).await.expect("in time");
    let Err(ExecutorError::Failed(error)) = started else { panic!("{started:?}") };
    assert!(error.ends_with("99999 100000 end") && error.len() < 600, "{error}");
}

#[tokio::test]
async fn task_that_exits_before_it_is_healthy_reports_its_exit_code() {
    let world = World::new();
    for (name, script, expected) in [("bad", "exit 3", exit(3)), ("good", "exit 0", Ok(()))] {
        let mut task = checked(&world, name, script, "true");
        let health = container(&mut task).healthcheck.as_mut().expect("it was set");
        health.interval = Some(prost_types::Duration { seconds: 3600, nanos: 0 });
        let controller = world.resolve(&task).expect("it can run here");
        controller.prepare().await.expect("prepared");
        let started = timeout(WAIT_TIMEOUT, controller.start()).await.expect("in time");
        assert_eq!(started, expected, "{name}");
        assert_eq!(end(&controller).await, expected, "{name}");
    }
}

/// Starts a healthy task that a single failed check would stop. Each check creates the file `looked`.
async fn fragile(world: &World) -> (Rc<dyn Controller>, i32) {
    let looked = format!("touch {}", world.file("looked").display());
    let mut task = checked(world, "a", "sleep 1000", &looked);
    container(&mut task).healthcheck.as_mut().expect("it was set").retries = 1;
    let controller = world.start(&task).await;
    (controller, world.processes("a").1)
}

/// Waits until a check could not be started.
async fn refused(world: &World, main: i32) {
    let is_logged = || world.directory("a").error_log().is_some_and(|text| text.contains("begin"));
    eventually("it is logged, or the task ended", || is_logged() || !lives(main)).await;
    assert!(lives(main), "the machine's trouble is not the task's");
}

/// Waits until another check has run.
async fn looked(world: &World, main: i32) {
    let looked = world.file("looked");
    fs::remove_file(&looked).ok();
    eventually("it is looked at", || looked.exists() || !lives(main)).await;
    assert!(lives(main), "it is healthy");
}

#[tokio::test]
async fn check_that_cannot_start_does_not_stop_the_task() {
    let world = World::new();
    let (task, main) = fragile(&world).await;
    let directory = world.directory("a");
    let instructions = directory.read::<ProcessSpec>().expect("readable").expect("prepared");
    let mut spoilt = instructions.clone();
    let nowhere = world.file("nowhere").display().to_string();
    spoilt.control_groups.push(Cgroup { directory: nowhere, settings: Vec::new() });
    directory.write(&spoilt).expect("written");
    refused(&world, main).await;
    directory.write(&instructions).expect("written");
    looked(&world, main).await;
    task.remove().await.expect("removed");
}

#[tokio::test]
async fn check_runs_if_the_claim_is_damaged() {
    let world = World::new();
    let (task, main) = fragile(&world).await;
    super::damage(&world, "shim");
    looked(&world, main).await;
    looked(&world, main).await;
    task.remove().await.expect("removed");
}

/// A control group for a shim, which is removed when this is dropped.
pub(crate) struct Narrow(Cgroup);

impl Narrow {
    /// Prevents a task's shim from starting processes. Requires the pids controller.
    pub(crate) fn around(world: &World, name: &str) -> Self {
        let of_task = groups(world, name).pop().expect("processes are counted");
        let directory = format!("{}-narrow", of_task.directory);
        let narrow = Self(Cgroup { directory, settings: Vec::new() });
        fs::create_dir(&narrow.0.directory).expect("made");
        narrow.set("pids.max", "1");
        narrow.set("cgroup.procs", &world.processes(name).0.to_string());
        narrow
    }

    pub(crate) fn widen(&self) {
        self.set("pids.max", "max");
    }

    fn set(&self, file: &str, value: &str) {
        fs::write(Path::new(&self.0.directory).join(file), value).expect("written");
    }
}

impl Drop for Narrow {
    fn drop(&mut self) {
        self.0.kill();
        self.0.remove().ok();
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn refused_fork_does_not_stop_the_task() {
    let world = World::new();
    let (task, main) = fragile(&world).await;
    let narrow = Narrow::around(&world, "a");
    refused(&world, main).await;
    narrow.widen();
    looked(&world, main).await;
    task.remove().await.expect("removed");
}

#[tokio::test]
async fn check_without_its_program_fails() {
    let world = World::new();
    let mut task = checked(&world, "a", "sleep 1000", "");
    let health = container(&mut task).healthcheck.as_mut().expect("it was set");
    health.test = ["CMD", "/nope"].map(str::to_owned).to_vec();
    let controller = world.resolve(&task).expect("it can run here");
    controller.prepare().await.expect("prepared");
    let started = timeout(WAIT_TIMEOUT, controller.start()).await.expect("in time");
    assert_eq!(started, unhealthy("exit code 127: exec: \"/nope\": No such file or directory"));
}

#[tokio::test]
async fn check_that_the_task_itself_prevents_fails() {
    let world = World::new();
    let folder = world.file("folder");
    fs::create_dir(&folder).expect("made");
    let mut task = checked(&world, "a", "sleep 1000", "true");
    container(&mut task).dir = folder.display().to_string();
    let task = world.start(&task).await;
    fs::remove_dir(&folder).expect("removed");
    let failure = format!("exit code 126: chdir: {folder:?}: No such file or directory");
    assert_eq!(end(&task).await, unhealthy(&failure), "its folder is gone");
}

/// The limit `nproc` counts all processes of a user. A second task of the same arbitrary user
/// exceeds the first task's limit, so the first task's health check can no longer run.
#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn check_over_the_process_limit_of_its_user_fails() {
    let world = World::new();
    let limit = wire::container_spec::Ulimit { name: "nproc".into(), soft: 4, hard: 4 };
    let mut task = checked(&world, "b", "sleep 1000", "true");
    container(&mut task).user = "4327".to_owned();
    container(&mut task).ulimits = vec![limit];
    let task = world.start(&task).await;

    let script = "for i in 1 2 3 4 5 6; do sleep 1000 & done; wait";
    let mut neighbour = world.task("c", script);
    container(&mut neighbour).user = "4327".to_owned();
    let neighbour = world.start(&neighbour).await;

    let ended = end(&task).await;
    let Err(ExecutorError::Failed(error)) = ended else { panic!("{ended:?}") };
    assert!(error.contains("unhealthy container: exit code"), "it has too many processes: {error}");
    neighbour.remove().await.expect("removed");
}

/// Without control groups, the shim recognises the processes of a health check by a variable in their environment.
#[tokio::test]
async fn processes_that_a_check_leaves_are_killed() {
    check_leaves_no_processes(Tracking::Environment).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn control_group_finds_processes_that_a_check_leaves_without_an_environment() {
    check_leaves_no_processes(Tracking::ControlGroup).await;
}

/// The only way in which the shim can find a process that has left the session of its check.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Tracking {
    Environment,
    ControlGroup,
}

/// How many processes each run of [`leaking_check`] leaves behind.
const LEAKED_PER_CHECK: usize = 3;

/// Returns a health check that leaves processes behind, and appends their IDs to `pid_file`.
fn leaking_check(pid_file: &Path, tracking: Tracking) -> String {
    let clear_env = match tracking {
        Tracking::Environment => "",
        Tracking::ControlGroup => "env -i",
    };

    // Three processes stay: a `sleep` in the session of the check (its ID is in `FILE.mine`), and a
    // shell in a new session with another `sleep` (`FILE.next`). `env -i` clears their environment,
    // so that only the control group reveals these two.
    format!(
        "sleep 1000 & echo $! > {0}.mine; {clear_env} setsid sh -c 'sleep 1000 & \
             echo $! $$ > {0}.next; wait' & while [ ! -s {0}.next ]; do sleep 0.01; done; \
             cat {0}.mine {0}.next >> {0}; rm {0}.next",
        pid_file.display()
    )
}

/// Makes a prepared task start without control groups.
fn remove_control_groups(world: &World, name: &str) {
    let directory = world.directory(name);
    let instructions = directory.read::<ProcessSpec>().expect("readable");
    let mut instructions = instructions.expect("prepared");
    instructions.control_groups.clear();
    directory.write(&instructions).expect("written");
}

fn read_pids(file: &Path) -> Vec<i32> {
    let text = fs::read_to_string(file).expect("readable");
    text.split_whitespace().map(|word| word.parse().expect("a number")).collect()
}

/// Checks that the processes which health checks leave are killed, while a detached process of the
/// task itself lives until the task is removed.
async fn check_leaves_no_processes(tracking: Tracking) {
    let world = World::new();
    let name = match tracking {
        Tracking::Environment => "alone",
        Tracking::ControlGroup => "grouped",
    };
    let own_file = world.file("own");
    let leaked_file = world.file("leaked");
    fs::write(&leaked_file, "").expect("written");

    let script = format!("setsid sleep 1000 & echo $! > {}; wait", own_file.display());
    let task = checked(&world, name, &script, &leaking_check(&leaked_file, tracking));
    let controller = world.resolve(&task).expect("it can run here");
    controller.prepare().await.expect("prepared");
    if tracking == Tracking::Environment {
        remove_control_groups(&world, name);
    }
    controller.start().await.expect("healthy");

    eventually("three checks end", || read_pids(&leaked_file).len() >= 3 * LEAKED_PER_CHECK).await;
    let leaked = read_pids(&leaked_file);
    eventually("what they left ends", || leaked.iter().all(|pid| !lives(*pid))).await;

    let own = read_pids(&own_file)[0];
    assert!(lives(own), "what the task started is its own");
    controller.remove().await.expect("removed");
    assert!(!lives(own));
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn check_runs_with_the_settings_of_the_task() {
    let world = World::new();
    let check = "test \"$A\" = b && test \"$PWD\" = /usr && test \"$(id -u)\" = 4321";
    let mut task = checked(&world, "a", "sleep 1000", check);
    let spec = container(&mut task);
    spec.env = vec!["A=b".to_owned()];
    spec.dir = "/usr".to_owned();
    spec.user = "4321".to_owned();
    let owner = || fs::metadata("/dev/null").expect("it exists").uid();
    let before = owner();
    let task = world.start(&task).await;
    assert_eq!(owner(), before, "only what is the task's own becomes the user's");
    task.remove().await.expect("removed");
}
