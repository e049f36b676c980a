//! Nodes change their roles, availability and labels, and are removed, while services run.

use std::{collections::BTreeSet, os::unix::net::UnixStream, path::PathBuf};

use nix::sys::signal::Signal;
use protocol::wire::NodeRole;
use serde_json::Value;

use crate::{
    daemon::{Daemon, Place, eventually, swarmctl},
    docker_api,
    fleet::{attentive, await_exactly, await_nodes, cut_power, lasting, processes, processes_on},
    swarm::{self, Swarm, invitation, persist},
    volume_data::{assert_has, stderr_once_accepted},
    volumes::await_output,
};

/// Waits until a node has a worker certificate, and its raft directory and control socket are removed.
fn await_demotion(daemon: &Daemon) {
    eventually("a manager that is a worker", || {
        let role = swarm::certificate(daemon).subject.role;
        let kept = daemon.state().join("raft").exists();
        let (socket, is_open) = (daemon.socket(), UnixStream::connect(daemon.socket()).is_ok());
        if role == NodeRole::Worker && !kept && !socket.exists() && !is_open {
            Ok(())
        } else {
            let found = format!("{role:?}, a log: {kept}, a socket: {is_open}");
            Err(format!("{found}\n{}", daemon.log()))
        }
    });
}

fn create(manager: &Daemon, argument: u32, replicas: usize) {
    manager.swarmctl(&format!(
        "service create --name web --image host --command sleep --args {argument} \
         --replicas {replicas}"
    ));
    await_exactly(manager, "web", argument, replicas);
}

fn docker_socket(daemon: &Daemon) -> PathBuf {
    daemon.socket().with_file_name("docker.sock")
}

/// Starts a worker that serves the Docker API, and waits until it is ready.
fn worker_with_docker_api(manager: &Daemon, hostname: &str) -> Daemon {
    let mut worker = Daemon::at(lasting(hostname));
    let mut words = invitation(manager, "worker").to_vec();
    words.extend(["--listen-docker-api".to_owned(), docker_socket(&worker).display().to_string()]);

    worker.spawn_with_words(&words);
    await_nodes(manager, &[(hostname, "READY")]);
    worker
}

/// Checks that no interface shows the tasks of a node that is down as running.
fn check_tasks_are_shown_as_lost(manager: &Daemon, node_id: &str) {
    let json_of = |line: &str| -> Value {
        serde_json::from_str(&manager.swarmctl(&format!("{line} --format json"))).expect("JSON")
    };
    for line in ["task ls --all", "service ps web"] {
        for task in json_of(line).as_array().expect("a list") {
            let expected = (task["node_id"] == node_id).then_some(&Value::Bool(true));
            assert_eq!(task.get("lost"), expected, "{line}: {task}");
        }
    }

    let lost_ids = manager.swarmctl(&format!("node ps -q {node_id}"));
    let id = lost_ids.lines().next().expect("the node had tasks");
    let inspect = format!("task inspect {id}");
    assert_eq!(json_of(&inspect)["task"]["lost"], true);
    await_output(manager, &inspect, "Last State : RUNNING (lost)");
    await_output(manager, &(inspect + " --format {{.Status.State}}"), "orphaned");

    let socket = docker_socket(manager);
    assert_eq!(docker_api::get(&socket, &format!("/tasks/{id}"))["Status"]["State"], "orphaned");
    let listed = docker_api::get(&socket, "/tasks");
    let task = listed.as_array().expect("a list").iter().find(|task| task["ID"] == id);
    assert_eq!(task.expect("the lost task")["Status"]["State"], "orphaned");
}

#[test]
#[ignore = "long: --include-ignored"]
fn nodes_change_their_roles_and_leave_while_services_run() {
    let argument = 100_621;
    let mut swarm = attentive();
    let one = worker_with_docker_api(&swarm.managers[0], "w1");
    let [two, mut dead] = ["w2", "w3"].map(|name| swarm.worker(lasting(name)));
    create(&swarm.managers[0], argument, 8);
    let initial = [&swarm.managers[0], &one, &two].map(|node| processes_on(node, argument));
    assert!(initial.iter().all(|processes| processes.len() == 2), "spread evenly: {initial:?}");
    let pids = |daemons: [&Daemon; 3]| daemons.map(Daemon::pid);
    let daemons = pids([&swarm.managers[0], &one, &two]);

    let first = &swarm.managers[0];
    assert!(!one.socket().exists() && !one.state().join("raft").exists(), "it is a worker");
    assert_has(&stderr_once_accepted(first, "node promote w1"), "less safe than one");
    assert!(!stderr_once_accepted(first, "node promote w2").contains("less safe"));
    swarm.managers.extend([one, two]);
    swarm.await_reachable(3);
    let every = |swarm: &Swarm| {
        let nodes = swarm.managers.iter().map(|node| processes_on(node, argument));
        nodes.collect::<Vec<_>>()
    };
    assert_eq!(every(&swarm), initial, "promoted, and no task of theirs started again");
    assert!(swarm.managers[1].state().join("raft").exists());

    let second = &swarm.managers[1];
    persist(second, "node demote m1");
    let demoted = swarm.managers.remove(0);
    await_demotion(&demoted);
    swarm.await_reachable(2);
    let manager = &swarm.managers[0];
    await_nodes(manager, &[("m1", "READY"), ("w1", "READY"), ("w2", "READY"), ("w3", "READY")]);
    let everywhere = || [&demoted, &swarm.managers[0], &swarm.managers[1]];
    assert_eq!(everywhere().map(|node| processes_on(node, argument)), initial, "demoted");
    await_exactly(manager, "web", argument, 8);

    let said = manager.refused("node remove w3");
    let id = swarm::node_id(&dead);
    assert!(said.contains(&format!("node {id} is not down and can't be removed")), "{said}");
    cut_power(&mut dead);
    await_nodes(manager, &[("w3", "DOWN")]);
    check_tasks_are_shown_as_lost(manager, &id);
    manager.swarmctl("node remove w3");
    assert!(!swarm::knows(manager, "w3"));
    await_exactly(manager, "web", argument, 8);
    let now = everywhere().map(|node| processes_on(node, argument));
    for (before, now) in initial.iter().zip(&now) {
        assert!(before.is_subset(now), "{before:?} are not in {now:?}");
    }
    assert_eq!(pids(everywhere()), daemons, "no daemon was started again");

    // The demoted node still starts and stops tasks, as a worker.
    manager.swarmctl("service update web --replicas 12");
    await_exactly(manager, "web", argument, 12);
    assert_eq!(processes_on(&demoted, argument).len(), 4);
    manager.swarmctl("service remove web");
    eventually("the end of every process", || match &processes(argument)[..] {
        [] => Ok(()),
        left => Err(format!("{left:?}\n{}", demoted.log())),
    });
}

/// The service `web`, which is spread over these nodes.
struct Spread<'a> {
    manager: &'a Daemon,
    nodes: [(&'a str, &'a Daemon); 3],
    argument: u32,
}

impl Spread<'_> {
    fn of(&self, name: &str) -> BTreeSet<i32> {
        let (_, daemon) = self.nodes.iter().find(|(known, _)| *known == name).expect("a node");
        processes_on(daemon, self.argument)
    }

    fn scale(&self, count: usize) {
        self.manager.swarmctl(&format!("service update web --replicas {count}"));
        self.is_exactly(count);
    }

    fn is_exactly(&self, count: usize) {
        await_exactly(self.manager, "web", self.argument, count);
    }

    /// Checks that a paused node gets no new tasks, that a drained node has none, and that the other nodes
    /// keep theirs.
    fn vary_availability_of(&self, name: &str) {
        self.scale(6);
        let before = self.of(name);
        self.manager.swarmctl(&format!("node pause {name}"));
        let said = self.manager.refused(&format!("node pause {name}"));
        assert_eq!(said, format!("Error: Node {name} was already paused"));
        self.scale(10);
        assert_eq!(self.of(name), before, "{name} is paused: nothing new, nothing less");
        let others = self.nodes.iter().filter(|(other, _)| *other != name);
        let others: Vec<_> = others.map(|(other, _)| (other, self.of(other))).collect();

        self.manager.swarmctl(&format!("node drain {name}"));
        let said = self.manager.refused(&format!("node drain {name}"));
        assert_eq!(said, format!("Error: Node {name} was already drained"));
        eventually("a node without a task", || match self.of(name).len() {
            0 => Ok(()),
            left => Err(format!("{left} are left")),
        });
        self.is_exactly(10);
        for (other, before) in others {
            let now = self.of(other);
            assert!(before.is_subset(&now), "{other}: {before:?} are not in {now:?}");
        }
        self.manager.swarmctl(&format!("node activate {name}"));
        let said = self.manager.refused(&format!("node activate {name}"));
        assert_eq!(said, format!("Error: Node {name} is already active"));
        self.scale(15);
        assert_eq!(self.of(name).len(), 5, "{name} takes tasks again: as many as the others");
    }
}

#[test]
#[ignore = "long: --include-ignored"]
fn nodes_are_paused_drained_labelled_and_removed_while_services_run() {
    let swarm = attentive();
    let [one, mut two] = ["w1", "w2"].map(|name| swarm.worker(Place::here(name)));
    let manager = &swarm.managers[0];
    let argument = 100_622;
    create(manager, argument, 3);
    let nodes = [("m1", manager), ("w1", &one), ("w2", &two)];
    let spread = Spread { manager, nodes, argument };
    spread.vary_availability_of("w1");
    spread.vary_availability_of("m1");
    spread.scale(6);

    let before = processes(argument);
    manager.swarmctl("node update w2 --label zone=a --label disk=fast");
    let page = manager.swarmctl("node inspect w2");
    assert!(page.contains("zone=a") && page.contains("disk=fast"), "{page}");
    let there = 100_623;
    manager.swarmctl(&format!(
        "service create --name there --image host --command sleep --args {there} --replicas 3 \
         --constraint node.labels.zone==a"
    ));
    await_exactly(manager, "there", there, 3);
    assert_eq!(processes_on(&two, there).len(), 3, "all where the label is");
    manager.swarmctl("node update w2 --label disk=fast");
    manager.swarmctl("node update w1 --label zone=a");
    manager.swarmctl("service update there --replicas 5");
    eventually("all tasks where the label is now", || match processes_on(&one, there).len() {
        5 => Ok(()),
        count => Err(format!("{count}\n{}", manager.swarmctl("task ls"))),
    });
    await_exactly(manager, "there", there, 5);
    manager.swarmctl("service remove there");
    assert_eq!(processes(argument), before, "labels touch no other task");

    let id = swarm::node_id(&two);
    assert_eq!(two.end(Signal::SIGTERM).code(), Some(0));
    let left = processes_on(&two, argument);
    assert!(!left.is_empty(), "tasks outlive their daemon");
    await_nodes(manager, &[("w2", "DOWN")]);
    manager.swarmctl(&format!("node remove {id}"));
    assert!(!swarm::knows(manager, "w2"));
    manager.await_replicas("web", "6/6");
    two.spawn();
    await_removal(&mut two, &id);
    await_exactly(manager, "web", argument, 6);
    join_again(&mut two, manager, "worker");
    await_nodes(manager, &[("w2", "READY")]);
    assert_ne!(swarm::node_id(&two), id, "it is another node");
    manager.swarmctl("service update web --replicas 9");
    await_exactly(manager, "web", argument, 9);
    assert_eq!(processes_on(&two, argument).len(), 3);
}

/// Waits until a removed node has stopped its tasks and exited.
fn await_removal(node: &mut Daemon, id: &str) {
    assert_eq!(node.wait().code(), Some(78), "{}", node.log());
    let log = node.log();
    assert!(log.contains("node was removed from the cluster, stopping its tasks"), "{log}");
    assert!(log.contains(&format!("Error: node {id} was removed from its cluster")), "{log}");
    assert!(node.tasks().is_empty(), "{log}");
}

/// Restarts a removed node. Without a token it exits with an error that names the required flags. With one it
/// joins.
fn join_again(node: &mut Daemon, manager: &Daemon, role: &str) {
    node.spawn();
    assert_eq!(node.wait().code(), Some(78), "it founds no cluster");
    let log = node.log();
    let last = log.lines().last().unwrap_or_default();
    assert!(last.contains("--join-addr and --join-token"), "{log}");
    node.spawn_with_words(&invitation(manager, role));
}

#[test]
#[ignore = "long: --include-ignored"]
fn removed_nodes_stop_their_tasks_and_join_again() {
    let argument = 100_624;
    let mut swarm = Swarm::on(["m1", "m2", "m3"].map(lasting).into());
    let mut worker = swarm.worker(Place::here("w1"));
    create(&swarm.managers[0], argument, 8);
    assert_eq!(processes_on(&worker, argument).len(), 2);
    let id = swarm::node_id(&worker);
    persist(&swarm.managers[0], &format!("node rm --force {id}"));
    await_removal(&mut worker, &id);
    await_exactly(&swarm.managers[0], "web", argument, 8);
    join_again(&mut worker, &swarm.managers[0], "worker");
    await_nodes(&swarm.managers[0], &[("w1", "READY")]);

    // This manager does not run when it is removed.
    let mut manager = swarm.managers.remove(2);
    let id = swarm::node_id(&manager);
    assert!(!processes_on(&manager, argument).is_empty());
    manager.kill();
    persist(&swarm.managers[0], &format!("node demote {id}"));
    persist(&swarm.managers[0], &format!("node rm --force {id}"));
    manager.spawn();
    await_removal(&mut manager, &id);
    join_again(&mut manager, &swarm.managers[0], "manager");
    swarm.managers.push(manager);
    swarm.await_reachable(3);
    await_exactly(&swarm.managers[0], "web", argument, 8);
}

/// Moves half of the service's four tasks to a worker that has joined, and checks the plan of that before.
fn rebalance(manager: &Daemon, worker: &Daemon, argument: u32) {
    let counts = || [manager, worker].map(|node| processes_on(node, argument).len());
    assert_eq!(counts(), [4, 0], "no task moves by itself");
    let plan = manager.swarmctl("service rebalance web --dry-run");
    assert_eq!(plan.lines().filter(|line| line.ends_with("w1")).count(), 2, "{plan}");
    assert_eq!(counts(), [4, 0], "a dry run changes nothing");
    assert_eq!(manager.swarmctl("service rebalance web"), plan);
    eventually("tasks that are spread", || match counts() {
        [2, 2] => Ok(()),
        counts => Err(format!("{counts:?}\n{}", manager.log())),
    });
}

#[test]
fn start_first_service_spreads_to_a_new_node_and_never_drops_to_zero_in_a_drain() {
    let argument = 100_625;
    let swarm = Swarm::of(1);
    let manager = &swarm.managers[0];
    manager.swarmctl(&format!(
        "service create --name web --image host --command sleep --args {argument} --replicas 4 \
         --update-order start-first"
    ));
    await_exactly(manager, "web", argument, 4);
    let worker = swarm.worker(Place::here("w1"));
    rebalance(manager, &worker, argument);
    manager.swarmctl("service update web --replicas 1");
    await_exactly(manager, "web", argument, 1);
    let (mut from, mut to) = (("m1", manager), ("w1", &worker));
    if processes_on(manager, argument).is_empty() {
        (from, to) = (to, from);
    }
    let plan = manager.swarmctl(&format!("node drain {} --dry-run", from.0));
    assert!(plan.contains("MOVE"), "{plan}");
    assert_eq!(processes_on(from.1, argument).len(), 1, "a dry run changes nothing");

    let mut drain = swarmctl(&manager.socket(), &["node", "drain", from.0, "--wait"]);
    let mut drain = drain.spawn().expect("swarmctl starts");
    let status = eventually("the end of the drain", || {
        // The old task stops only after the new one has started, so it is counted first.
        let (old, new) = (processes_on(from.1, argument), processes_on(to.1, argument));
        assert!(old.len() + new.len() > 0, "no task runs\n{}", manager.log());
        let status = drain.try_wait().map_err(|error| error.to_string())?;
        status.ok_or_else(|| format!("{old:?}, {new:?}"))
    });
    assert!(status.success(), "{status}");
    let counts = [from, to].map(|(_, node)| processes_on(node, argument).len());
    assert_eq!(counts, [0, 1], "the task runs on the other node alone");

    // Now no node has room for another task.
    eventually("a task that cannot move", || {
        let output = manager.run_words(&["node", "drain", to.0, "--wait-timeout", "1s"]);
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(255), "{said}");
        let is_stuck = said.contains("web.1 runs until task") && said.contains("no suitable node");
        if is_stuck { Ok(()) } else { Err(said) }
    });
    assert_eq!(processes(argument).len(), 1, "the task keeps running");
    manager.swarmctl(&format!("node drain {} --wait --deadline 1s", to.0));
    assert_eq!(processes(argument), [0; 0], "the deadline has passed");
    manager.swarmctl(&format!("node activate {}", from.0));
    await_exactly(manager, "web", argument, 1);
}

#[test]
fn demotion_warns_only_if_two_managers_remain() {
    let mut swarm = Swarm::of(3);
    let leader_index = swarm.await_reachable(3);
    swarm.managers.swap(0, leader_index);
    let demote = |follower: &Daemon| {
        let line = format!("node demote {}", swarm::node_id(follower));
        let report = stderr_once_accepted(&swarm.managers[0], &line);
        await_demotion(follower);
        report
    };

    let from_three = demote(&swarm.managers[1]);
    let from_two = demote(&swarm.managers[2]);

    assert_has(&from_three, "Warning: two managers remain");
    assert_eq!(from_two, "");
}
