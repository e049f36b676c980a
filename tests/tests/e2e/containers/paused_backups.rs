//! `cluster backup` and `volume export` save the data of running containers in a pause, and never leave them paused.

use std::{
    env, fs,
    os::unix::fs::PermissionsExt,
    process::{Child, Command, Stdio},
    thread,
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::project_machine::Machine;
use crate::{
    daemon::{eventually, eventually_after, swarmctl},
    docker_engine::IMAGE,
    volume_data::assert_has,
};

const BACKUP: &str = "cluster backup --volumes --require-complete --passphrase-file pass saved";
const EXPORT: &str = "volume export shop_data --output data.tar";
const RESTORE: &str = "volume restore --replace --passphrase-file pass saved";

/// After this time, `swarm-thaw` ends a pause.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Only the copy during a pause goes to a file and is exact. It hangs until the daemon ends.
const TAR_THAT_HANGS_IN_A_PAUSE: &str = r#"#!/bin/sh
case "$*" in *no-file-changed*) exec /bin/tar "$@" ;; esac
[ -f /dev/stdout ] || exec /bin/tar "$@"
while kill -0 $PPID 2>/dev/null; do sleep 0.1; done
"#;

/// The first copy that goes to a file is the trial.
const TAR_THAT_HANGS_IN_A_TRIAL: &str = r#"#!/bin/sh
[ -f /dev/stdout ] && exec sleep 60
exec /bin/tar "$@"
"#;

const DU_THAT_FINDS_A_PEBIBYTE: &str = "#!/bin/sh\necho $((1 << 40)) folder\n";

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

/// Returns the number in a file of the archive `data.tar`.
fn exported_number(machine: &Machine, file: &str) -> u64 {
    let mut tar = Command::new("tar");
    tar.args(["-xOf", "data.tar", "--wildcards", &format!("*{file}")]);
    let output = tar.current_dir(machine.folder.path()).output().expect("tar starts");

    String::from_utf8_lossy(&output.stdout).trim().parse().expect("a number")
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn export_has_the_files_of_one_moment_without_a_restart() {
    let machine = deploy("volumes: [data:/data]");
    let started = start_time(&machine);
    let container = machine.container("web");
    let writer = "while :; do n=$((n+1)); echo $n 1<>/data/first; echo $n 1<>/data/second; done";
    machine.engine.try_words(&["exec", "--detach", &container, "sh", "-c", writer]).expect("exec");
    eventually("a commit", || machine.engine.try_shell(&container, "test -s /data/second"));

    assert_eq!(machine.run(EXPORT).trim(), "");

    let second = exported_number(&machine, "second");
    assert!([second, second + 1].contains(&exported_number(&machine, "first")));
    assert_eq!(start_time(&machine), started);
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn volume_of_an_outside_container_is_copied_only_with_live() {
    let machine = deploy("volumes: [data:/data]");
    let started = start_time(&machine);
    machine.engine.docker(&format!(
        "run --detach --network none --stop-signal KILL --volume shop_data:/data {IMAGE}"
    ));

    for command in [BACKUP, EXPORT] {
        assert_has(&machine.try_run(command).expect_err("it has another writer"), "use --live");
        fs::remove_file(machine.folder.path().join("saved")).ok();

        let report = machine.run(&format!("{command} --live"));
        assert_has(&report, "may be inconsistent");
        assert!(!report.contains("paused"), "{report}");
    }
    assert_eq!(start_time(&machine), started);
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
fn data_that_suits_no_pause_is_saved_in_a_stop_with_the_reason() {
    let mut machine = deploy("volumes: [data:/data]");

    for (program, script, reason) in [
        ("tar", TAR_THAT_HANGS_IN_A_TRIAL, "a copy of the data takes more than 10s"),
        ("du", DU_THAT_FINDS_A_PEBIBYTE, "a copy of 1073741824 MiB does not fit on the disk"),
    ] {
        relaunch_with_program(&mut machine, program, script);

        assert_has(&machine.run(BACKUP), &format!("instead of pausing them: {reason}"));

        fs::remove_file(machine.folder.path().join("saved")).expect("the backup");
    }
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn pause_ends_although_commands_keep_starting_in_the_container() {
    let machine = deploy("volumes: [data:/data]");
    let container = machine.container("web");

    thread::scope(|scope| {
        let backups = scope.spawn(|| {
            for _ in 0..5 {
                assert_has(&machine.run(BACKUP), "its containers were paused for");
                fs::remove_file(machine.folder.path().join("saved")).expect("the backup");
            }
        });

        // The engine refuses the commands that come during a pause.
        while !backups.is_finished() {
            machine.engine.try_docker(&format!("exec --detach {container} true")).ok();
        }
    });
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn containers_continue_if_the_daemon_is_killed_during_their_pause() {
    let mut machine = deploy("volumes: [data:/data]");
    let container = machine.container("web");
    let mut backup = begin_backup_that_hangs_in_its_pause(&mut machine, &container);
    assert!(!machine.run("ps").contains("paused"));

    machine.manager.kill();

    eventually("the end of the pause", || check_state(&machine, &container, "running"));
    assert!(!backup.wait().expect("it ends").success());
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn containers_continue_at_the_limit_if_the_daemon_hangs_during_their_pause() {
    let mut machine = deploy("volumes: [data:/data]");
    let container = machine.container("web");
    let backup = begin_backup_that_hangs_in_its_pause(&mut machine, &container);
    let daemon = Pid::from_raw(machine.manager.pid());

    kill(daemon, Signal::SIGSTOP).expect("the daemon runs");

    eventually_after(PAUSE_MAX, "the end of the pause", || {
        check_state(&machine, &container, "running")
    });

    kill(daemon, Signal::SIGCONT).expect("the daemon exists");
    let output = backup.wait_with_output().expect("it ends");
    let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    assert!(output.status.success(), "{text}");
    assert_has(&text, "instead of pausing them: the copy was unfinished");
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

fn check_state(machine: &Machine, container: &str, wanted: &str) -> Result<(), String> {
    let state = machine.engine.inspect(container)["State"]["Status"].to_string();
    if state.contains(wanted) { Ok(()) } else { Err(state) }
}

/// Returns the running `swarmctl` once the container is paused.
fn begin_backup_that_hangs_in_its_pause(machine: &mut Machine, container: &str) -> Child {
    relaunch_with_program(machine, "tar", TAR_THAT_HANGS_IN_A_PAUSE);

    let mut command = swarmctl(&machine.manager.socket(), &Vec::from_iter(BACKUP.split(' ')));
    command.current_dir(machine.folder.path()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let backup = command.spawn().expect("swarmctl starts");

    eventually("the pause", || check_state(machine, container, "paused"));
    backup
}

/// Starts the daemon again, with a script in the place of one program.
fn relaunch_with_program(machine: &mut Machine, program: &str, script: &str) {
    let folder_name = format!("own-{program}");
    machine.write(&format!("{folder_name}/{program}"), script);
    let folder = machine.folder.path().join(folder_name);
    fs::set_permissions(folder.join(program), PermissionsExt::from_mode(0o755))
        .expect("the script");

    machine.manager.kill();
    let mut command = machine.manager.command();
    command.env("PATH", format!("{}:{}", folder.display(), env::var("PATH").expect("a path")));
    machine.manager.spawn_command(command);

    eventually("the volume of the node", || {
        let listed = machine.manager.try_swarmctl("volume ls")?;
        if listed.contains("newest") { Ok(()) } else { Err(listed) }
    });
}
