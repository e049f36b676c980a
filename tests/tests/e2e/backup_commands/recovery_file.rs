//! `swarmd restore` and `swarmd inspect` with a recovery file, and what happens to the restic of a daemon.

use std::{env, fs, process::Command, thread, time::Duration};

use serde_json::{Value, json};

use super::scene::Scene;
use crate::{
    backup_storage::processes_in,
    daemon::{Daemon, Place, binary, eventually, eventually_after},
    images::{BLOBS_OF_TWO_LAYERS, archive, await_blobs},
    swarm::{address, node_id},
    volume_data::assert_has,
};

impl Scene<'_> {
    /// Returns all that `swarmd restore` prints, as an error if it fails.
    fn restore_into(&self, daemon: &Daemon, flags: &[&str]) -> Result<String, String> {
        let mut restore = Command::new(binary("swarmd"));
        restore.current_dir(self.folder).args(["restore", "--recovery-file", "recovery.json"]);

        let output = restore.args(flags).arg("-d").arg(daemon.state()).output().expect("it starts");
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(said) } else { Err(said) }
    }

    fn overview(&self) -> Value {
        let line = "swarmd inspect --recovery-file - --format json <recovery.json";
        serde_json::from_str(&self.run(line)).expect("JSON")
    }

    fn standing_of(&self, daemon: &Daemon) -> Value {
        eventually("a leader", || daemon.try_swarmctl("backup ls"));
        Scene { manager: daemon, folder: self.folder }.listing("")["standing"].clone()
    }
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
fn state_returns_with_its_images_once_its_manager_is_off() {
    let folder = &tempfile::tempdir().expect("a folder");
    let mut old = Daemon::start();
    let old_address = address(&old);
    old.swarmctl(&format!("image push {}", archive(folder.path(), &[1, 2])));
    let scene = Scene { manager: &old, folder };
    scene.init();

    let mut new = Daemon::idle();
    let refusal = scene.restore_into(&new, &[]).expect_err("the manager answers");
    assert_has(&refusal, &format!("still answers at {old_address}"));
    assert!(!new.state().exists());

    let overview = scene.overview();
    assert_eq!(overview["answering_managers"], json!([old_address]));
    assert_eq!(overview["manager_node_id"], node_id(&old));

    // The manager of another cluster is no answer.
    old.kill();
    let mut stranger = Daemon::at(Place { address: old_address, ..Place::here("stranger") });
    stranger.launch();
    let scene = Scene { manager: &stranger, folder };
    let list_files = "find destination -printf '%p %s %T@\n' | sort";
    let files = scene.run(list_files);

    // This is what a run leaves that is killed before it has written the key.
    for left in ["raft", "certificates", "images/incoming"] {
        fs::create_dir_all(new.state().join(left)).expect("a folder");
    }
    assert_has(&scene.restore_into(&new, &[]).expect_err("it may be a manager"), "is not empty");
    fs::write(new.state().join("restore.unfinished"), "").expect("a file");

    let report = scene.restore_into(&new, &[]).expect("it is restored");
    assert!(!report.contains("lacks images"), "{report}");
    await_blobs(&new, BLOBS_OF_TWO_LAYERS);
    assert_eq!(scene.run(list_files), files);

    new.launch();
    assert_eq!(scene.standing_of(&new), "BACKUP_STANDING_RESTORED");
}

#[test]
#[ignore = "long, and needs restic: --include-ignored"]
fn snapshot_of_release_0_6_is_restored_if_it_is_the_newest() {
    let folder = &tempfile::tempdir().expect("a folder");
    let old = Daemon::start();
    old.swarmctl(&format!("image push {}", archive(folder.path(), &[1, 2])));
    let scene = Scene { manager: &old, folder };
    let destination = scene.path("destination");
    let keys = json!({"version": 1, "destination": destination, "passphrase": "secret"});
    scene.write("recovery.json", &keys.to_string());
    let save_as = |tag: &str| {
        scene.run(&format!(
            "export RESTIC_REPOSITORY=destination RESTIC_PASSWORD_FILE=pass
            swarmctl cluster backup --volumes --live --plain-data --passphrase-file pass - |
                restic --no-cache backup --stdin --stdin-filename cluster.backup --tag {tag}"
        ))
    };

    scene.run("echo secret >pass; restic --no-cache init -r destination -p pass");
    save_as("partial");
    let mut copy = Daemon::idle();
    assert_has(
        &scene.restore_into(&copy, &[]).expect_err("none is complete"),
        "no complete backup",
    );

    save_as("complete");
    scene.restore_into(&copy, &["--rehearse"]).expect("it is restored");
    await_blobs(&copy, BLOBS_OF_TWO_LAYERS);
    copy.launch();
    assert_eq!(scene.standing_of(&copy), "BACKUP_STANDING_REHEARSAL");

    scene
        .run(r#"rm recovery.json; swarmctl backup init "$PWD/destination" --passphrase-file pass"#);
    assert_eq!(scene.overview()["is_of_release_0_6"], false);
    save_as("complete");
    assert_eq!(scene.overview()["is_of_release_0_6"], true);
}

#[test]
#[ignore = "long, and needs root: --include-ignored"]
fn restic_of_a_killed_daemon_removes_its_lock_and_ends() {
    let folder = &tempfile::tempdir().expect("a folder");
    let mut manager = Daemon::start();
    let scene = Scene { manager: &manager, folder };
    // No buffer takes this much. restic 0.14 cannot remove its lock until it has begun to read.
    let begun = scene.path("begun");
    let dump = format!("head -c 64M /dev/zero; touch {}; sleep 7302", begun.display());
    scene.deploy("shop", &format!("x-swarm: {{backup: {{dump: '{dump}'}}}},"));
    let line = r#"exec swarmctl backup init "$PWD/destination" --writers live &>/dev/null"#;
    let mut init = scene.shell(line).spawn().expect("it starts");

    let locks = scene.path("destination/project-shop/locks");
    let count_locks = || fs::read_dir(&locks).map_or(0, Iterator::count);
    // restic has a low priority, so a busy machine takes long to create the repository.
    eventually_after(Duration::from_secs(240), "the upload of the dump", || {
        fs::metadata(&begun).map_err(|error| error.to_string())
    });
    assert_eq!(count_locks(), 1);
    assert!(!restic_of(&manager).is_empty());

    manager.kill();
    init.kill().ok();
    init.wait().expect("it was started");

    eventually("the end of restic and rclone", || {
        let running = restic_of(&manager);
        running.is_empty().then_some(()).ok_or_else(|| format!("{running:?}"))
    });
    assert_eq!(count_locks(), 0);
}

#[test]
#[ignore = "long, and needs root: --include-ignored"]
fn second_restore_on_a_node_waits_for_its_turn() {
    let folder = &tempfile::tempdir().expect("a folder");
    let top = folder.path().display();
    let mut manager = Daemon::idle();
    let mut command = manager.command();
    command.env("PATH", format!("{top}/bin:{}", env::var("PATH").expect("a path")));
    manager.spawn_command(command);
    eventually("a daemon that answers", || manager.try_swarmctl("node ls"));

    let scene = Scene { manager: &manager, folder };
    let script = format!(
        r#"#!/bin/sh
        case "$*" in *" restore "*) touch {top}/waiting; until [ -e {top}/go ]; do sleep 0.1; done; esac
        PATH=${{PATH#*:}} exec restic "$@""#
    );
    scene.write("script", &script);
    scene.run("install -D script bin/restic");

    let set_rows = |row| ["shop", "blog"].map(|project| scene.set_row(project, row));
    scene.deploy("shop", "");
    scene.deploy("blog", "");
    set_rows("old");
    scene.init();
    set_rows("new");

    // The first restore stands still for longer than the ten seconds that an archive would wait.
    let mut first =
        scene.shell("swarmctl -p shop restore --yes >/dev/null").spawn().expect("it starts");
    eventually("the first restore", || {
        fs::metadata(scene.path("waiting")).map_err(|error| error.to_string())
    });
    let mut second =
        scene.shell("swarmctl -p blog restore --yes >/dev/null").spawn().expect("it starts");
    thread::sleep(Duration::from_secs(20));
    scene.write("go", "");

    assert!(first.wait().expect("it was started").success());
    assert!(second.wait().expect("it was started").success());
    assert_eq!([scene.row("shop"), scene.row("blog")], ["old", "old"]);
}

/// Returns the processes of restic and rclone, which run in private folders of the daemon.
fn restic_of(daemon: &Daemon) -> Vec<i32> {
    processes_in(&daemon.state().join("worker/restic"))
}
