//! What `swarm-backup run` does when its repository fails. The tests use the real restic. Functions in the settings
//! take the place of `swarmctl`, and inject the faults.

use std::{
    fs,
    process::{Command, Output},
};

use serde_json::Value;
use tempfile::TempDir;

use crate::{
    nightly_backup::{backup_program, copy_empty_repository, write_settings},
    volume_data::assert_has,
};

/// The backup of the cluster is the text in `CONTENT`. The file `told` shows that the cluster expects the next one.
const FAKE_CLUSTER: &str = r#"
    RETRY_AFTER=(0 0)
    swarmctl() { if [[ $2 == backup ]]; then printf %s "$CONTENT"; else touch told; fi; }"#;

/// `restic tag` does nothing and exits with 0, as it does when it cannot write.
const SILENT_TAG: &str = r#"restic() { [[ $1 == tag ]] || command restic "$@"; }"#;

/// The first call of each of these commands fails in the way that restic does. For `snapshots`, it is the first one
/// after the upload.
const PASSING_FAULTS: &str = r#"
    restic() {
        if [[ $1 != snapshots || -e failed-backup ]] && mkdir "failed-$1" 2>/dev/null; then
            case $1 in
            unlock | backup | dump | tag) return 1 ;;
            snapshots) echo '[]'; return 0 ;;
            esac
        fi
        command restic "$@"
    }"#;

/// The repository has only zeros in place of the data that it has accepted.
const LOST_DATA: &str = r#"
    RETRY_AFTER=()
    restic() {
        command restic "$@" || return
        [[ $1 != backup ]] || shred --force --exact --iterations 0 --zero offsite/data/*/*
    }"#;

/// Deleted snapshots stay, and restic exits with 0, as 0.17 and 0.18 do in an append-only repository.
const APPEND_ONLY: &str = r#"
    restic() {
        mkdir -p offsite/snapshots
        cp -r offsite/snapshots .
        command restic "$@" && cp -rn snapshots offsite
    }"#;

/// Each backup of the cluster adds a line to `uploads`. The first one prints `cut` and exits with `STATUS`, as
/// `swarmctl` does when restic has stopped reading for too long.
const STALL: &str = r#"
    swarmctl() {
        [[ $2 == backup ]] || { touch told; return; }
        echo >>uploads
        if mkdir "stalled-$CONTENT" 2>/dev/null; then printf cut; return "$STATUS"; fi
        printf %s "$CONTENT"
    }"#;

/// Each backup of the cluster adds a line to `uploads`, and is partial.
const NODE_DOWN: &str = r#"swarmctl() { echo >>uploads; printf %s "$CONTENT"; return 3; }"#;

const KEEP_ONE: &str = "KEEP=(--keep-last 1)";

struct Repository {
    folder: TempDir,
}

impl Repository {
    fn new() -> Self {
        let repository = Self { folder: tempfile::tempdir().expect("a folder") };
        copy_empty_repository(repository.folder.path());
        repository.configure("");
        repository
    }

    fn configure(&self, settings: &str) {
        write_settings(self.folder.path(), &format!("{FAKE_CLUSTER}\n{settings}"));
    }

    /// Runs a script in the folder. `swarm-backup` stands for the program with its settings.
    fn shell(&self, script: &str) -> Output {
        let folder = self.folder.path();
        let script = script.replace("swarm-backup", &backup_program(folder));
        Command::new("sh").args(["-ec", &script]).current_dir(folder).output().expect("sh starts")
    }

    #[track_caller]
    fn succeed(&self, script: &str) -> String {
        let output = self.shell(script);
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Makes a backup with this content, which must succeed.
    #[track_caller]
    fn back_up(&self, content: &str, settings: &str) {
        self.configure(&format!("CONTENT={content}\n{settings}"));
        self.succeed("swarm-backup run; rm told");
    }

    /// Makes a backup with this content, which must fail. Returns its errors.
    #[track_caller]
    fn fail_to_back_up(&self, content: &str, settings: &str) -> String {
        self.configure(&format!("CONTENT={content}\n{settings}"));
        let output = self.shell("swarm-backup run");
        assert!(!output.status.success(), "{output:?}");

        self.configure("");
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    /// Adds a snapshot of `cluster.backup` with restic alone.
    fn add_snapshot(&self, content: &str, flags: &str) {
        self.succeed(&format!(
            "printf {content} | swarm-backup restic backup --stdin --stdin-filename cluster.backup {flags}"
        ));
    }

    fn was_cluster_told(&self) -> bool {
        self.folder.path().join("told").exists()
    }

    /// Returns the number of lines in `uploads`, and starts that file again.
    fn take_upload_count(&self) -> usize {
        self.succeed("cat uploads; rm uploads").lines().count()
    }

    /// Returns the content of `cluster.backup` in a snapshot, or in the default one if the ID is empty.
    #[track_caller]
    fn fetch(&self, id: &str) -> String {
        let path = self.succeed(&format!("swarm-backup fetch cluster.backup {id}"));
        fs::read_to_string(path.trim_end()).expect("the downloaded file")
    }

    /// Returns the content of each snapshot with a tag, the oldest first.
    #[track_caller]
    fn contents(&self, tag: &str) -> Vec<String> {
        let listing = self.succeed(&format!("swarm-backup restic snapshots --json --tag {tag}"));
        let snapshots: Vec<Value> = serde_json::from_str(&listing).expect("a list");

        snapshots
            .iter()
            .map(|snapshot| self.fetch(snapshot["id"].as_str().expect("an ID")))
            .collect()
    }
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
fn backup_that_cannot_be_tagged_fails_and_is_finished_by_the_next_run() {
    let repository = Repository::new();
    repository.back_up("monday", "");

    let errors = repository.fail_to_back_up("tuesday", &format!("{SILENT_TAG}\n{KEEP_ONE}"));
    assert_has(&errors, "cannot be tagged");
    assert!(!repository.was_cluster_told());
    assert_eq!(repository.contents("unfinished"), ["tuesday"]);

    repository.back_up("wednesday", "");
    assert_eq!(repository.contents("complete"), ["monday", "tuesday", "wednesday"]);
    assert!(repository.contents("unfinished").is_empty());
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
fn passing_fault_of_each_step_costs_no_backup() {
    let repository = Repository::new();

    repository.back_up("monday", PASSING_FAULTS);

    assert_eq!(repository.contents("complete"), ["monday"]);
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
fn upload_that_a_stall_has_cut_off_is_repeated() {
    let repository = Repository::new();

    repository.back_up("monday", &format!("{STALL}\nSTATUS=1"));
    repository.back_up("tuesday", &format!("{STALL}\nSTATUS=3"));

    assert_eq!(repository.take_upload_count(), 4);
    assert_eq!(repository.contents("complete"), ["monday", "tuesday"]);
    assert_eq!(repository.contents("partial --tag unfinished"), ["cut"]);
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
fn lasting_gap_costs_a_second_upload_only_in_the_first_night() {
    let repository = Repository::new();
    repository.add_snapshot("monday", "--tag complete");

    repository.fail_to_back_up("tuesday", NODE_DOWN);
    assert_eq!(repository.take_upload_count(), 2);

    repository.fail_to_back_up("wednesday", NODE_DOWN);
    assert_eq!(repository.take_upload_count(), 1);
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
fn earlier_backup_is_tagged_even_by_a_run_that_cannot_tag_its_own() {
    let repository = Repository::new();
    let locked_after_upload = r#"
        RETRY_AFTER=()
        restic() {
            [[ $1 != backup ]] || touch "locked-$CONTENT"
            [[ $1 != tag || ! -e locked-$CONTENT ]] && command restic "$@"
        }"#;

    repository.fail_to_back_up("monday", locked_after_upload);
    repository.fail_to_back_up("tuesday", locked_after_upload);

    assert_eq!(repository.fetch(""), "monday");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
fn bad_note_is_named_and_deleting_it_ends_the_failures() {
    let repository = Repository::new();
    let note = "backups/.untagged/run-1798761600-42-1";
    repository.add_snapshot("monday", "--tag unfinished,run-1798761600-42-1");
    repository.succeed(&format!("mkdir -p backups/.untagged; touch {note}"));

    assert_has(&repository.fail_to_back_up("tuesday", "KEEP=()"), note);

    repository.succeed(&format!("rm {note}"));
    repository.back_up("wednesday", "KEEP=()");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
fn run_fails_if_fetch_would_take_a_snapshot_of_a_former_host_name() {
    let repository = Repository::new();
    repository.add_snapshot("future", "--host former --tag complete --time '2200-01-01 00:00:00'");

    assert_has(&repository.fail_to_back_up("monday", "RETRY_AFTER=()"), "check the clock");

    assert!(!repository.was_cluster_told());
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
fn dump_gets_the_variables_of_the_settings_whatever_their_names() {
    let repository = Repository::new();
    let settings = "host=db.internal; name=shop; notes=none; readonly port=5432
        DUMPS[db]='echo $host $port $name $notes'";

    repository.back_up("monday", settings);

    assert_eq!(repository.succeed("cat $(swarm-backup fetch db)"), "db.internal 5432 shop none\n");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
fn backup_that_cannot_be_read_back_is_not_complete() {
    let repository = Repository::new();

    assert_has(&repository.fail_to_back_up("monday", LOST_DATA), "cannot be read from snapshot");

    assert!(!repository.was_cluster_told());
    assert!(repository.contents("complete").is_empty());
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
fn append_only_repository_gets_complete_backups_and_its_setting_is_named() {
    let repository = Repository::new();
    repository.back_up("monday", &format!("{APPEND_ONLY}\nKEEP=()"));

    let errors = repository.fail_to_back_up("tuesday", &format!("{APPEND_ONLY}\n{KEEP_ONE}"));

    assert_has(&errors, "if the repository is append-only, set KEEP=()");
    assert!(repository.was_cluster_told());
    assert_eq!(repository.contents("complete"), ["monday", "tuesday"]);
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
fn old_snapshots_are_deleted_whatever_the_variables_call_the_host() {
    let repository = Repository::new();
    repository.add_snapshot("neighbour", "--host neighbour --tag complete");
    let settings = format!("RESTIC_HOST=shop; HOSTNAME=alias; {KEEP_ONE}");

    repository.back_up("monday", &settings);
    repository.back_up("tuesday", &settings);

    repository.configure("");
    assert_eq!(repository.contents("complete"), ["neighbour", "tuesday"]);
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
fn snapshot_from_a_wrong_clock_does_not_displace_the_new_one() {
    let repository = Repository::new();
    repository.add_snapshot("future", "--tag complete --time '2200-01-01 00:00:00'");

    assert_has(&repository.fail_to_back_up("monday", KEEP_ONE), "check the clock");

    assert_eq!(repository.contents("complete"), ["monday", "future"]);
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
fn policy_that_keeps_nothing_is_not_applied() {
    let repository = Repository::new();

    repository.fail_to_back_up("monday", "KEEP=(--keep-tag misspelt)");

    assert_eq!(repository.contents("complete"), ["monday"]);
}

/// The snapshots have the tags that 0.5.0 gave them. The unfinished one is whole, but nothing says so.
#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
fn snapshots_of_the_last_release_stay_until_a_complete_backup_replaces_them() {
    let repository = Repository::new();
    repository.add_snapshot("monday", "--tag complete");
    repository.add_snapshot("tuesday", "--tag unfinished,run-1798761600-42");

    assert_has(&repository.fail_to_back_up("", KEEP_ONE), "nothing was saved");
    assert_eq!(repository.fetch(""), "monday");
    assert_eq!(repository.contents("unfinished"), ["tuesday"]);

    repository.back_up("thursday", "KEEP=(--keep-last 1 --max-unused 0)");
    assert_eq!(repository.contents("complete --tag unfinished"), ["thursday"]);
}
