//! Tests of resource limits. The tests that run as root need the controllers `memory`, `cpu` and
//! `pids`.

use std::{fs, path::Path};

use actors::agent::traits::{Executor, ExecutorError};
use node::shim::{Cgroup, ProcessSpec};
use protocol::wire::{self, container_spec::Ulimit};

use super::{World, container, end, eventually, exit, lives};

const MIB: i64 = 1 << 20;

/// Returns the node's description of its control groups.
async fn label(world: &World) -> String {
    let node = world.executor().describe().await.expect("described");
    node.engine.expect("it runs tasks").labels["swarm.cgroups"].clone()
}

fn limits(memory_bytes: i64, nano_cpus: i64) -> wire::ResourceRequirements {
    let limits = Some(wire::Resources { memory_bytes, nano_cpus, ..Default::default() });
    wire::ResourceRequirements { limits, ..Default::default() }
}

pub(crate) fn groups(world: &World, name: &str) -> Vec<Cgroup> {
    let instructions = world.directory(name).read::<ProcessSpec>().expect("readable");
    instructions.expect("prepared").control_groups
}

fn read(group: &Cgroup, file: &str) -> Option<String> {
    let text = fs::read_to_string(Path::new(&group.directory).join(file)).ok()?;
    Some(text.trim().to_owned())
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn available_control_groups_are_used() {
    let world = World::new();
    let label = label(&world).await;
    // The label `swarm.cgroups` begins with `none` on a node without control groups, and names
    // missing controllers after `without`.
    let missing = label.split_once(" without ").map_or("", |(_, missing)| missing);

    assert!(!label.starts_with("none"), "{label}");
    assert!(!missing.contains("memory"), "{label}");
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn task_is_in_a_group_with_its_limits_until_removal() {
    let world = World::new();
    let mut task = world.task("a", "sleep 1000 & wait");
    task.spec.as_mut().expect("a spec").resources = Some(limits(64 * MIB, 500_000_000));
    container(&mut task).pids_limit = 20;
    let controller = world.start(&task).await;

    let (_, main) = world.processes("a");
    let groups = groups(&world, "a");
    for group in &groups {
        let joined = read(group, "cgroup.procs").expect("it exists");
        assert!(joined.lines().any(|pid| pid == main.to_string()), "{group:?}: {joined}");
        for setting in group.settings.iter().filter(|setting| !setting.optional) {
            assert_eq!(read(group, &setting.file).as_deref(), Some(setting.value.as_str()));
        }
    }
    for controller in ["memory", "cpu", "pids"] {
        let has_limit = |group: &Cgroup| {
            group.settings.iter().any(|setting| setting.file.starts_with(controller))
        };
        assert!(groups.iter().any(has_limit), "{controller}");
    }

    controller.remove().await.expect("removed");
    for group in groups {
        assert!(!Path::new(&group.directory).exists(), "{group:?}");
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn a_task_that_uses_too_much_memory_is_killed() {
    let world = World::new();
    // `tail` keeps a line without an end in memory.
    let mut task = world.task("a", "exec tail /dev/zero");
    let resources = wire::ResourceRequirements { swap_bytes: Some(0), ..limits(16 * MIB, 0) };
    task.spec.as_mut().expect("a spec").resources = Some(resources);
    let controller = world.start(&task).await;
    let reason = Some("out of memory, killed at the memory limit".to_owned());
    assert_eq!(end(&controller).await, Err(ExecutorError::Exit { code: 137, reason }));
    let record = world.directory("a").read::<node::shim::Exit>().expect("readable");
    assert!(record.expect("it ended").out_of_memory);
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn task_with_a_killed_child_reports_its_own_exit_code() {
    let world = World::new();
    let mut task = world.task("a", "tail /dev/zero; exit 3");
    let resources = wire::ResourceRequirements { swap_bytes: Some(0), ..limits(16 * MIB, 0) };
    task.spec.as_mut().expect("a spec").resources = Some(resources);
    let controller = world.start(&task).await;
    assert_eq!(end(&controller).await, exit(3));
    let record = world.directory("a").read::<node::shim::Exit>().expect("readable");
    assert!(record.expect("it ended").out_of_memory);
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn processes_in_the_group_of_a_killed_shim_are_killed() {
    let world = World::new();
    let pids = world.file("pids");
    // Neither the session nor the environment identifies this child.
    let script = format!(
        "env -i setsid sh -c 'echo $$ > {0}.next; mv {0}.next {0}; exec sleep 1000' & wait",
        pids.display()
    );
    let task = world.run("a", &script).await;
    eventually("the child starts", || pids.exists()).await;
    let child: i32 = fs::read_to_string(&pids).expect("written").trim().parse().expect("a number");
    super::send(world.processes("a").0, nix::sys::signal::Signal::SIGKILL);
    task.remove().await.expect("removed");
    eventually("the child ends", || !lives(child)).await;
}

#[tokio::test]
async fn ulimits_reach_the_task() {
    let world = World::new();
    let seen = world.file("seen");
    let script = format!("(ulimit -Sn; ulimit -Hn; ulimit -c) > {}", seen.display());
    let mut task = world.task("a", &script);
    let limit = |name: &str, soft, hard| Ulimit { name: name.to_owned(), soft, hard };
    container(&mut task).ulimits = vec![limit("nofile", 40, 50), limit("core", 0, 0)];
    let controller = world.start(&task).await;
    assert_eq!(end(&controller).await, Ok(()));
    assert_eq!(fs::read_to_string(&seen).expect("written"), "40\n50\n0\n");
}

#[tokio::test]
async fn ulimit_too_low_for_the_program_is_named() {
    let world = World::new();
    let small = vec![String::new()];
    // Large enough to require additional memory from the system.
    let large: Vec<_> =
        (0..10).map(|number| format!("A{number}={}", "x".repeat(100_000))).collect();
    for (name, value, env) in [
        ("as", 1, &small),
        ("as", 1, &large),
        ("as", 100_000, &small),
        ("data", 1, &small),
        ("data", 1, &large),
        ("nofile", 0, &small),
        ("nofile", 3, &small),
    ] {
        let id = format!("{name}{value}-{}", env.len());
        let mut task = world.task(&id, "exit 0");
        container(&mut task).env = env.clone();
        let limit = Ulimit { name: name.to_owned(), soft: value, hard: value };
        container(&mut task).ulimits = vec![limit];
        let controller = world.resolve(&task).expect("it can run here");
        controller.prepare().await.expect("prepared");
        let mut outcome = controller.start().await;
        if outcome.is_ok() {
            outcome = end(&controller).await;
        }
        let error = outcome.expect_err("it cannot be loaded").to_string();
        assert!(error.contains(&format!("ulimit {name} {value} ")), "{id}: {error}");
    }
}
