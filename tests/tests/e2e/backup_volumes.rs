//! Backups with volumes, and what replaces the data of a running service.
//!
//! The service `db` has the volumes `data` and `log`. Each start of a task adds a line to `log/runs`.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::{
    daemon::Daemon,
    volume_data::{assert_has, said},
    volumes::{await_text, create},
    workloads::shell,
};

/// A node that runs `db`, and a folder for the backup.
struct Scene<'s> {
    node: &'s Daemon,
    folder: &'s Path,
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn data_is_replaced_only_on_request_and_only_by_a_whole_backup() {
    let folder = tempfile::tempdir().expect("a folder");
    let node = Daemon::start();
    let scene = Scene { node: &node, folder: folder.path() };

    scene.start_service();
    scene.second_writer_gets_a_warning();
    scene.backup_without_volumes_counts_them();
    scene.backup_to_a_pipe_stops_the_task_once();
    scene.truncated_backup_changes_nothing();
    scene.backup_with_a_changed_byte_changes_nothing();
    scene.restore_keeps_living_data();
    scene.restore_with_replace_sets_living_data_aside();
    scene.import_with_replace_restarts_the_task();
}

impl Scene<'_> {
    fn start_service(&self) {
        let top = self.folder.display();
        fs::write(self.folder.join("pass"), "secret").expect("a file");
        self.node.swarmctl(
            "service create --name web --replicas 0 \
             --mount type=bind,source=/srv/uploads,target=/u host true",
        );

        let flags = format!(
            "--name db --sticky require --mount source=data,target={top}/d \
             --mount source=log,target={top}/l --workdir {top}/l"
        );
        create(self.node, &flags, "echo run >>runs; exec sleep 7231");
        self.await_starts(1);
        fs::write(self.path("data/row"), "saved").expect("a file");

        // This puts the middle of a backup into the archive of `log`, far behind that of `data`.
        self.shell(&format!("head -c 500000 /dev/urandom >{}", self.path("log/noise").display()));
    }

    fn second_writer_gets_a_warning(&self) {
        let create = "service create --dry-run --name copy --sticky require \
                      --mount source=data,target=/d host true";
        assert_has(&said(self.node, create), "service copy: db also writes to volume data");
    }

    fn backup_without_volumes_counts_them(&self) {
        let report = said(self.node, &self.line("cluster backup", "objects"));
        assert_has(&report, "omits the data of 2 volumes");
    }

    fn backup_to_a_pipe_stops_the_task_once(&self) {
        let report =
            self.shell("swarmctl cluster backup --volumes --stop --passphrase-file pass - >whole");
        assert_has(&report, "the backup lacks bind mount ");

        self.await_starts(2);
        fs::write(self.path("data/row"), "newer").expect("a file");
    }

    fn truncated_backup_changes_nothing(&self) {
        self.shell("head -c -1 whole >cut");

        assert_has(&self.node.refused(&self.line("volume restore --replace", "cut")), "cut off");
        assert_eq!(self.row_in("data"), "newer");
    }

    fn backup_with_a_changed_byte_changes_nothing(&self) {
        let mut backup = fs::read(self.folder.join("whole")).expect("the backup");
        let middle = backup.len() / 2;
        backup[middle] ^= 1;
        fs::write(self.folder.join("changed"), backup).expect("a file");

        let error = self.node.refused(&self.line("volume restore --replace", "changed"));

        assert_has(&error, "it is damaged");
        assert_eq!(self.row_in("data"), "newer");
        self.await_starts(2);
    }

    fn restore_keeps_living_data(&self) {
        assert_has(
            &said(self.node, &self.line("volume restore", "whole")),
            "kept volumes data, log",
        );
        assert_eq!(self.row_in("data"), "newer");
    }

    fn restore_with_replace_sets_living_data_aside(&self) {
        let report = said(self.node, &self.line("volume restore --replace", "whole data"));

        assert_eq!(self.row_in("data"), "saved");
        assert_eq!(self.row_in(set_aside(&report)), "newer");
        assert_has(&report, "`--replace data log`");
        // The volume `log` was not named, so it keeps the earlier starts.
        self.await_starts(3);
    }

    fn import_with_replace_restarts_the_task(&self) {
        let node = self.node.hostname();
        let report = self.shell(&format!(
            "printf imported >row; tar cz row | swarmctl volume import data --replace --node {node}"
        ));

        assert_eq!(self.row_in("data"), "imported");
        assert_eq!(self.row_in(set_aside(&report)), "saved");
        self.await_starts(4);
    }

    /// Completes a command with the passphrase and the path of a backup.
    fn line(&self, command: &str, backup: &str) -> String {
        let top = self.folder.display();
        format!("{command} --passphrase-file {top}/pass {top}/{backup}")
    }

    fn shell(&self, script: &str) -> String {
        shell(self.node, &format!("cd {}; {script}", self.folder.display()))
    }

    fn path(&self, in_volumes: &str) -> PathBuf {
        self.node.state().join("volumes").join(in_volumes)
    }

    fn row_in(&self, volume: &str) -> String {
        fs::read_to_string(self.path(volume).join("row")).expect("the row")
    }

    #[track_caller]
    fn await_starts(&self, count: usize) {
        await_text(self.node, &self.path("log/runs"), &"run\n".repeat(count));
    }
}

/// Returns the volume that a command has named as the place of the earlier files of `data`.
fn set_aside(report: &str) -> &str {
    let mut words = report.split([' ', ';', '\n']);
    words.find(|word| word.starts_with("data.before-")).expect(report)
}
