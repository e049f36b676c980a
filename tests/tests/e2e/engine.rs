//! A real Docker Engine in one cluster with `swarmd`: as a worker, as a manager and as the leader.

use std::{fs, process::Command, thread, time::Duration};

use nix::sys::signal::Signal;
use node::identity::KeyFileAccess;

use crate::{
    autolock::await_key,
    checks::require,
    daemon::{Daemon, Place, ends, eventually},
    docker_engine::{Engine, IMAGE},
    fleet::lasting,
    operators::Context,
    root_rotation::await_root,
    swarm::{self, Swarm, nodes},
    writer::Writer,
};

/// Waits until a manager reports this state and reachability of a node.
#[track_caller]
fn await_node(manager: &Daemon, engine: &Engine, id: &str, state: &str, reachability: &str) {
    eventually(&format!("a node that is {state} and {reachability}"), || {
        let all = nodes(manager)?;
        let node = all.iter().find(|node| node["id"] == id).ok_or_else(|| format!("{all:?}"))?;
        let reached = node["manager_status"]["reachability"].as_str().unwrap_or("no manager");
        let is_so = node["status"]["state"] == state && reached == reachability;
        if is_so { Ok(()) } else { Err(format!("{node}\n{}\n{}", manager.log(), engine.log())) }
    });
}

/// Waits until an engine runs `count` containers of the service `web`.
#[track_caller]
fn await_containers(engine: &Engine, count: usize) -> Vec<String> {
    eventually(&format!("{count} containers"), || {
        let found = engine.running("web")?;
        if found.len() == count { Ok(found) } else { Err(format!("{found:?}")) }
    })
}

/// Rotates the root certificate on an engine that leads, and waits until all nodes trust only the new one.
#[track_caller]
fn exchange_root(engine: &Engine, daemons: &[Daemon]) {
    engine.docker("swarm ca --rotate --quiet");
    let root = engine.docker("swarm ca");
    daemons.iter().for_each(|daemon| await_root(daemon, &root));
}

/// Checks that sessions with an engine stay open, and that it remains the leader. With the bugs that this
/// test has found, both ended within half a minute. In that time an agent also compares its node description,
/// which it does every 20 s: no setting changes that, and no log line or metric shows it.
#[track_caller]
fn check_lasting(daemons: &[Daemon]) {
    let sessions = |daemon: &Daemon| daemon.log().matches("registered with dispatcher").count();
    let before: Vec<_> = daemons.iter().map(sessions).collect();
    thread::sleep(Duration::from_secs(30));
    let after: Vec<_> = daemons.iter().map(sessions).collect();
    assert_eq!(before, after, "{}", daemons[0].log());
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn docker_works_as_worker_manager_and_leader() {
    let engine = Engine::start();
    let mut swarm = Swarm::on(vec![lasting("m1")]);
    let docker = engine.join(&swarm.managers[0], "worker");
    await_node(&swarm.managers[0], &engine, &docker, "READY", "no manager");
    swarm.managers[0].swarmctl(&format!(
        "service create --name web --image {IMAGE} --replicas 2 --constraint node.id=={docker}"
    ));
    let first = await_containers(&engine, 2);
    swarm.managers[0].await_replicas("web", "2/2");

    // As a manager, the engine joins our raft group, and the commands of both reach the leader.
    swarm.managers[0].swarmctl(&format!("node promote {docker}"));
    await_node(&swarm.managers[0], &engine, &docker, "READY", "REACHABLE");
    eventually("an engine that is a manager", || engine.try_docker("node ls"));
    engine.docker("service scale --detach web=3");
    await_containers(&engine, 3);
    let mut second = Daemon::at(lasting("m2"));
    second.launch_with(&engine.invitation("manager"));
    swarm.managers.push(second);
    await_node(&swarm.managers[1], &engine, &docker, "READY", "REACHABLE");

    // One of the three managers fails.
    swarm.managers[0].kill();
    eventually("a group that has a leader", || {
        swarm.managers[1].try_swarmctl("service update web --replicas 4")
    });
    await_containers(&engine, 4);
    swarm.managers[0].launch();
    let ids: Vec<_> = swarm.managers.iter().map(swarm::node_id).collect();
    for id in &ids {
        await_node(&swarm.managers[1], &engine, id, "READY", "REACHABLE");
    }

    // As the only manager, the engine leads, and accepts `swarmd` nodes as workers and managers.
    for id in &ids {
        eventually("a demotion", || engine.try_docker(&format!("node demote {id}")));
    }
    eventually("an engine that leads", || {
        let leads = engine.try_docker("node inspect self --format {{.ManagerStatus.Leader}}")?;
        if leads == "true" { Ok(()) } else { Err(engine.log()) }
    });
    eventually("workers of an engine", || {
        let listed = engine.try_docker("node ls --format {{.Status}}/{{.ManagerStatus}}")?;
        let workers = listed.lines().filter(|line| *line == "Ready/").count();
        if workers == 2 { Ok(()) } else { Err(listed) }
    });
    let argument = 100_901;
    engine.docker(&format!(
        "service create --detach --no-resolve-image --name here --constraint node.id=={} \
         --replicas 2 host sleep {argument}",
        ids[0]
    ));
    swarm.managers[0].await_processes(&argument.to_string(), 2);
    for id in &ids {
        // The engine may still be writing the node object, and then refuses the promotion as out of
        // sequence.
        eventually("a promotion", || engine.try_docker(&format!("node promote {id}")));
    }
    eventually("a manager under an engine", || swarm.managers[1].try_swarmctl("node ls"));
    for id in &ids {
        await_node(&swarm.managers[1], &engine, id, "READY", "REACHABLE");
    }

    exchange_root(&engine, &swarm.managers);
    check_lasting(&swarm.managers);
    let admin = Context::create(&swarm.managers[0], engine.folder(), "admin", "");
    assert!(admin.run("node ls").is_err_and(|error| error.contains("refuses operators")));

    // A `swarmd` manager leads after the engine is demoted.
    swarm.managers[1].swarmctl(&format!("node demote {docker}"));
    await_node(&swarm.managers[1], &engine, &docker, "READY", "no manager");
    swarm.await_reachable(2);
    let last = await_containers(&engine, 4);
    assert!(first.iter().all(|id| last.contains(id)), "{first:?} ran all the time: {last:?}");

    // The certificate of this worker is signed with a root key that the engine has created.
    swarm.worker(Place::here("w1"));
    admin.ok("node ls");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn managers_of_both_kinds_follow_the_keys_of_the_other() {
    let mut engine = Engine::start();
    engine.found();
    engine.docker("swarm update --autolock=true");
    let mut daemons = ["m1", "m2"].map(|name| Daemon::at(lasting(name)));
    daemons[0].launch_with(&engine.invitation("manager"));
    await_key(&daemons[0], &engine.docker("swarm unlock-key --quiet"));
    daemons[1].spawn_with_words(&engine.invitation("worker"));
    // The engine lists the node before the daemon has saved the certificate with its ID.
    let certificate = daemons[1].state().join("certificates/swarm-node.crt");
    eventually("a certificate", || require(certificate.exists(), daemons[1].log()));
    // The engine may still write the node, which refuses an update as out of sequence.
    eventually("a promotion", || engine.try_docker("node promote m2"));
    await_node(&daemons[0], &engine, &swarm::node_id(&daemons[1]), "READY", "REACHABLE");
    let key = eventually("a new key", || engine.try_docker("swarm unlock-key --quiet --rotate"));
    daemons.iter().for_each(|daemon| drop(await_key(daemon, &key)));

    engine.end(Signal::SIGKILL);
    let rotate = || daemons[0].try_swarmctl("cluster unlock-key --quiet --rotate");
    let new = eventually("a leader that rotates the key", rotate);
    engine.launch();
    let unlock = |engine: &Engine, key: &str| {
        let mut docker = Command::new("sh");
        docker.args([
            "-c",
            r#"echo "$0" | docker --host "$1" swarm unlock"#,
            key.trim(),
            &engine.host(),
        ]);
        let (status, said) = ends(&mut docker);
        if status.success() { Ok(()) } else { Err(said) }
    };
    eventually("an unlocked engine", || unlock(&engine, &key));
    let folder = engine.folder().join("data/swarm/certificates");
    eventually("the new key in the file of the engine", || {
        let keys = vec![new.trim().parse().expect("a key")];
        KeyFileAccess::default().unlock(&folder, keys).then_some(()).ok_or_else(|| engine.log())
    });

    // The second time, certificates have two intermediates.
    for _ in 0..2 {
        let root = eventually("a rotation", || daemons[0].try_swarmctl("cluster ca --rotate"));
        eventually("an engine of the new root", || {
            let trusted = fs::read_to_string(folder.join("swarm-root-ca.crt")).unwrap_or_default();
            if trusted == root { engine.try_docker("node ls") } else { Err(engine.log()) }
        });
    }
}

/// The manager must start as the same member, because the engine alone has no quorum to remove it.
#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn manager_that_exits_before_its_first_log_file_remains_the_same_member() {
    let engine = Engine::start();
    engine.found();
    let mut daemon = Daemon::at(lasting("m1"));
    // This folder prevents the manager from creating the first file of its log.
    let in_the_way = daemon.state().join("raft/0000000000000001.log.new");
    fs::create_dir_all(&in_the_way).expect("a folder");
    let invitation = engine.invitation("manager");
    daemon.spawn_with_words(&invitation);
    assert!(!daemon.wait().success(), "{}", daemon.log());
    let members = || engine.docker("node ls --filter role=manager --quiet").lines().count();
    assert_eq!(members(), 2, "it was let in");
    fs::remove_dir(&in_the_way).expect("it exists");
    eventually("an engine that leads no more", || match engine.try_docker("node ls") {
        Err(error) if error.contains("does not have a leader") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    daemon.launch_with(&invitation);
    let id = swarm::node_id(&daemon);
    await_node(&daemon, &engine, &id, "READY", "REACHABLE");
    assert_eq!(members(), 2);
    daemon.swarmctl("service create --name web --image host --command sleep --args 1 --replicas 0");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn manager_joins_a_docker_group_whose_log_is_compacted() {
    let mut engine = Engine::start();
    engine.found();
    let metered = |name: &str| Place { metrics: true, ..lasting(name) };
    let mut first = Daemon::at(metered("m1"));
    first.launch_with(&engine.invitation("manager"));
    // More entries than a SwarmKit leader keeps for slow followers.
    let writer = Writer::start("s", [&first]);
    for _ in 0..8 {
        writer.await_more(100);
    }
    let results = writer.end();
    let snapshots = engine.folder().join("data/swarm/raft/snap-v3-encrypted");
    assert!(fs::read_dir(snapshots).is_ok_and(|mut files| files.next().is_some()));

    let mut second = Daemon::at(metered("m2"));
    second.launch_with(&engine.invitation("manager"));
    let swarm = Swarm { managers: vec![first, second] };
    results.check_all(&swarm);

    // The engine is killed, and starts again.
    engine.end(Signal::SIGKILL);
    swarm.await_reachable(2);
    let more = Writer::start("t", swarm.running());
    more.await_more(100);
    let results = more.end();
    engine.launch();
    swarm.await_reachable(3);
    results.check_all(&swarm);
    let listed = engine.docker("service ls --quiet");
    assert!(listed.lines().count() >= 900, "{}", listed.lines().count());
}
