//! What `swarm-backup` does when something is missing, and how the cluster reports that.

use std::{fs, path::Path, process::Command};

use crate::{
    daemon::{Daemon, eventually},
    volume_data::assert_has,
    volumes::create,
    workloads::shell,
};

const PROGRAM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../node/package/swarm-backup.sh");

/// A repository without snapshots, whose passphrase is `passphrase`. Its key has the lowest cost of scrypt, because
/// with a key from `restic init` each call of restic takes half a second.
const EMPTY_REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/data/empty-restic");

/// Returns the command line of `swarm-backup` with the settings in `folder`.
pub(crate) fn backup_program(folder: &Path) -> String {
    format!("SWARM_BACKUP_SETTINGS={}/settings '{PROGRAM}'", folder.display())
}

/// Writes `settings`, followed by those that keep all files in `folder`.
pub(crate) fn write_settings(folder: &Path, settings: &str) {
    let top = folder.display();
    let text = format!(
        "{settings}
        RESTIC_REPOSITORY={top}/offsite
        RESTIC_CACHE_DIR={top}/cache
        RESTIC_PASSWORD_FILE={top}/etc/passphrase
        FOLDER={top}/backups"
    );
    fs::write(folder.join("settings"), text).expect("a file");
}

/// Creates the repository and the passphrase that [`write_settings`] names, as `swarm-backup init` would.
pub(crate) fn copy_empty_repository(folder: &Path) {
    let copied =
        Command::new("cp").args(["-r", EMPTY_REPOSITORY]).arg(folder.join("offsite")).status();
    assert!(copied.expect("cp starts").success());

    fs::create_dir(folder.join("etc")).expect("a folder");
    fs::write(folder.join("etc/passphrase"), "passphrase").expect("a file");
}

fn await_overdue(daemon: &Daemon) {
    eventually("an overdue backup", || {
        let status = shell(daemon, "swarmctl cluster status || true");
        status.contains("backup overdue").then_some(()).ok_or(status)
    });
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
fn broken_dump_neither_counts_as_complete_nor_displaces_a_complete_backup() {
    let folder = tempfile::tempdir().expect("a folder");
    let program = backup_program(folder.path());
    let daemon = Daemon::start();
    write_settings(folder.path(), "DUMPS[db]='echo whole'; OVERDUE_AFTER=1s");
    copy_empty_repository(folder.path());
    shell(&daemon, &format!("{program} init; {program} run"));

    let broken = "DUMPS[db]='echo half; false | cat'; DUMPS[db-empty]=true; KEEP=(--keep-last 1)";
    write_settings(folder.path(), &format!("{broken}; RETRY_AFTER=()"));
    assert_has(&shell(&daemon, &format!("! {program} run")), "the backup is partial");

    await_overdue(&daemon);
    assert_has(&shell(&daemon, &format!("cat $({program} fetch db)")), "whole");
    let others =
        shell(&daemon, &format!("{program} restic snapshots --tag partial --tag unfinished"));
    assert!(others.contains(" /cluster.backup") && !others.contains(" /db"), "{others}");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
fn broken_stream_of_the_cluster_leaves_no_snapshot() {
    let folder = tempfile::tempdir().expect("a folder");
    let program = backup_program(folder.path());
    let daemon = Daemon::start();
    copy_empty_repository(folder.path());

    let killed = "swarmctl() { echo half; echo $* >&2; return 137; }";
    write_settings(folder.path(), &format!("{killed}; RETRY_AFTER=()"));
    let output = shell(&daemon, &format!("! {program} run"));
    assert_has(&output, "nothing was saved");
    assert_has(&output, "--plain-data");
    assert_has(&shell(&daemon, &format!("{program} restic snapshots --json")), "[]");
}

#[test]
fn overdue_backup_is_reported_until_the_next_one() {
    let daemon = Daemon::start();

    for next in ["0", "26h"] {
        daemon.swarmctl("cluster update default --backup-due 1s");
        await_overdue(&daemon);

        daemon.swarmctl(&format!("cluster update default --backup-due {next}"));
        eventually("no overdue backup", || {
            let status = shell(&daemon, "swarmctl cluster status || true");
            (!status.contains("backup overdue")).then_some(()).ok_or(status)
        });
    }
}

#[test]
fn complete_backup_may_lack_only_what_is_read_or_saved_elsewhere() {
    let daemon = Daemon::start();
    let flags = "--name db --replicas 0 --mount type=bind,source=/srv/shop/pg,target=/pg \
        --mount type=bind,source=/srv/conf,target=/conf,readonly";
    create(&daemon, flags, "true");

    let passphrase = daemon.state().with_file_name("passphrase");
    fs::write(&passphrase, "secret").expect("a file");
    let backup = format!(
        "swarmctl cluster backup --volumes --require-complete --passphrase-file {} - >/dev/null",
        passphrase.display()
    );

    let refusal = shell(&daemon, &format!("{backup} --saved-elsewhere /srv/sh || echo code $?"));
    assert_has(&refusal, "code 3");
    assert_has(&refusal, "can be restored, but lacks bind mount /srv/shop/pg");
    shell(&daemon, &format!("{backup} --saved-elsewhere /srv/shop"));
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
fn new_repository_gets_backups_with_a_pause() {
    let folder = tempfile::tempdir().expect("a folder");
    let program = backup_program(folder.path());
    let daemon = Daemon::start();
    write_settings(folder.path(), "swarmctl() { echo $*; }");

    shell(&daemon, &format!("{program} init; {program} run"));

    let fetched = shell(&daemon, &format!("cat $({program} fetch cluster.backup)"));
    assert_has(&fetched, "--require-complete --pause");
    assert_has(&fetched, "This backup is from 20");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
fn empty_flags_ask_for_a_live_backup() {
    let folder = tempfile::tempdir().expect("a folder");
    let program = backup_program(folder.path());
    let daemon = Daemon::start();
    write_settings(folder.path(), "BACKUP_FLAGS=(); swarmctl() { echo $*; }");
    copy_empty_repository(folder.path());

    shell(&daemon, &format!("{program} run"));

    let fetched = shell(&daemon, &format!("cat $({program} fetch cluster.backup)"));
    assert_has(&fetched, "--require-complete --live --passphrase-file");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
fn set_up_neither_keeps_a_wrong_repository_nor_buries_earlier_backups() {
    let folder = tempfile::tempdir().expect("a folder");
    let top = folder.path().display();
    let program = backup_program(folder.path());
    let daemon = Daemon::start();
    copy_empty_repository(folder.path());

    let from_windows = format!(
        "\u{feff}systemctl() {{ echo systemctl $*; }}\r\nRESTIC_CACHE_DIR={top}/cache\r\n\r\n\
         RESTIC_PASSWORD_FILE={top}/etc/passphrase\r\nFOLDER={top}/backups\r\n"
    );
    fs::write(folder.path().join("settings"), from_windows).expect("a file");
    let set_up = format!("{program} init {top}/offsite");
    let misspelt = format!("! {program} init {top}/settings/offsite");
    assert_has(&shell(&daemon, &misspelt), "cannot create the repository");
    assert_has(&shell(&daemon, &set_up), "The backup is complete");
    assert_has(&shell(&daemon, &misspelt), "names another repository");

    let new_cluster = Daemon::start();
    let refusal = shell(&new_cluster, &format!("! {set_up}"));
    assert_has(&refusal, "has backups of another cluster");
    assert!(!refusal.contains("systemctl"), "{refusal}");
}
