//! One cluster writes to a destination.

use std::process::Command;

use super::scene::Scene;
use crate::{
    daemon::{Daemon, binary, eventually},
    printed_remedy::{output_of, printed},
    volume_data::assert_has,
};

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow: --features slow-tests")]
fn destination_and_recovery_file_belong_to_one_cluster() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut first = Daemon::start();

    let scene = Scene { manager: &first, folder: &folder };
    scene.wrong_destination_does_not_block_the_right_one();
    scene.policy_and_recovery_file_come_from_the_cluster();
    scene.other_destination_needs_consent();
    Scene { manager: &Daemon::start(), folder: &folder }.second_cluster_is_refused();

    first.kill();
    let restored = restored_from(&folder);
    let scene = Scene { manager: &restored, folder: &folder };
    scene.restored_cluster_only_reads_until_it_takes_over();

    first.launch();
    Scene { manager: &first, folder: &folder }.earlier_cluster_stops_writing();
}

fn restored_from(folder: &tempfile::TempDir) -> Daemon {
    let mut daemon = Daemon::idle();
    let mut restore = Command::new(binary("swarmd"));
    restore.current_dir(folder).args(["restore", "--recovery-file", "recovery.json", "-d"]);

    output_of(restore.arg(daemon.state()));
    daemon.launch();
    daemon
}

impl Scene<'_> {
    fn wrong_destination_does_not_block_the_right_one(&self) {
        assert_has(&self.fail("swarmctl backup ls"), "swarmctl backup init");

        self.write("file", "");
        assert_has(&self.fail(r#"swarmctl backup init "$PWD/file/below""#), "not a directory");
        assert!(!self.path("recovery.json").exists());

        self.init();
        assert_eq!(self.run("find . -name '*.pending'"), "");
    }

    fn policy_and_recovery_file_come_from_the_cluster(&self) {
        self.run("swarmctl backup update --keep-monthly 6");
        let policy = &self.listing("")["policy"];
        assert_eq!(policy["retention"]["monthly"], 6);
        assert_eq!(policy["time_zone"], "Europe/Berlin");

        self.run("swarmctl backup recovery-file copy.json");
        assert_eq!(self.read("copy.json"), self.read("recovery.json"));
        assert_has(&self.fail("swarmctl backup recovery-file file"), "already exists");
    }

    fn other_destination_needs_consent(&self) {
        let refusal = self.fail(r#"swarmctl backup init "$PWD/other" --recovery-file other.json"#);

        assert_has(&refusal, "it forgets them");
        assert_has(&refusal, "nothing was changed: add --yes");
        assert!(!self.path("other").exists());
    }

    fn second_cluster_is_refused(&self) {
        let before = self.files_at_destination();

        assert_has(&self.fail(r#"swarmctl backup init "$PWD/destination""#), "another cluster");
        assert_has(&self.fail(r#"swarmctl backup init "$PWD/other""#), "--recovery-file");

        assert_eq!(self.read("recovery.json"), self.read("copy.json"));
        assert_eq!(self.files_at_destination(), before);
    }

    fn files_at_destination(&self) -> String {
        self.run("find destination -type f -exec sha256sum {} + | sort")
    }

    fn restored_cluster_only_reads_until_it_takes_over(&self) {
        let before = self.files_at_destination();
        let refusal = self.fail("swarmctl backup run");
        assert_has(&self.run("swarmctl backup ls"), "swarmctl backup take-over");

        let take_over = printed(&refusal, "take-over");
        assert_has(&self.fail(&take_over), "add --yes");
        assert_eq!(self.files_at_destination(), before);

        self.run(&format!("{take_over} --yes && swarmctl backup run"));
        assert_ne!(self.files_at_destination(), before);
    }

    fn earlier_cluster_stops_writing(&self) {
        eventually("a leader", || self.manager.try_swarmctl("backup ls"));
        let before = self.listing("cluster")["snapshots"].clone();

        assert_has(&self.fail("swarmctl backup run"), "taken the destination over");
        assert_eq!(self.listing("cluster")["snapshots"], before);
        assert_eq!(self.listing("")["standing"], "BACKUP_STANDING_SUPERSEDED");
    }
}
