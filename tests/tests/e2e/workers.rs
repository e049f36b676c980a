//! Managers are killed, stopped and restarted. The tasks on workers keep running.

use std::{fs, net::TcpListener, process::Command, slice};

use nix::sys::signal::Signal;

use crate::{
    daemon::{Daemon, Place, eventually},
    fleet::{
        attentive, await_exactly, await_nodes, hear_often, lasting, launch_and_register, processes,
        processes_on, registrations,
    },
    swarm::{self, Swarm},
};

fn create(manager: &Daemon, argument: u32, replicas: usize) -> Vec<i32> {
    manager.swarmctl(&format!(
        "service create --name web --image host --command sleep --args {argument} \
         --replicas {replicas}"
    ));
    await_exactly(manager, "web", argument, replicas)
}

/// Waits until each of these workers has failed four more times to open a session with a manager.
#[track_caller]
fn await_failed_sessions(workers: &[Daemon]) {
    let failed = |worker: &Daemon| worker.log().matches("dispatcher session failed").count();
    let before: Vec<_> = workers.iter().map(failed).collect();
    eventually("workers that cannot find a manager", || {
        let now: Vec<_> = workers.iter().map(failed).collect();
        let is_enough = now.iter().zip(&before).all(|(now, before)| *now >= before + 4);
        if is_enough { Ok(()) } else { Err(format!("{before:?} failures, then {now:?}")) }
    });
}

#[test]
fn restarted_manager_stops_no_task() {
    let argument = 100_601;
    let mut swarm = attentive();
    let workers = [swarm.worker(Place::here("w1")), swarm.worker(Place::here("w2"))];
    create(&swarm.managers[0], argument, 6);
    let nodes = [&swarm.managers[0], &workers[0], &workers[1]];
    let before = nodes.map(|node| processes_on(node, argument));
    assert!(before.iter().all(|processes| processes.len() == 2), "spread evenly: {before:?}");
    for (round, signal) in [Signal::SIGKILL, Signal::SIGTERM].into_iter().enumerate() {
        let manager = &mut swarm.managers[0];
        let status = manager.end(signal);
        assert_eq!(status.success(), signal == Signal::SIGTERM, "{status}");
        await_failed_sessions(&workers);
        launch_and_register(manager, &[&workers[0], &workers[1]]);
        let manager = &swarm.managers[0];
        await_nodes(manager, &[("m1", "READY"), ("w1", "READY"), ("w2", "READY")]);
        // The manager makes this change after any change that it could make to the existing tasks.
        let count = 7 + round;
        manager.swarmctl(&format!("service update web --replicas {count}"));
        await_exactly(manager, "web", argument, count);
        for (node, before) in [manager, &workers[0], &workers[1]].iter().zip(&before) {
            let now = processes_on(node, argument);
            assert!(before.is_subset(&now), "{signal}: {before:?} are not in {now:?}");
        }
    }
}

#[test]
fn worker_that_starts_without_its_manager_keeps_its_tasks() {
    let argument = 100_602;
    let mut swarm = attentive();
    let mut worker = swarm.worker(Place::here("w1"));
    create(&swarm.managers[0], argument, 4);
    let before = processes_on(&worker, argument);
    assert_eq!(before.len(), 2);
    let known = fs::read_to_string(worker.state().join("state.json")).expect("it exists");
    assert!(known.contains(&swarm::address(&swarm.managers[0])), "{known}");

    swarm.managers[0].kill();
    worker.kill();
    // Without `--join-addr`, the worker only knows the manager from its state directory.
    worker.spawn();
    // It restores its tasks before it opens a session.
    await_failed_sessions(slice::from_ref(&worker));
    assert_eq!(processes_on(&worker, argument), before, "{}", worker.log());

    launch_and_register(&mut swarm.managers[0], &[&worker]);
    let manager = &swarm.managers[0];
    await_nodes(manager, &[("m1", "READY"), ("w1", "READY")]);
    manager.swarmctl("service update web --replicas 6");
    await_exactly(manager, "web", argument, 6);
    let now = processes_on(&worker, argument);
    assert!(before.is_subset(&now) && now.len() == 3, "{before:?}, then {now:?}");
}

/// The manager has no specific advertised address, and is the only one that knows the other nodes.
#[test]
fn nodes_reconnect_to_a_manager_that_listens_on_all_interfaces() {
    let everywhere = |hostname| {
        let Place { address, .. } = lasting(hostname);
        Place { address: address.replace("127.0.0.1", "0.0.0.0"), ..Place::here(hostname) }
    };
    let mut swarm = Swarm::on(vec![everywhere("m1")]);
    let mut worker = swarm.worker(Place::here("w1"));
    swarm.add(lasting("m2"));
    await_nodes(&swarm.managers[0], &[("m1", "READY"), ("m2", "READY"), ("w1", "READY")]);
    let leader = &swarm.managers[0];
    let known = format!(
        r#"{{"addr":"{}","node_id":"{}"}}"#,
        swarm::address(leader),
        swarm::node_id(leader)
    );
    // The dispatcher sends the list of all managers with each change.
    for label in ["zone=a", "zone=b"] {
        eventually("a node with a label", || {
            leader.try_swarmctl(&format!("node update m2 --label {label}"))
        });
    }
    for node in [&swarm.managers[1], &worker] {
        eventually("a node that knows where the manager is", || {
            let text = fs::read_to_string(node.state().join("state.json"));
            let text = text.map_err(|error| error.to_string())?;
            if text.contains(&known) { Ok(()) } else { Err(format!("{text}, not {known}")) }
        });
    }
    let before = registrations(&worker);
    swarm.managers[1].kill();
    worker.kill();
    // The worker starts without `--join-addr`.
    worker.spawn();
    swarm.managers[1].spawn();
    eventually("a worker that is registered again", || {
        if registrations(&worker) > before { Ok(()) } else { Err(worker.log()) }
    });
    await_nodes(&swarm.managers[0], &[("m1", "READY"), ("m2", "READY"), ("w1", "READY")]);
}

#[test]
fn copy_of_a_state_directory_is_rejected_and_the_node_continues() {
    let swarm = Swarm::of(3);
    let mut worker = swarm.worker(Place::here("w1"));
    assert!(worker.end(Signal::SIGTERM).success());
    let mut copy = Daemon::at(Place::here("w1"));
    let copied = Command::new("cp").arg("-a").args([worker.state(), copy.state()]).status();
    assert!(copied.expect("cp starts").success());
    worker.spawn();
    let id = swarm::node_id(&worker);
    eventually("a worker that is registered again", || match registrations(&worker) {
        2 => Ok(()),
        _ => Err(worker.log()),
    });
    copy.spawn();
    assert_eq!(copy.wait().code(), Some(78), "{}", copy.log());
    let refusal = format!(
        "node {id} is connected from 127.0.0.1, and a copy of its state directory is used at 127.0.0.1"
    );
    assert!(copy.log().contains(&format!("Error: {refusal}")), "{}", copy.log());
    let refused = "duplicate node identity refused";
    let logs: Vec<_> = swarm.managers.iter().map(Daemon::log).collect();
    assert!(logs.iter().any(|log| log.contains(refused)), "{logs:#?}");
    assert_eq!(registrations(&copy), 0);
    assert_eq!(registrations(&worker), 2, "{}", worker.log());
    await_nodes(&swarm.managers[0], &[("w1", "READY")]);
}

/// Restarts the managers one after the other on other ports. Returns their new addresses.
fn move_managers(swarm: &mut Swarm) -> Vec<String> {
    let mut held = Vec::new();
    for number in 0..swarm.managers.len() {
        let before = swarm::address(&swarm.managers[number]);
        swarm.managers[number].kill();
        // The test holds the old port, so that no manager can get it again.
        held.push(TcpListener::bind(before));
        swarm.managers[number].launch();
        swarm.await_reachable(swarm.managers.len());
    }
    swarm.managers.iter().map(swarm::address).collect()
}

#[test]
#[ignore = "long: --include-ignored"]
fn worker_finds_moved_managers_with_a_join_address() {
    let mut swarm = Swarm::of(3);
    let mut worker = swarm.worker(Place::here("w1"));
    hear_often(&swarm.managers[0]);
    let id = swarm::node_id(&worker);
    worker.kill();
    let moved = move_managers(&mut swarm);
    let known = fs::read_to_string(worker.state().join("state.json")).expect("it exists");
    for address in &moved {
        assert!(!known.contains(address), "{known}");
    }
    await_nodes(&swarm.managers[0], &[("w1", "DOWN")]);

    let registered = registrations(&worker);
    worker.spawn();
    await_failed_sessions(slice::from_ref(&worker));
    assert_eq!(registrations(&worker), registered, "{}", worker.log());
    await_nodes(&swarm.managers[0], &[("w1", "DOWN")]);

    worker.kill();
    worker.spawn_with_words(&["--join-addr", &moved[1]]);
    await_nodes(&swarm.managers[0], &[("w1", "READY")]);
    assert_eq!(swarm::node_id(&worker), id);
    assert_eq!(swarm::nodes(&swarm.managers[0]).expect("it answers").len(), 4);
    eventually("a worker that knows all managers", || {
        let known = fs::read_to_string(worker.state().join("state.json")).expect("it exists");
        let is_known = |address: &String| known.contains(address.as_str());
        if moved.iter().all(is_known) { Ok(()) } else { Err(known) }
    });
}

#[test]
#[ignore = "long: --include-ignored"]
fn service_has_exactly_its_tasks_after_the_leader_is_killed_while_it_grows() {
    let argument = 100_603;
    let mut swarm = Swarm::on(["m1", "m2", "m3"].map(lasting).into());
    let _workers = [swarm.worker(Place::here("w1")), swarm.worker(Place::here("w2"))];
    create(&swarm.managers[0], argument, 10);
    for comes_back_at_once in [true, false] {
        let leader = swarm.await_reachable(3);
        let before = processes(argument);
        if !comes_back_at_once {
            hear_often(&swarm.managers[leader]);
        }
        swarm.managers[leader].swarmctl("service update web --replicas 100");
        eventually("a service that grows", || {
            let count = processes(argument).len();
            if count > 20 { Ok(()) } else { Err(format!("{count} processes")) }
        });
        swarm.managers[leader].kill();
        if !comes_back_at_once {
            // The tasks of the killed node are replaced, because the other managers consider it lost.
            let other = &swarm.managers[(leader + 1) % 3];
            await_nodes(other, &[(["m1", "m2", "m3"][leader], "DOWN")]);
            other.await_replicas("web", "100/100");
            let count = processes(argument).len();
            assert!(count > 100, "{count} with those of the one that is gone");
        }
        swarm.managers[leader].launch();
        swarm.await_reachable(3);
        let now = await_exactly(&swarm.managers[0], "web", argument, 100);
        if comes_back_at_once {
            let lost: Vec<_> = before.iter().filter(|process| !now.contains(process)).collect();
            assert!(lost.is_empty(), "ended although no node was lost: {lost:?}");
        }
        swarm.managers[leader].swarmctl("service update web --replicas 10");
        await_exactly(&swarm.managers[0], "web", argument, 10);
    }
}
