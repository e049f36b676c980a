//! The data of local volumes on its way between nodes, and into archives. Also the warnings about data that stays
//! behind.
//!
//! The managers are `m1` and `m2`, and the worker is `w1`. The service `db` has the volume `data`.
//! In the test of moves, `db` also has the volume `log`, whose file `runs` gets a line for each
//! start of a task, and `original` is the fingerprint of `data` before the first move.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::Command,
};

use rustix::fs::{XattrFlags, getxattr, setxattr};
use serde_json::json;

use crate::{
    audit::await_line,
    checks::require,
    daemon::{Daemon, Place, eventually, swarmctl},
    dashboard::Ui,
    disks::Mounted,
    monitoring,
    swarm::Swarm,
    volumes::{await_output, await_text, create},
};

/// Identifies the process of the service that leaves its data behind.
const SLEEP_ARGUMENT: &str = "7212";

/// Runs `swarmctl`, which must succeed. Returns its standard error followed by its standard output.
#[track_caller]
pub(crate) fn said(manager: &Daemon, line: &str) -> String {
    let output = manager.run_words(&Vec::from_iter(line.split(' ')));
    let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    assert!(output.status.success(), "{line}: {text}");
    text
}

/// Repeats a call of `swarmctl` until it succeeds, and returns the standard error of that call.
#[track_caller]
pub(crate) fn stderr_once_accepted(manager: &Daemon, line: &str) -> String {
    eventually(line, || {
        let output = manager.run(line);
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        if output.status.success() { Ok(stderr) } else { Err(stderr) }
    })
}

#[track_caller]
pub(crate) fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{text}");
}

/// Runs a script, which must succeed, in a folder. Returns its standard output.
fn shell(folder: &Path, script: &str) -> String {
    let output =
        Command::new("sh").args(["-ec", script]).current_dir(folder).output().expect("a shell");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Returns where a node stores `path`, which begins with the name of a volume, as in `log/runs`.
fn volume_path(node: &Daemon, path: &str) -> PathBuf {
    node.state().join("volumes").join(path)
}

/// Fills a volume with what a careless copy loses: links, a pipe, holes, a name that is not UTF-8,
/// owners, modes and an extended attribute.
fn fill_volume(folder: &Path) {
    fs::create_dir_all(folder.join("deep")).expect("a folder");
    let script = r"
        seq 200000 >deep/file; ln deep/file hard; ln -s /nowhere link; mkfifo pipe
        truncate -s 64M holes; echo end >>holes
        touch $(printf 'a\377')
        chown -hR 4711:4712 .; chmod 4750 hard; chmod 700 .";
    shell(folder, script);
    setxattr(folder.join("hard"), "user.mark", b"a\0\nb", XattrFlags::empty())
        .expect("an attribute");
}

/// Returns the metadata and checksums of the files that `fill_volume` has created, as a text that
/// is equal for a faithful copy. Also checks that the sparse file `holes` is still sparse.
fn fingerprint(folder: &Path) -> String {
    let mut attribute = [0; 4];
    getxattr(folder.join("deep/file"), "user.mark", &mut attribute).expect("the attribute");

    let allocated_blocks = fs::metadata(folder.join("holes")).expect("a file").blocks();
    assert!(allocated_blocks < 1000, "the file is sparse");

    let script = r"find . -printf '%p %y %m %U:%G %n %T@ %l\n' | sort; cksum deep/file holes";
    let metadata_and_checksums = shell(folder, script);
    format!("{metadata_and_checksums}{attribute:?}")
}

/// Creates the service `db` with the volumes `data` and `log`, mounted below `folder`. Each start
/// of a task adds a line to `log/runs`.
fn create_db(manager: &Daemon, folder: &Path) {
    let top = folder.display();
    let mounts = format!(
        "--mount source=data,target={top}/d --mount source=log,target={top}/l --workdir {top}/l"
    );
    let flags = format!("--name db --sticky require --singleton --restart-condition none {mounts}");
    create(manager, &flags, "echo run >>runs; exec sleep 7211");
}

/// Waits until the volume `log` of a node has recorded exactly `count` starts of `db`.
#[track_caller]
fn await_starts(manager: &Daemon, node: &Daemon, count: usize) {
    await_text(manager, &volume_path(node, "log/runs"), &"run\n".repeat(count));
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn move_and_archive_keep_everything_and_overwrite_nothing() {
    let swarm = Swarm::of(2);
    let folder = tempfile::tempdir().expect("a folder");
    let m1 = &swarm.managers[0];
    // All commands go through the second manager.
    let manager = &swarm.managers[1];
    let worker = swarm.worker(Place::here("w1"));

    fill_volume(&volume_path(&worker, "data"));
    let original = fingerprint(&volume_path(&worker, "data"));
    create_db(manager, folder.path());
    await_starts(manager, &worker, 1);

    let advice = said(manager, "node drain w1 --dry-run");
    assert_has(&advice, "`swarmctl volume move data --from w1 --to m");
    move_to_a_small_disk_is_refused(manager);
    move_takes_the_task_and_all_its_volumes(manager, m1, &original);
    drain_moves_volumes_back_and_sets_older_copies_aside(manager, &worker);
    export_stops_a_process_unless_it_is_live(manager, &worker, folder.path());
    import_takes_only_a_whole_archive_into_a_new_volume(manager, m1, folder.path(), &original);
}

fn move_to_a_small_disk_is_refused(m2: &Daemon) {
    // This mounts a file system of only 40 MiB on the folder of the volumes.
    let _small_disk = Mounted::new(&m2.state().join("volumes/"));
    assert_has(&m2.refused("volume move data --to m2"), "MiB are free");
    await_line(m2, &json!({"call": "VolumeData/MoveVolume", "outcome": "FailedPrecondition"}));
}

fn move_takes_the_task_and_all_its_volumes(manager: &Daemon, m1: &Daemon, original: &str) {
    assert_has(&said(manager, "volume move data --to m1"), "moved data log to m1");

    // The task has started once on `w1`, and now on `m1`.
    await_starts(manager, m1, 2);
    assert_eq!(fingerprint(&volume_path(m1, "data")), original);
    await_output(manager, "volume ls --node w1", "data process local - created w1 left behind");
    // The move is in the audit log.
    await_line(manager, &json!({"call": "VolumeData/MoveVolume", "name": "data", "outcome": "OK"}));
}

fn drain_moves_volumes_back_and_sets_older_copies_aside(manager: &Daemon, worker: &Daemon) {
    // The only target left is the worker, which has the copies from before the first move.
    manager.swarmctl("node pause m2");
    let report = said(manager, "node drain m1 --move-volumes --wait");
    assert_has(&report, "Node m1 is drained");
    let services = manager.swarmctl("service ls");
    assert!(!services.contains(" 0/1"), "{services}");
    await_starts(manager, worker, 3);

    // The worker's copy of `log` is renamed to `log.before-…`, and has only the first start.
    let older_copy = report
        .split_whitespace()
        .find(|word| word.starts_with("log.before-"))
        .expect("the older copy");
    await_text(manager, &volume_path(worker, older_copy).join("runs"), "run\n");
}

/// Exports `data` with `--live`, with `--stop`, and without a flag. Leaves the archive `a.tar` in
/// `folder` for the import.
fn export_stops_a_process_unless_it_is_live(manager: &Daemon, worker: &Daemon, folder: &Path) {
    let top = folder.display();
    let warning = said(manager, &format!("volume export data --live -o {top}/a.tar"));
    assert_has(&warning, "may be inconsistent");

    assert_eq!(said(manager, &format!("volume export data --stop -o {top}/a.tar")), "");
    // The stopped task starts again, after its first start and those of the two moves.
    await_starts(manager, worker, 4);

    let notice = said(manager, &format!("volume export data -o {top}/a.tar"));
    assert_has(&notice, "instead of pausing them: only containers can be paused");
    await_starts(manager, worker, 5);
}

/// Imports `a.tar`, which the export has left in `folder`.
fn import_takes_only_a_whole_archive_into_a_new_volume(
    manager: &Daemon,
    m1: &Daemon,
    folder: &Path,
    original: &str,
) {
    let top = folder.display();
    let import = |name, file| format!("volume import {name} --node m1 -i {top}/{file}");
    shell(folder, "gzip -k a.tar");
    manager.swarmctl(&import("new", "a.tar.gz"));
    assert_eq!(fingerprint(&volume_path(m1, "new")), original);

    // A volume with data, a truncated archive and a bad name are refused.
    shell(folder, "head -c 99999 a.tar >cut");
    for (name, file, error) in [
        ("new", "a.tar", "is not empty"),
        ("b", "cut", "tar"),
        ("../b", "a.tar", "the name of a volume"),
    ] {
        assert_has(&manager.refused(&import(name, file)), error);
    }
    assert!(!volume_path(m1, "b").exists(), "a failed import leaves nothing");
}

#[test]
#[ignore = "long, and needs root: --include-ignored"]
fn data_that_stays_behind_is_reported_everywhere() {
    let swarm = Swarm::on(vec![Place { metrics: true, ..Place::here("m1") }]);
    let folder = tempfile::tempdir().expect("a folder");
    let manager = &swarm.managers[0];

    create_service_that_prefers_its_volume(manager, folder.path());
    let _worker = swarm.worker(Place::here("w1"));
    let ui = Ui::start(swarmctl(&manager.socket(), &["ui"]));
    ui.await_text("/volumes", "db.1");

    drain_warns_in_commands_dashboard_and_metrics(manager, &ui);
    return_to_the_data_ends_the_warning(manager);
    sticky_task_waits_for_its_drained_node(manager);
}

fn create_service_that_prefers_its_volume(manager: &Daemon, mount_point: &Path) {
    let top = mount_point.display();
    let line = format!(
        "service create --name db --wait --sticky prefer --mount source=data,target={top} \
         host sleep {SLEEP_ARGUMENT}"
    );

    manager.swarmctl(&line);
}

/// Drains `m1`, where `db` runs. The service only prefers its volume, so its task moves without the volume.
fn drain_warns_in_commands_dashboard_and_metrics(manager: &Daemon, ui: &Ui) {
    assert_has(&said(manager, "node drain m1 --wait"), "db.1 starts elsewhere without its data");

    let warning = "its data in volume data stayed behind on m1";
    assert_has(&said(manager, "service update db --env-add A=b --wait"), warning);
    await_output(manager, "service explain db", warning);

    ui.await_text("/", warning);
    ui.await_text("/volumes", "left behind");
    ui.await_text("/events", "data stayed behind: volume data on m1");
    await_left_behind_metric(manager, 1);
}

/// Sends the task of `db` back to `m1`, where its data has stayed.
fn return_to_the_data_ends_the_warning(manager: &Daemon) {
    manager.swarmctl("node activate m1");
    manager.swarmctl("volume use data --node m1");

    manager.await_processes(SLEEP_ARGUMENT, 1);
    await_left_behind_metric(manager, 0);
}

/// `db` runs with its data on `m1`. Without its setting `sticky`, a drain leaves the
/// task waiting instead of starting it on the worker with an empty volume.
fn sticky_task_waits_for_its_drained_node(manager: &Daemon) {
    manager.swarmctl("service update db --sticky default");
    manager.swarmctl("node drain m1");

    let reason = "volume data is on m1, which is drained; move the data";
    await_output(manager, "service explain db", reason);
}

/// Waits until the metric of data that a service has left behind has this value.
#[track_caller]
fn await_left_behind_metric(manager: &Daemon, value: u32) {
    let is_expected = |line: &str| {
        line.starts_with("swarm_service_data_left_behind{") && line.ends_with(&format!(" {value}"))
    };
    eventually("the metric", || {
        let page = monitoring::get(manager, "/metrics");
        require(page.lines().any(is_expected), page)
    });
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn warning_of_a_removal_passes_through_a_follower() {
    let swarm = Swarm::of(2);
    let folder = tempfile::tempdir().expect("a folder");
    let follower = &swarm.managers[1];

    let mount = format!("--mount source=data,target={}/data", folder.path().display());
    let flags = format!("--name db --sticky require --constraint node.hostname==m1 {mount}");
    create(follower, &flags, "exec sleep 7219");
    follower.await_replicas("db", "1/1");
    follower.swarmctl("node drain m1 --wait");

    let report = stderr_once_accepted(follower, "volume rm data --node m1");

    assert_has(&report, "Warning: tasks had their data in data on m1");
}
