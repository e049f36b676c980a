//! What a container gets from the spec of its service, as the engine and the programs in it see it.

use std::fs;

use nix::sys::stat::{Mode, SFlag, makedev, mknod};
use serde_json::{Value, json};

use super::{
    await_containers, await_end, await_statuses, await_task, beside, clear, container_name, create,
    start,
};
use crate::{
    csi_plugin::Storage,
    daemon::{Daemon, Place, eventually},
    docker_engine::{Engine, IMAGE},
    swarm,
    volumes::{await_holder, await_output, create_volume},
};

/// Checks what the engine knows of a container. The parts are named by JSON pointers.
#[track_caller]
fn check(container: &Value, expected: &[(&str, Value)]) {
    for (pointer, expected) in expected {
        assert_eq!(container.pointer(pointer), Some(expected), "{pointer} of {container}");
    }
}

/// Checks that the node describes its engine.
#[track_caller]
fn check_description(manager: &Daemon, engine: &Engine) {
    let described = eventually("a node that describes its engine", || {
        let nodes = swarm::nodes(manager)?;
        let described = nodes[0]["description"]["engine"].clone();
        let has_plugins = described["plugins"].as_array().is_some_and(|found| !found.is_empty());
        if has_plugins { Ok(described) } else { Err(format!("{nodes:?}\n{}", manager.log())) }
    });
    assert_eq!(described["engine_version"], engine.docker("version --format {{.Server.Version}}"));
    let plugins = described["plugins"].as_array().expect("a list");
    for (kind, name) in [
        ("Runtime", "docker"),
        ("Runtime", "process"),
        ("Volume", "local"),
        ("Network", "bridge"),
        ("Log", "json-file"),
    ] {
        assert!(plugins.contains(&json!({ "type": kind, "name": name })), "{name}: {plugins:?}");
    }
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn container_gets_the_settings_and_labels_of_its_task() {
    let engine = Engine::isolated();
    let mut manager = Daemon::at(beside(&engine, "node-1"));
    manager.launch_with(&["--generic-node-resources", "gpu=one"]);
    check_description(&manager, &engine);
    create(
        &manager,
        "--name web --label team=a --container-label color=blue --env SLOT={{.Task.Slot}} \
         --hostname h-{{.Task.Slot}} --workdir /tmp --user 1000:1001 --group 1002 --tty \
         --open-stdin --init --stop-signal SIGKILL --generic-resources gpu=1 \
         --log-driver json-file --log-opt max-size=1m",
        &[IMAGE],
    );
    let name = &await_containers(&manager, &engine, "web", 1)[0];
    let (task, container) = (await_task(&manager, "web", "RUNNING"), engine.inspect(name));
    let labels = json!({
        "color": "blue",
        "com.docker.swarm.node.id": task["node_id"],
        "com.docker.swarm.service.id": task["service_id"],
        "com.docker.swarm.service.name": "web",
        "com.docker.swarm.task": "",
        "com.docker.swarm.task.id": task["id"],
        "com.docker.swarm.task.name": name,
        "swarm.executor": "swarmd",
    });
    check(
        &container,
        &[
            ("/Id", task["status"]["container"]["container_id"].clone()),
            ("/State/Pid", task["status"]["container"]["pid"].clone()),
            ("/Config/Image", json!(IMAGE)),
            ("/Config/Labels", labels),
            ("/Config/Tty", json!(true)),
            ("/Config/OpenStdin", json!(true)),
            ("/Config/StopSignal", json!("SIGKILL")),
            ("/HostConfig/Init", json!(true)),
            ("/HostConfig/LogConfig/Type", json!("json-file")),
            ("/HostConfig/LogConfig/Config", json!({ "max-size": "1m" })),
        ],
    );
    let script = "echo $SLOT $DOCKER_RESOURCE_GPU $PWD $(id -u) $(id -g) $(cat /etc/hostname)";
    assert_eq!(engine.shell(name, script), "1 one /tmp 1000 1001 h-1");
    let groups = engine.shell(name, "id -G");
    assert!(groups.split(' ').any(|group| group == "1002"), "{groups}");

    // Arguments alone leave the entry point of the image, and a command replaces it.
    engine.import("sleeper:1", r#"ENTRYPOINT ["sleep"]"#);
    create(&manager, "--name sleeper --stop-signal SIGKILL", &["sleeper:1", "1000000"]);
    let command = "--name shell --stop-signal SIGKILL --command sh";
    create(&manager, command, &["sleeper:1", "-c", "sleep 1000000"]);
    for (service, entrypoint, arguments) in [
        ("sleeper", json!(["sleep"]), json!(["1000000"])),
        ("shell", json!(["sh"]), json!(["-c", "sleep 1000000"])),
    ] {
        let name = &await_containers(&manager, &engine, service, 1)[0];
        let expected = [("/Config/Entrypoint", entrypoint), ("/Config/Cmd", arguments)];
        check(&engine.inspect(name), &expected);
    }
    create(&manager, "--name each --mode global", &[IMAGE]);
    let task = await_task(&manager, "each", "RUNNING");
    let name = container_name(&task);
    assert!(name.starts_with(&format!("each.{}.", swarm::node_id(&manager))), "{name}");
    assert_eq!(engine.running("each"), Ok(vec![name]));
    check_unknown_log_driver(&manager);
    clear(&manager, &engine);
}

/// Checks that only containers need the plugin of their log driver.
fn check_unknown_log_driver(manager: &Daemon) {
    create(manager, "--name unlogged --log-driver unknown", &[IMAGE]);
    await_statuses(manager, "unlogged", 1, ("err", "missing plugin on 1 node"));
    let flags = "--name process --log-driver unknown --restart-condition none --command true";
    create(manager, flags, &["host"]);
    await_task(manager, "process", "COMPLETE");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn container_gets_its_limits_and_privileges() {
    let engine = Engine::isolated();
    let manager = start(&engine);
    create(
        &manager,
        "--name web --read-only --add-capability NET_ADMIN --rm-capability MKNOD \
         --security-opt no-new-privileges,seccomp=unconfined --sysctl net.core.somaxconn=555 \
         --ulimit nofile=1000:2000 --oom-score-adj 100 --limit-pids 50 --cpu-limit 0.5 \
         --memory-limit 64m --memory-reservation 32m --dns 192.0.2.1 --dns-search corp.test \
         --dns-option ndots:2 --host db:192.0.2.7 --health-cmd true --health-interval 1s",
        &[IMAGE],
    );
    let name = &await_containers(&manager, &engine, "web", 1)[0];
    let container = engine.inspect(name);
    check(
        &container,
        &[
            ("/State/Health/Status", json!("healthy")),
            ("/Config/Healthcheck/Test", json!(["CMD-SHELL", "true"])),
            ("/Config/Healthcheck/Interval", json!(1_000_000_000)),
            ("/HostConfig/Memory", json!(64 << 20)),
            ("/HostConfig/MemoryReservation", json!(32 << 20)),
            ("/HostConfig/NanoCpus", json!(500_000_000)),
            ("/HostConfig/PidsLimit", json!(50)),
        ],
    );
    let status = engine.shell(name, "cat /proc/1/status");
    let field = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name));
        line.unwrap_or_else(|| panic!("no {name} in {status}")).trim()
    };
    assert_eq!((field("NoNewPrivs:"), field("Seccomp:")), ("1", "0"));
    let capabilities = u64::from_str_radix(field("CapBnd:"), 16).expect("hexadecimal digits");
    let (net_admin, mknod) = (1 << 12, 1 << 27);
    assert_eq!(capabilities & (net_admin | mknod), net_admin, "{capabilities:x}");
    let limits = engine.shell(name, "cat /proc/1/limits");
    let open_files = limits.lines().find(|line| line.starts_with("Max open files"));
    let open_files = open_files.expect("there is one").split_whitespace().collect::<Vec<_>>();
    assert_eq!(open_files[3..5], ["1000", "2000"]);
    let numbers = "cat /proc/1/oom_score_adj /proc/sys/net/core/somaxconn";
    assert_eq!(engine.shell(name, numbers), "100\n555");

    let resolver = engine.shell(name, "cat /etc/resolv.conf");
    for expected in ["nameserver 192.0.2.1", "search corp.test", "options ndots:2"] {
        assert!(resolver.lines().any(|line| line == expected), "{expected}: {resolver}");
    }
    let hosts = engine.shell(name, "cat /etc/hosts");
    assert!(hosts.lines().any(|line| line == "192.0.2.7\tdb"), "{hosts}");
    let refused = engine.try_shell(name, ">/new").expect_err("its files are protected");
    assert!(refused.contains("Read-only file system"), "{refused}");
    check_profiles_and_swap(&manager, &engine);
    clear(&manager, &engine);
}

/// Checks the settings that depend on the kernel. The engine drops those that it lacks.
fn check_profiles_and_swap(manager: &Daemon, engine: &Engine) {
    let rule = json!({ "names": ["symlink", "symlinkat"], "action": "SCMP_ACT_ERRNO" });
    let profile = json!({ "defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule] }).to_string();
    let file = engine.folder().join("seccomp.json");
    fs::write(&file, &profile).expect("a file");
    let flags = format!(
        "--name strict --security-opt label=level:s0,apparmor=unconfined,seccomp={} \
         --memory-limit 64m --memory-swap 32m --memory-swappiness 7",
        file.display()
    );
    create(manager, &flags, &[IMAGE]);
    let name = &await_containers(manager, engine, "strict", 1)[0];
    let refused = engine.try_shell(name, "busybox ln -s a b").expect_err("the profile forbids it");
    assert!(refused.contains("Operation not permitted"), "{refused}");
    // Docker's flag counts memory and swap together.
    let flags = "--memory 64m --memory-swap 96m --memory-swappiness 7";
    let model = engine.inspect(&engine.docker(&format!("create {flags} {IMAGE}")));
    let options = ["label=level:s0", &format!("seccomp={profile}"), "apparmor=unconfined"];
    check(
        &engine.inspect(name)["HostConfig"],
        &[
            ("/SecurityOpt", json!(options)),
            ("/MemorySwap", model["HostConfig"]["MemorySwap"].clone()),
            ("/MemorySwappiness", model["HostConfig"]["MemorySwappiness"].clone()),
        ],
    );
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn container_gets_its_mounts_and_leaves_only_named_volumes() {
    let engine = Engine::isolated();
    let storage = Storage::new();
    let _plugin = storage.serve("n1");
    let mut manager =
        Daemon::at(Place { csi_plugin: Some(storage.flag("n1")), ..beside(&engine, "n1") });
    manager.launch();
    create_volume(&manager);
    let given = engine.folder().join("given");
    fs::create_dir(&given).expect("a folder");
    fs::write(given.join("greeting"), "hello").expect("a file");
    let bind = format!(
        "--mount type=bind,source={0},target=/given,readonly,bind-propagation=private \
         --bind {0}:/short:ro",
        given.display()
    );
    let named = "--mount type=volume,source=data-{{.Task.Slot}},target=/seed,\
                 volume-nocopy,volume-label=team=a";
    let driven = "--mount type=volume,source=fast,target=/fast,volume-driver=local,\
                  volume-opt=type=tmpfs,volume-opt=device=tmpfs,volume-opt=o=size=1m";
    let others = "--volume /scratch --tmpfs /memory:size=1m,mode=700 \
                  --mount type=cluster,source=data,target=/cluster";
    create(
        &manager,
        &format!("--name web --sticky prefer {bind} {named} {driven} {others}"),
        &[IMAGE],
    );
    let name = &await_containers(&manager, &engine, "web", 1)[0];
    assert_eq!(engine.shell(name, "cat /given/greeting"), "hello");
    engine.try_shell(name, ">/given/new").expect_err("it is read-only");
    assert_eq!(engine.shell(name, "cat /short/greeting"), "hello");
    engine.try_shell(name, ">/short/new").expect_err("it is read-only");
    let found = engine.inspect(name)["Mounts"].take();
    let is_private = |mount: &Value| mount["Type"] == "bind" && mount["Propagation"] == "private";
    assert!(found.as_array().is_some_and(|mounts| mounts.iter().any(is_private)), "{found}");
    let files = engine.shell(name, ">/seed/new && >/scratch/new && echo /seed/*");
    assert_eq!(files, "/seed/new", "the file of the image is not copied");
    assert_eq!(engine.docker("volume inspect data-1 --format {{.Labels.team}}"), "a");
    let mounts = engine.shell(name, "cat /proc/mounts");
    for (target, option) in [("/fast", "size=1024k"), ("/memory", "size=1024k,mode=700")] {
        let start = format!("tmpfs {target} tmpfs ");
        let mount = mounts.lines().find(|line| line.starts_with(&start));
        assert!(mount.is_some_and(|mount| mount.contains(option)), "{target}: {mounts}");
    }
    let volumes = || engine.docker("volume ls --quiet").lines().count();
    assert_eq!(volumes(), 3, "two with a name, and one without");
    engine.shell(name, ">/cluster/kept");
    await_output(&manager, "volume ls", "- data-1 docker local - in use n1 bound web.1");
    await_output(&manager, "volume ls", "B now - fast docker");
    assert!(manager.refused("volume rm --node n1 fast").contains("fast is in use by task "));
    manager.swarmctl("service remove web");
    await_holder(&storage, None);
    assert!(storage.data("data").join("kept").exists());
    eventually("the end of the nameless volume", || match volumes() {
        2 => Ok(()),
        count => Err(format!("{count} volumes")),
    });
    // An older engine would mount the whole volume.
    if engine.docker("version --format {{.Server.APIVersion}}").as_str() < "1.45" {
        let part = "--mount source=data-1,target=/data,volume-subpath=part";
        create(&manager, &format!("--name part --restart-condition none {part}"), &[IMAGE]);
        await_end(&manager, "part", "REJECTED", "/data needs Docker Engine 26");
    }
    engine.docker("volume create foreign");
    assert!(manager.refused("volume rm --node n1 foreign").contains("volume foreign not found"));
    manager.swarmctl("volume rm --node n1 data-1 fast");
    assert_eq!(engine.docker("volume ls --quiet"), "foreign");
    engine.docker("volume rm foreign");
    check_block_volume(&manager, &engine, &storage);
    clear(&manager, &engine);
}

/// The device has a number for local use and no driver, so an access that is allowed finds nothing.
fn check_block_volume(manager: &Daemon, engine: &Engine, storage: &Storage) {
    manager.swarmctl("volume create disk -d folders --secret password=login --type block");
    let path = storage.data("disk");
    eventually("the volume", || fs::remove_dir(&path).map_err(|error| error.to_string()));
    mknod(&path, SFlag::S_IFBLK, Mode::S_IRWXU, makedev(60, 0)).expect("root may create devices");
    create(manager, "--name db --mount type=cluster,source=disk,target=/disk,readonly", &[IMAGE]);
    let name = &await_containers(manager, engine, "db", 1)[0];
    for (script, expected) in [("cat /disk", "No such device"), (">/disk", "not permitted")] {
        let error = engine.try_shell(name, script).expect_err("it has no driver");
        assert!(error.contains(expected), "{script}: {error}");
    }
    manager.swarmctl("service remove db");
    await_holder(storage, None);
}
