//! `cluster backup --pause` saves the data of running containers, and never leaves them paused.

use std::{env, fs, os::unix::fs::PermissionsExt};

use super::project_machine::Machine;
use crate::{
    daemon::{eventually, swarmctl},
    volume_data::assert_has,
};

const BACKUP: &str =
    "cluster backup --volumes --pause --require-complete --passphrase-file pass saved";
const RESTORE: &str = "volume restore --replace --passphrase-file pass saved";

fn deploy(keys: &str) -> Machine {
    let machine = Machine::start();
    machine.write("pass", "secret");
    machine.write("db", "tables");
    machine.write_services(&format!("web: {{<<: *quick, network_mode: none, {keys}}}"));

    machine.run("up");
    machine
}

fn start_time(machine: &Machine) -> String {
    machine.engine.inspect(&machine.container("web"))["State"]["StartedAt"].to_string()
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn pause_saves_volumes_folders_and_journals_without_a_restart() {
    let check = "healthcheck: {test: 'true', interval: 200ms, retries: 1}";
    let machine = deploy(&format!("{check}, volumes: [data:/data, ./pg:/pg, ./db:/app/db]"));
    machine.shell("web", "printf a >/data/f; printf b >/pg/f; printf c >/app/db-wal");
    let started = start_time(&machine);

    assert_has(&machine.run(BACKUP), "its containers were paused for");

    assert_eq!(start_time(&machine), started);
    assert!(!machine.run("ps").contains("paused"));
    machine.shell("web", "for file in /data/f /pg/f /app/db-wal; do printf mistake >$file; done");

    assert_has(&machine.run(RESTORE), "the backup is from 20");
    assert_eq!(machine.shell("web", "cat /data/f /pg/f /app/db-wal"), "abc");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn service_that_must_not_be_paused_is_stopped_with_the_reason() {
    let machine = deploy("volumes: [data:/data]");

    for (setting, reason) in
        [("backup: stop", "has `backup: stop`"), ("group: pg", "is a member of a group")]
    {
        machine.write_services(&format!(
            "web: {{<<: *quick, network_mode: none, volumes: [data:/data], x-swarm: {{{setting}}}}}"
        ));
        machine.run("up");
        let started = start_time(&machine);

        assert_has(&machine.run(BACKUP), &format!("instead of pausing them: shop_web {reason}"));

        assert_ne!(start_time(&machine), started);
        fs::remove_file(machine.folder.path().join("saved")).expect("the backup");
    }
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn containers_continue_if_the_daemon_is_killed_during_their_pause() {
    let mut machine = deploy("volumes: [data:/data]");
    let container = machine.container("web");
    relaunch_with_tar_that_hangs_in_a_pause(&mut machine);
    let await_state = |machine: &Machine, wanted: &str| {
        eventually(wanted, || {
            let state = machine.engine.inspect(&container)["State"]["Status"].to_string();
            if state.contains(wanted) { Ok(()) } else { Err(state) }
        });
    };

    let mut backup = swarmctl(&machine.manager.socket(), &Vec::from_iter(BACKUP.split(' ')));
    let mut backup = backup.current_dir(machine.folder.path()).spawn().expect("swarmctl starts");
    await_state(&machine, "paused");
    assert!(!machine.run("ps").contains("paused"));

    machine.manager.kill();

    await_state(&machine, "running");
    assert!(!backup.wait().expect("it ends").success());
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn new_folder_is_not_saved_while_a_container_runs_on_the_old_one() {
    let machine = deploy("volumes: [./pg:/pg]");
    machine.shell("web", "printf rows >/pg/table");
    machine.run("restart");
    machine.rename("pg", "pg.old");
    machine.write("pg/readme", "from a clone");

    // The run starts on the new folder, so the node records that one.
    machine.run("run --rm -T web true");

    assert_has(
        &machine.try_run(BACKUP).expect_err("it lacks the rows"),
        "was replaced since its tasks started",
    );
}

/// Only the copy during a pause is exact, and so has no option that tolerates changed files. It ends with the daemon.
fn relaunch_with_tar_that_hangs_in_a_pause(machine: &mut Machine) {
    let script = "#!/bin/sh\ncase \"$*\" in *no-file-changed*|--version) exec /bin/tar \"$@\";; esac\n\
                  while kill -0 $PPID 2>/dev/null; do sleep 0.1; done\n";
    machine.write("bin/tar", script);
    let programs = machine.folder.path().join("bin");
    fs::set_permissions(programs.join("tar"), PermissionsExt::from_mode(0o755))
        .expect("the script");

    machine.manager.kill();
    let mut command = machine.manager.command();
    command.env("PATH", format!("{}:{}", programs.display(), env::var("PATH").expect("a path")));
    machine.manager.spawn_command(command);

    eventually("the volume of the node", || {
        let listed = machine.manager.try_swarmctl("volume ls")?;
        if listed.contains("newest") { Ok(()) } else { Err(listed) }
    });
}
