//! Secrets and configs in containers, under an engine and under `swarmd` as the leader.

use std::{fs, path::Path};

use super::{await_containers, await_statuses, await_task, beside, clear, create, start_worker};
use crate::{
    daemon::{Daemon, eventually},
    docker_engine::{Engine, IMAGE},
};

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn secrets_and_configs_are_files_in_memory() {
    let mut engine = Engine::isolated();
    engine.found();
    let mut worker = start_worker(&engine, &engine);
    let file = engine.folder().join("payload");
    fs::write(&file, "open sesame").expect("a file");
    engine.docker(&format!("secret create key {}", file.display()));
    fs::write(&file, r#"{{.Service.Name}}: {{secret "key.txt"}}"#).expect("a file");
    engine.docker(&format!("config create --template-driver golang page {}", file.display()));
    engine.docker(&format!(
        "service create --detach --no-resolve-image --name web --constraint node.hostname==w1 \
         --secret source=key,target=key.txt,uid=1000,gid=1001,mode=0400 \
         --config source=page,target=/etc/page {IMAGE}"
    ));
    let name = eventually("a container", || {
        let names = engine.running("web")?;
        names.first().cloned().ok_or_else(|| worker.log())
    });
    let secret = "/run/secrets/key.txt";
    assert_eq!(engine.shell(&name, &format!("stat -c %a/%u/%g {secret}")), "400/1000/1001");
    assert_eq!(engine.shell(&name, &format!("stat -f -c %T {secret}")), "tmpfs");
    assert_eq!(engine.shell(&name, &format!("cat {secret}")), "open sesame");
    assert_eq!(engine.shell(&name, "cat /etc/page"), "web: open sesame");
    engine.try_shell(&name, &format!(">{secret}")).expect_err("it is read-only");

    let found = engine.inspect(&name);
    let mounts = found["Mounts"].as_array().expect("a list");
    let sources: Vec<_> = mounts.iter().filter_map(|mount| mount["Source"].as_str()).collect();
    assert_eq!(sources.len(), 2, "{mounts:?}");
    assert!(sources.iter().all(|source| Path::new(source).exists()), "{mounts:?}");

    // A new daemon has no secrets until a manager sends them, and the container runs on.
    worker.kill();
    worker.spawn();
    engine.docker("service scale --detach web=2");
    eventually("a second container", || match engine.running("web")?.len() {
        2 => Ok(()),
        count => Err(format!("{count} containers\n{}", worker.log())),
    });
    assert!(engine.running("web").is_ok_and(|names| names.contains(&name)), "it is the same");
    engine.docker("service rm web");
    engine.await_clean();
    let left: Vec<_> = sources.iter().filter(|source| Path::new(source).exists()).collect();
    assert!(left.is_empty(), "{left:?}");
    drop(worker);
    engine.relaunch_remapped();
    engine.found();
    check_own_leader(&engine, &file);
}

/// Checks a cluster of `swarmd`. Only `--executor docker` uses the engine, which is in swarm mode.
/// Its containers have other users than the machine.
fn check_own_leader(engine: &Engine, file: &Path) {
    let mut manager = Daemon::at(beside(engine, "node-1"));
    manager.launch_with(&["--executor", "docker"]);
    for (kind, data) in [("secret", "hidden"), ("config", "shown")] {
        fs::write(file, data).expect("a file");
        manager.swarmctl(&format!("{kind} create {kind} --file {}", file.display()));
    }
    let flags = "--name own --restart-condition none --config config \
                 --secret source=secret,uid=1000,mode=0400";
    create(&manager, flags, &[IMAGE]);
    let name = &await_containers(&manager, engine, "own", 1)[0];
    let script = "cat /run/secrets/secret /config; stat -c :%a/%u /run/secrets/secret";
    assert_eq!(engine.shell(name, script), "hiddenshown:400/1000");

    let found = engine.inspect(name);
    let source = Path::new(found["Mounts"][0]["Source"].as_str().expect("a mount"));
    assert!(source.exists(), "{found}");
    engine.docker(&format!("kill {name}"));
    await_task(&manager, "own", "FAILED");
    assert!(!source.exists(), "the files end with the task, before its container: {found}");

    create(&manager, "--name process --command true", &["host"]);
    await_statuses(&manager, "process", 1, ("err", "no node can run image host"));
    clear(&manager, engine);
}
