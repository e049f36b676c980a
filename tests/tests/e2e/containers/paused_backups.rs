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

use super::{
    freezer::{Freezer, FreezerSwitch, SlowVolume, check_freezer},
    project_machine::Machine,
};
use crate::{
    daemon::{eventually, eventually_after, processes, swarmctl},
    docker_engine::IMAGE,
    volume_data::assert_has,
};

const BACKUP: &str = "cluster backup --volumes --require-complete --passphrase-file pass saved";
const EXPORT: &str = "volume export shop_data --output data.tar";
const RESTORE: &str = "volume restore --replace --passphrase-file pass saved";

/// After this time, `swarm-thaw` ends a pause.
const PAUSE_MAX: Duration = Duration::from_secs(30);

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
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn pause_saves_volumes_folders_and_journals_without_a_restart() {
    let check = "healthcheck: {test: 'true', interval: 200ms, retries: 1}";
    let machine = deploy(&format!("{check}, volumes: [data:/data, ./pg:/pg, ./db:/app/db]"));
    machine.shell("web", "printf a >/data/f; printf b >/pg/f; printf c >/app/db-wal");
    let started = start_time(&machine);

    assert_has(&machine.run(BACKUP), "its containers were paused for");

    assert_eq!(start_time(&machine), started);
    assert!(!machine.run("ps").contains("paused"));
    let mirrors = machine.manager.state().join("worker/mirrors");
    eventually("no mirror", || match fs::read_dir(&mirrors).expect("their folder").next() {
        Some(left) => Err(format!("{left:?}")),
        None => Ok(()),
    });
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
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn export_has_the_files_of_one_moment_without_a_restart() {
    let check = "healthcheck: {test: 'true', interval: 5s, retries: 1}";
    let machine = deploy(&format!("{check}, volumes: [data:/data]"));
    let started = start_time(&machine);
    let container = machine.container("web");
    let writer = "while :; do n=$((n+1)); echo $n 1<>/data/first; echo $n 1<>/data/second; done";
    machine.engine.try_words(&["exec", "--detach", &container, "sh", "-c", writer]).expect("exec");
    eventually("a commit", || machine.engine.try_shell(&container, "test -s /data/second"));
    eventually("a healthy container", || check_healthy(&machine, &container));

    assert_eq!(machine.run(EXPORT).trim(), "");

    // Traefik drops a container that its engine calls unhealthy, as it does after `docker pause`.
    check_healthy(&machine, &container).expect("it keeps its health");
    let events = machine.engine.docker("events --since 1h --until=-1s --format {{.Action}}");
    assert_has(&events, "health_status: healthy");
    assert!(!events.contains("pause") && !events.contains("unhealthy"), "{events}");

    let second = exported_number(&machine, "second");
    assert!([second, second + 1].contains(&exported_number(&machine, "first")));
    assert_eq!(start_time(&machine), started);
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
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
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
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
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn data_that_suits_no_pause_is_saved_in_a_stop_with_the_reason() {
    let mut machine = deploy("volumes: [data:/data]");

    let slow = SlowVolume::before_the_pause(&machine);
    let reason = "a copy of the changing data takes more than 10s";
    assert_has(&machine.run(BACKUP), &format!("instead of pausing them: {reason}"));
    fs::remove_file(machine.folder.path().join("saved")).expect("the backup");
    drop(slow);

    relaunch_with_program(&mut machine, "du", DU_THAT_FINDS_A_PEBIBYTE);
    let reason = "a copy of 1073741824 MiB does not fit on the disk";
    assert_has(&machine.run(BACKUP), &format!("instead of pausing them: {reason}"));
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn copy_is_discarded_if_another_container_has_run_during_the_pause() {
    let machine = deploy("volumes: [data:/data]");
    let (backup, slow) = begin_backup_that_hangs_in_its_pause(&machine, &machine.container("web"));

    machine.engine.docker(&format!("run --network none --volume shop_data:/data {IMAGE} true"));
    drop(slow);

    assert_has(&await_success(backup), "instead of pausing them: a container has started");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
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

        // The runtime refuses the commands that come during a pause.
        while !backups.is_finished() {
            machine.engine.try_docker(&format!("exec --detach {container} true")).ok();
        }
    });
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn containers_continue_if_the_daemon_is_killed_during_their_pause() {
    let mut machine = deploy("volumes: [data:/data]");
    let container = machine.container("web");
    let (mut backup, _slow) = begin_backup_that_hangs_in_its_pause(&machine, &container);
    let tasks = machine.run("ps");
    assert!(!tasks.contains("paused") && !tasks.contains("frozen"), "{tasks}");

    machine.manager.kill();

    eventually("the end of the pause", || check_freezer(&machine, &container, Freezer::Thawed));
    assert!(!backup.wait().expect("it ends").success());

    // The record of that pause is left, and must not end the pause of an operator.
    machine.engine.docker(&format!("pause {container}"));
    machine.manager.launch();

    await_remark(&machine, "the container is paused");
    check_freezer(&machine, &container, Freezer::Frozen).expect("it stays paused");
    machine.engine.docker(&format!("unpause {container}"));
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn next_daemon_ends_a_pause_whose_thawer_was_killed_too() {
    let mut machine = deploy("volumes: [data:/data]");
    let container = machine.container("web");
    let started = start_time(&machine);
    let (mut backup, _slow) = begin_backup_that_hangs_in_its_pause(&machine, &container);

    kill(thawer_of(&machine, &container), Signal::SIGKILL).expect("the thawer runs");
    machine.manager.kill();
    assert!(!backup.wait().expect("it ends").success());
    check_freezer(&machine, &container, Freezer::Frozen).expect("nothing has ended the pause");

    machine.manager.launch();

    eventually("the end of the pause", || check_freezer(&machine, &container, Freezer::Thawed));
    assert_eq!(start_time(&machine), started);

    // A freeze without a record is not the daemon's to end.
    machine.manager.kill();
    let switch = FreezerSwitch::of(&machine, &container);
    fs::write(&switch.file, switch.frozen).expect("the group exists");
    machine.manager.launch();

    await_remark(&machine, "the container is frozen");
    eventually("a problem", || match machine.try_run("cluster status") {
        Err(status) if status.contains("unhealthy") => Ok(()),
        Ok(status) | Err(status) => Err(status),
    });

    fs::write(&switch.file, switch.thawed).expect("the group exists");
    eventually("a task without a remark", || {
        let tasks = machine.manager.try_swarmctl("service ps shop_web --no-trunc")?;
        if tasks.contains("frozen") { Err(tasks) } else { Ok(()) }
    });
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn containers_continue_at_the_limit_if_the_daemon_hangs_during_their_pause() {
    let machine = deploy("volumes: [data:/data]");
    let container = machine.container("web");
    let (backup, slow) = begin_backup_that_hangs_in_its_pause(&machine, &container);
    let daemon = Pid::from_raw(machine.manager.pid());

    kill(daemon, Signal::SIGSTOP).expect("the daemon runs");

    eventually_after(PAUSE_MAX, "the end of the pause", || {
        check_freezer(&machine, &container, Freezer::Thawed)
    });

    drop(slow);
    kill(daemon, Signal::SIGCONT).expect("the daemon exists");
    assert_has(&await_success(backup), "instead of pausing them: the copy was unfinished");
}

/// Returns both outputs of a command.
fn await_success(command: Child) -> String {
    let output = command.wait_with_output().expect("it ends");
    let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();

    assert!(output.status.success(), "{text}");
    text
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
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

fn check_healthy(machine: &Machine, container: &str) -> Result<(), String> {
    let health = machine.engine.inspect(container)["State"]["Health"].take();
    if health["Status"] == "healthy" { Ok(()) } else { Err(health.to_string()) }
}

/// Returns the `swarm-thaw` that has frozen this container. Other tests have theirs.
fn thawer_of(machine: &Machine, container: &str) -> Pid {
    let inspected = machine.engine.inspect(container);
    let id = inspected["Id"].as_str().expect("an ID");

    let thawers =
        processes(|command| matches!(command, ["swarm-thaw", _, group] if group.contains(id)));
    Pid::from_raw(*thawers.first().expect("a thawer"))
}

/// Waits until the status of the task has this remark.
fn await_remark(machine: &Machine, remark: &str) {
    eventually(remark, || {
        let tasks = machine.manager.try_swarmctl("service ps shop_web --no-trunc")?;
        if tasks.contains(remark) { Ok(()) } else { Err(tasks) }
    });
}

/// Returns the running `swarmctl` once the container is paused, and what makes that pause last.
fn begin_backup_that_hangs_in_its_pause(machine: &Machine, container: &str) -> (Child, SlowVolume) {
    let mut slow = SlowVolume::in_the_pause(machine, container);

    let mut command = swarmctl(&machine.manager.socket(), &Vec::from_iter(BACKUP.split(' ')));
    command.current_dir(machine.folder.path()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let backup = command.spawn().expect("swarmctl starts");

    slow.await_hang();
    (backup, slow)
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
