//! The data of projects goes back to its snapshots.

use std::{fs, os::unix::fs::PermissionsExt, process::Stdio};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::scene::{Scene, failure_text};
use crate::{
    daemon::{Daemon, eventually},
    printed_remedy::printed,
    swarm::Swarm,
    volume_data::assert_has,
};

#[test]
#[ignore = "long, and needs root: --include-ignored"]
fn project_goes_back_to_the_snapshot_that_the_user_selects() {
    let scene =
        Scene { manager: &Daemon::start(), folder: &tempfile::tempdir().expect("a folder") };
    scene.deploy("shop", "");
    scene.set_row("shop", "first");

    scene.init_saves_all_and_writes_the_recovery_file();
    let first_time = scene.newest_printed_time();
    scene.set_row("shop", "second");
    scene.run("swarmctl -p shop backup run");
    scene.set_row("shop", "unsaved");

    scene.fetch_writes_only_a_whole_new_private_file(&first_time);
    scene.restore_changes_nothing_without_consent_or_snapshot();
    scene.restore_from_another_project_leaves_that_alone();
    scene.restore_at_a_printed_time_sets_the_present_files_aside(&first_time);
    scene.plain_restic_opens_the_repository();
}

impl Scene<'_> {
    fn init_saves_all_and_writes_the_recovery_file(&self) {
        let report = self.init();

        assert_has(&report, "saved project shop: shop_data");
        assert_has(&report, "saved the state of the cluster");
        assert_has(&report, "Keep recovery.json outside the cluster");
        assert_has(&report, "(Europe/Berlin)");
        assert_eq!(self.mode_of("recovery.json"), 0o600);
    }

    fn mode_of(&self, name: &str) -> u32 {
        self.path(name).metadata().expect("the file exists").permissions().mode() & 0o777
    }

    fn newest_printed_time(&self) -> String {
        let listing = self.run("cd shop && swarmctl backup ls");
        let mut rows = listing.lines().skip_while(|line| !line.starts_with("Snapshot")).skip(2);

        let time = rows.next().and_then(|row| row.split(' ').next());
        time.unwrap_or_else(|| panic!("no snapshot in {listing}")).to_owned()
    }

    fn fetch_writes_only_a_whole_new_private_file(&self, first_time: &str) {
        self.run("swarmctl backup fetch shop_data/row");
        assert_eq!((&*self.read("row"), self.mode_of("row")), ("second", 0o600));

        let earlier = format!("swarmctl backup fetch shop_data/row --at {first_time}");
        assert_has(&self.fail(&earlier), "already exists");
        assert_eq!(self.run(&format!("{earlier} -o - 2>/dev/null")), "first");

        self.fail("mkdir empty && cd empty && swarmctl backup fetch shop_data/missing");
        assert_eq!(self.run("ls -A empty"), "");
    }

    fn restore_changes_nothing_without_consent_or_snapshot(&self) {
        let report = self.fail("cd shop && swarmctl restore");
        assert_has(&report, "shop_data");
        assert_has(&report, "nothing was changed: add --yes");

        assert_has(&self.fail("swarmctl -p shop restore --yes --at 2020-01-01"), "no snapshot");
        assert_eq!(self.row("shop"), "unsaved");
    }

    fn restore_from_another_project_leaves_that_alone(&self) {
        self.deploy("staging", "");
        let tasks = self.run("swarmctl -p shop ps --format {{.TaskID}}");

        self.run("swarmctl -p staging restore --from shop --yes");

        assert_eq!(self.row("staging"), "second");
        assert_eq!(self.row("shop"), "unsaved");
        assert_eq!(self.run("swarmctl -p shop ps --format {{.TaskID}}"), tasks);
    }

    fn restore_at_a_printed_time_sets_the_present_files_aside(&self, first_time: &str) {
        let report = self.run(&format!("cd shop && swarmctl restore db --at {first_time} --yes"));

        assert_has(&report, first_time);
        assert_eq!(self.row("shop"), "first");
        assert_eq!(self.row("staging"), "second");

        let volumes = fs::read_dir(self.manager.state().join("volumes")).expect("a folder");
        let mut rows = volumes.flatten().flat_map(|volume| fs::read(volume.path().join("row")));
        assert!(rows.any(|row| row == b"unsaved"), "{report}");
    }

    fn plain_restic_opens_the_repository(&self) {
        let line = r#"eval "$(swarmctl backup env project-shop --recovery-file recovery.json)" &&
            restic --no-cache --no-lock ls latest"#;

        assert_has(&self.run(line), "/row");
    }
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn restore_outlives_its_client_and_the_leader() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut swarm = Swarm::of(3);
    let leader = swarm.await_reachable(3);
    let follower = swarm.managers.remove((leader + 1) % 3);
    let leader = swarm.managers.iter_mut().find(|one| one.hostname() == format!("m{}", leader + 1));

    let scene = Scene { manager: &follower, folder: &folder };
    let pin = format!(
        "deploy: {{placement: {{constraints: [node.hostname=={}]}}}},",
        follower.hostname()
    );
    scene.deploy("shop", &pin);
    scene.set_row("shop", "saved");
    scene.init();
    scene.set_row("shop", "unsaved");

    scene.write("hold", "");
    let start = |line: &str| {
        let mut shell = scene.shell(&format!("exec {line}"));
        shell.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("bash starts")
    };
    let client = start("swarmctl -p shop restore --yes");
    eventually("a restore that stops the task", || {
        scene.path("stopping").exists().then_some(()).ok_or_else(|| follower.log())
    });

    kill(Pid::from_raw(client.id().cast_signed()), Signal::SIGTERM).expect("it runs");
    let report = failure_text(&client.wait_with_output().expect("it ends"));
    assert_has(&report, "the restore goes on");

    let id = report.split_whitespace().last().expect("the ID of the restore");
    let watcher = start(&printed(&report, "--follow").replace("ID", id));
    leader.expect("it is one of the others").kill();
    fs::remove_file(scene.path("hold")).expect("it exists");

    let outcome = watcher.wait_with_output().expect("it ends");
    assert!(outcome.status.success(), "{outcome:?}");
    assert_eq!(scene.row("shop"), "saved");
}

#[test]
#[ignore = "long, and needs root: --include-ignored"]
fn volume_stays_left_out_by_day_although_writers_are_only_stopped() {
    let scene =
        Scene { manager: &Daemon::start(), folder: &tempfile::tempdir().expect("a folder") };
    scene.run(
        r#"flags="--wait --mount source=data,target=$PWD/mount"
        swarmctl service create --name old --sticky require $flags host sleep 7302
        swarmctl service rm old
        swarmctl service create --name new --mode global $flags host sleep 7302"#,
    );
    let item = || {
        let sets = scene.listing("--all")["sets"].take();
        let mut all = sets.as_array().into_iter().flatten().map(|set| set["items"][0].clone());
        all.find(|item| item["label"] == "data").expect("the volume is listed")
    };

    scene.run(r#"swarmctl backup init --writers stop --interval 5s "$PWD/destination""#);
    let by_hand = item();
    let by_day = eventually("a further attempt", || {
        Some(item()).filter(|later| *later != by_hand).ok_or_else(String::new)
    });

    assert_has(&by_day["omission"].to_string(), "only a global service uses it");
}
