//! Local volumes and cluster volumes of processes. Only root can mount them.

use std::{
    fs,
    os::unix::fs::{MetadataExt, chown},
    path::Path,
    process::Command,
};

use crate::{
    csi_plugin::{PASSWORD, Storage},
    daemon::{Daemon, Place, binary, ends, eventually},
    disks::Mounted,
    fleet,
    swarm::{Swarm, nodes},
};

/// Creates a service that runs a script.
#[track_caller]
pub(crate) fn create(manager: &Daemon, flags: &str, script: &str) {
    let line = format!("service create --detach --restart-delay 100ms {flags} host sh -c");
    let words: Vec<_> = line.split_whitespace().chain([script]).collect();
    let output = manager.run_words(&words);
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
}

/// Waits until a command prints a text, where any white space counts as one space.
#[track_caller]
pub(crate) fn await_output(manager: &Daemon, line: &str, expected: &str) {
    eventually(&format!("{expected:?} from {line}"), || {
        let output = manager.try_swarmctl(line)?;
        let words = output.split_whitespace().collect::<Vec<_>>().join(" ");
        if words.contains(expected) { Ok(()) } else { Err(output + &manager.log()) }
    });
}

#[track_caller]
pub(crate) fn await_text(manager: &Daemon, file: &Path, expected: &str) {
    eventually(&format!("{expected:?} in {}", file.display()), || match fs::read_to_string(file) {
        Ok(text) if text == expected => Ok(()),
        found => Err(format!("{found:?}\n{:?}", manager.try_swarmctl("task ls --all"))),
    });
}

/// Waits until only this node has the volume `data`, or none.
#[track_caller]
pub(crate) fn await_holder(storage: &Storage, node: Option<&str>) {
    let facts = |node| ["attached", "published", "staged"].map(|is| format!("{is} id-data {node}"));
    let expected: Vec<_> = node.into_iter().flat_map(facts).collect();
    eventually(&format!("the volume on {node:?}"), || match storage.facts() {
        facts if facts == expected => Ok(()),
        facts => Err(format!("{facts:?}")),
    });
}

/// Creates the cluster volume `data`, with the secret that its plugin needs.
pub(crate) fn create_volume(manager: &Daemon) {
    let file = manager.state().with_file_name("password");
    fs::write(&file, PASSWORD).expect("a file");
    manager.swarmctl(&format!("secret create login --file {}", file.display()));
    manager.swarmctl("volume create data -d folders --secret password=login --required-bytes 1m");
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn local_volumes_outlive_their_tasks_until_they_are_removed() {
    let swarm = Swarm::of(1);
    let (manager, mut worker) = (&swarm.managers[0], swarm.worker(Place::here("w1")));
    let folder = tempfile::tempdir().expect("a temporary folder");
    let target = folder.path().join("data").display().to_string();
    let on_worker = format!("--constraint node.hostname==w1 --workdir {target}");
    let mount = format!("--mount source=data-{{{{.Task.Slot}}}},target={target}");
    let flags = format!("--name web --replicas 2 --user 4711 {on_worker} {mount}");
    // Other users pass through the folder.
    fs::set_permissions(folder.path(), fs::metadata("/usr").expect("it exists").permissions())
        .expect("the folder is ours");
    create(manager, &flags, "echo run >>log; exec sleep 7201");
    let log = |slot: u32| worker.state().join(format!("volumes/data-{slot}/log"));
    let [first, second] = [1, 2].map(log);
    await_text(manager, &first, "run\n");
    await_text(manager, &second, "run\n");
    assert_eq!(fs::read_dir(&target).expect("the mount point").count(), 0, "only tasks see it");
    await_output(manager, "volume ls", "- data-1 process local - in use w1 bound web.1");
    await_output(manager, "volume ls", "B now - data-2 process");
    await_output(manager, "volume inspect data-2", "Node : w1 Executor : process");
    for (line, error) in [
        ("volume rm data-1", "cluster volume data-1 not found; a local volume needs --node"),
        ("volume rm --node w1 data-1", "node w1: volume data-1 is in use by task "),
        ("volume rm --node w1 ../worker", "node w1: volume ../worker not found"),
        ("volume rm --node m1 data-1", "node m1: volume data-1 not found"),
        ("volume rm --node w2 data-1", "node w2 not found"),
        ("volume inspect other", "volume other not found"),
    ] {
        let refused = manager.refused(line);
        assert!(refused.contains(error), "{line}: {refused}");
    }

    manager.swarmctl("service rm web");
    eventually("no directory of a task", || match worker.task_records() {
        0 => Ok(()),
        count => Err(format!("{count} tasks")),
    });
    let flags = format!("--name reader {on_worker} {mount},readonly");
    create(manager, &flags, "touch new || echo kept $(cat log); exec sleep 7202");
    await_output(manager, "service logs reader --raw", "kept run");
    manager.await_replicas("reader", "1/1");
    let task = fleet::tasks(manager, "reader").expect("a list").remove(0);
    let id = task["id"].as_str().expect("an ID");
    assert_eq!(manager.swarmctl(&format!("task exec {id} -- cat log")), "run\n");
    manager.swarmctl("volume rm --node w1 data-2");
    assert!(first.exists() && !second.exists());
    eventually("the deletion in the log", || {
        let log = worker.log();
        let names_it =
            |line: &str| line.contains("local volume deleted") && line.contains("data-2");
        if log.lines().any(names_it) { Ok(()) } else { Err(log) }
    });
    assert_eq!(manager.swarmctl("volume ls --node w1 -q"), "data-1\n");

    manager.swarmctl("cluster update default --heartbeatperiod 500ms");
    worker.kill();
    let output = manager.run_words(&["volume", "ls", "--node", "w1"]);
    let warned = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && warned.lines().count() == 1, "{warned}");
    assert!(warned.starts_with("Warning: cannot list volumes of node w1: it"), "{warned}");
    await_output(manager, "node ls", "DOWN");
    let output = manager.run_words(&["volume", "inspect", "a", "b", "c"]);
    let warned = String::from_utf8_lossy(&output.stderr);
    assert_eq!(warned.matches("Warning:").count(), 1, "one listing serves all names: {warned}");
    removal_names_the_remaining_volume(manager);
}

fn removal_names_the_remaining_volume(manager: &Daemon) {
    let warning = crate::volume_data::said(manager, "node rm w1");
    assert!(warning.contains("stays on the disk of w1: data-1."), "{warning}");
}

#[test]
#[ignore = "long, and needs root: --include-ignored"]
fn cluster_volume_follows_its_task_while_plugins_and_daemons_are_killed() {
    let storage = Storage::new();
    let place = |name| Place { csi_plugin: Some(storage.flag(name)), ..fleet::lasting(name) };
    let _manager_plugins = ["m1", "m2", "m3"].map(|node| storage.serve(node));
    let worker_plugin = storage.serve("w1");
    let mut swarm = Swarm::on(["m1", "m2", "m3"].map(place).into());
    let mut worker = swarm.worker(place("w1"));
    let manager = &swarm.managers[0];
    create_volume(manager);
    await_output(
        manager,
        "volume inspect data",
        "Status : created Volume ID : id-data Capacity : 1",
    );

    // The node keeps what a plugin that is gone has reported, so the task goes there and waits.
    eventually("the plugin of w1", || {
        let nodes = nodes(manager)?;
        let mut descriptions = nodes.iter().map(|node| &node["description"]);
        let has_it =
            descriptions.any(|one| one["hostname"] == "w1" && one["csi_info"][0].is_object());
        if has_it { Ok(()) } else { Err(format!("{nodes:?}")) }
    });
    drop(worker_plugin);
    let folder = tempfile::tempdir().expect("a temporary folder");
    let target = folder.path().display();
    let flags = format!(
        "--name db --constraint node.labels.db==yes --env NODE={{{{.Node.Hostname}}}} \
         --workdir {target} --mount type=cluster,source=data,target={target}"
    );
    manager.swarmctl("node update w1 --label-add db=yes");
    let script = "trap 'sleep 1; rm busy; exit' TERM; touch busy; echo $NODE >>log; \
                  sleep 7203 & wait";
    create(manager, &flags, script);
    let waiting = "waiting for volume data: CSI plugin folders is not reachable at ";
    await_output(manager, "service explain db", waiting);
    let _worker_plugin = storage.serve("w1");
    let log = storage.data("data").join("log");
    await_text(manager, &log, "w1\n");
    await_holder(&storage, Some("w1"));
    assert_eq!(manager.refused("volume rm data"), "Error: volume is still in use");

    // A new daemon unpublishes what the last one has published, and a new leader continues.
    worker.kill();
    worker.spawn();
    let leader = swarm.await_reachable(3);
    swarm.managers[leader].kill();
    swarm.await_reachable(2);
    let manager = swarm.running().next().expect("two managers run");
    let next = manager.hostname();
    manager.swarmctl(&format!("node update {next} --label-add db=yes"));
    manager.swarmctl("node update w1 --label-rm db");
    await_text(manager, &log, &format!("w1\n{next}\n"));
    await_holder(&storage, Some(next));

    manager.swarmctl("volume update data --availability drain");
    await_holder(&storage, None);
    await_output(manager, "service explain db", "the availability of volume data is DRAIN");
    await_output(manager, "volume inspect data", "Status : created");
    assert!(log.exists());
    manager.swarmctl("volume rm data");
    eventually("the end of the volume", || match manager.try_swarmctl("volume ls -q")? {
        listed if listed.is_empty() => Ok(()),
        listed => Err(listed),
    });
    assert!(!storage.data("data").exists() && storage.facts().is_empty());
    assert_eq!(fs::read_dir(worker.state().join("csi")).expect("it exists").count(), 0);
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn removed_node_unmounts_its_cluster_volumes_and_keeps_its_local_ones() {
    let storage = Storage::new();
    let place = |name| Place { csi_plugin: Some(storage.flag(name)), ..Place::here(name) };
    let (manager_plugin, _worker_plugin) = (storage.serve("m1"), storage.serve("w1"));
    let swarm = Swarm::on(vec![place("m1")]);
    let (manager, mut worker) = (&swarm.managers[0], swarm.worker(place("w1")));
    create_volume(manager);
    let folder = tempfile::tempdir().expect("a temporary folder");
    let at = folder.path().display();
    let mounts = format!(
        "--mount type=cluster,source=data,target={at}/cluster --mount source=own,target={at}/own"
    );
    let flags = format!("--name db --constraint node.hostname==w1 --workdir {at} {mounts}");
    create(manager, &flags, "echo kept >own/file; exec sleep 7204");
    let file = worker.state().join("volumes/own/file");
    await_text(manager, &file, "kept\n");
    // The leader would detach the volume without waiting for the node.
    drop(manager_plugin);
    manager.swarmctl("node rm --force w1");
    assert_eq!(worker.wait().code(), Some(78), "{}", worker.log());
    assert_eq!(storage.facts(), ["attached id-data w1"]);
    worker.spawn_with_words(&crate::swarm::invitation(manager, "worker"));
    await_output(manager, "volume ls", "- own process local");
    await_text(manager, &file, "kept\n");
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn only_writers_get_an_empty_volume_and_inner_mounts_come_along() {
    let manager = Daemon::start();
    let [read, empty, disk] =
        ["read", "empty", "outer/disk"].map(|name| manager.state().join("volumes").join(name));
    let _disk = Mounted::new(&disk);
    fs::create_dir(&empty).expect("a folder");
    for (path, user) in [(&empty, 4712), (&disk, 4711)] {
        chown(path, Some(user), None).expect("root may");
    }
    let folder = tempfile::tempdir().expect("a temporary folder");
    chown(folder.path(), Some(4711), None).expect("root may");
    let at = folder.path().display();
    let mounts =
        [("read", "read,readonly"), ("empty", "empty"), ("outer", "rw"), ("outer", "ro,readonly")];
    let mounts = mounts.map(|(name, target)| format!("--mount source={name},target={at}/{target}"));
    let flags = format!("--name db --user 4711 --workdir {at} {}", mounts.join(" "));
    create(&manager, &flags, "touch ro/disk/new || ls -d ro/disk >rw/disk/log; exec sleep 7205");
    await_text(&manager, &disk.join("log"), "ro/disk\n");
    let owner = |path: &Path| fs::metadata(path).expect("a volume").uid();
    assert_eq!((owner(&read), owner(&empty)), (0, 4711));

    manager.await_replicas("db", "1/1");
    chown(&empty, Some(4712), None).expect("root may");
    let task = fleet::tasks(&manager, "db").expect("a list").remove(0);
    let id = task["id"].as_str().expect("an ID");
    assert_eq!(manager.swarmctl(&format!("task exec {id} -- ls ro/disk")), "log\n");
    assert_eq!(owner(&empty), 4712, "only the main program takes a volume");
}

#[test]
fn temporary_cluster_refuses_a_plugin() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let socket = folder.path().join("none.sock").display().to_string();
    let (engine, flag) = (format!("unix://{socket}"), format!("folders={socket}"));
    let words = ["--engine-addr", &engine, "--csi-plugin", &flag, "dev", "--sample", "false"];
    let (status, said) = ends(Command::new(binary("swarmd")).args(words));
    assert!(!status.success() && said.contains("remove --csi-plugin"), "{said}");
}

#[test]
fn task_without_a_plugin_says_what_it_waits_for() {
    let manager = Daemon::start();
    create(&manager, "--name db --mount type=cluster,source=data,target=/data", "true");
    await_output(&manager, "service explain db", "volume data does not exist");
    create_volume(&manager);
    let missing = "the leader has no CSI plugin folders: start its swarmd with --csi-plugin";
    await_output(&manager, "service explain db", missing);
    await_output(&manager, "volume inspect data", missing);
    await_output(&manager, "volume ls", "data cluster folders active pending creation");
    for (line, error) in [
        ("volume create DATA -d folders", "name conflicts with an existing object"),
        ("volume create other -d folders --secret a=none", "secret none not found"),
        ("volume update other", "cluster volume other not found; a local volume cannot be updated"),
        ("secret rm login", "secret 'login' is in use by volume data"),
    ] {
        assert_eq!(manager.refused(line), format!("Error: {error}"));
    }
    manager.swarmctl("volume update data --label-add tier=back");
    assert_eq!(manager.swarmctl("volume ls -q --filter label=tier=back").lines().count(), 1);
    manager.swarmctl("volume rm data");
    await_output(&manager, "service explain db", "volume data does not exist");
}
