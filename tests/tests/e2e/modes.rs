//! Global services and jobs, while nodes join, change and are killed.

use serde_json::Value;

use crate::{
    daemon::{Daemon, Place, eventually, processes_with},
    fleet::{self, attentive, await_nodes, cut_power, processes_on},
    swarm::Swarm,
};

/// Waits until each node runs this number of processes.
#[track_caller]
fn await_counts<const N: usize>(argument: u32, nodes: [&Daemon; N], expected: [usize; N]) {
    eventually(&format!("{expected:?} processes"), || {
        let counts = nodes.map(|node| processes_on(node, argument).len());
        if counts == expected { Ok(()) } else { Err(format!("{counts:?}\n{}", nodes[0].log())) }
    });
}

fn is_complete(task: &Value) -> bool {
    task["status"]["state"] == "COMPLETE"
}

/// Waits until exactly these slots of a job have completed, each once. Tasks of global jobs have slot 0.
#[track_caller]
fn await_completed(manager: &Daemon, job: &str, expected: &[u64]) {
    eventually(&format!("{job}: {} completed tasks", expected.len()), || {
        let tasks = fleet::tasks(manager, job)?;
        let complete = tasks.iter().filter(|task| is_complete(task));
        let mut slots: Vec<_> = complete.filter_map(|task| task["slot"].as_u64()).collect();
        slots.sort_unstable();
        if slots == expected { Ok(()) } else { Err(format!("{slots:?}\n{}", manager.log())) }
    });
}

#[test]
fn global_services_run_on_every_node_that_may_run_them() {
    let (argument, create) = (100_801, "service create --image host --command");
    let swarm = Swarm::of(1);
    let first = swarm.worker(Place::here("w1"));
    let manager = &swarm.managers[0];
    manager.swarmctl(&format!("{create} sleep --args {argument} --name each --mode global"));
    manager.swarmctl(&format!("{create} true --name once --mode global-job"));
    await_counts(argument, [manager, &first], [1, 1]);
    await_completed(manager, "once", &[0; 2]);

    let second = swarm.worker(Place::here("w2"));
    let nodes = [manager, &first, &second];
    await_counts(argument, nodes, [1, 1, 1]);
    await_completed(manager, "once", &[0; 3]);

    let before = processes_on(&second, argument);
    manager.swarmctl("node drain w1");
    await_counts(argument, nodes, [1, 0, 1]);
    manager.swarmctl("node activate w1");
    await_counts(argument, nodes, [1, 1, 1]);

    manager.swarmctl("node update w2 --label zone=a");
    manager.swarmctl("service update each --constraint node.labels.zone==a");
    await_counts(argument, nodes, [0, 0, 1]);
    assert_eq!(processes_on(&second, argument), before, "it fits, and is not replaced");
    manager.swarmctl("node update w1 --label zone=a");
    await_counts(argument, nodes, [0, 1, 1]);
    manager.swarmctl("node update w2 --label zone=b");
    await_counts(argument, nodes, [0, 1, 0]);
    await_completed(manager, "once", &[0; 3]);
    manager.swarmctl("service remove each");
    await_counts(argument, nodes, [0, 0, 0]);
}

#[test]
#[ignore = "long: --include-ignored"]
fn job_completes_exactly_its_completions_while_both_workers_are_killed() {
    let (total, argument) = (100, "0.5100811");
    let swarm = attentive();
    let mut workers = ["w1", "w2"].map(|name| swarm.worker(Place::here(name)));
    let manager = &swarm.managers[0];
    manager.swarmctl(&format!(
        "service create --name job --image host --command sleep --args {argument} \
         --mode replicated-job --max-concurrent 7 --total-completions {total} --restart-delay 0s"
    ));
    let await_at_least = |count: usize| {
        eventually(&format!("{count} completed tasks"), || {
            let tasks = fleet::tasks(manager, "job")?;
            let complete = tasks.iter().filter(|task| is_complete(task)).count();
            let is_wanted = |task: &Value| {
                task["desired_state"] == "READY" || task["desired_state"] == "COMPLETE"
            };
            let active = tasks.iter().filter(|task| is_wanted(task) && !is_complete(task));
            assert!(active.count() <= 7, "too many at once: {tasks:?}");
            if complete >= count { Ok(()) } else { Err(format!("{complete}\n{}", manager.log())) }
        });
    };
    // The nodes report the tasks that they have lost when they return. The job has replaced them.
    for (worker, complete) in workers.iter_mut().zip([5, 45]) {
        await_at_least(complete);
        cut_power(worker);
        await_nodes(manager, &[(worker.hostname(), "DOWN")]);
        worker.spawn();
        await_nodes(manager, &[(worker.hostname(), "READY")]);
    }
    await_at_least(total);
    let slots: Vec<_> = (0..total as u64).collect();
    await_completed(manager, "job", &slots);
    let listing = manager.swarmctl("service ls");
    assert!(listing.contains("100/100 completed"), "{listing}");
    assert!(processes_with(argument).is_empty(), "nothing is left to do");
}
