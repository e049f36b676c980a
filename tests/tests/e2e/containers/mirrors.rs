//! The backups that a cluster makes by itself keep a mirror of each volume, while its disk has room.

use std::{
    fs,
    path::{Path, PathBuf},
};

use nix::mount::{MntFlags, MsFlags, mount, umount2};

use super::project_machine::Machine;
use crate::daemon::eventually;

const INODES: usize = 200;

/// A file system for the mirrors alone, so that the free space of this machine does not matter.
struct MirrorDisk(PathBuf);

impl MirrorDisk {
    fn mount(folder: &Path) -> Self {
        let options = format!("size=1g,mode=700,nr_inodes={INODES}");
        let mounted =
            mount(Some("tmpfs"), folder, Some("tmpfs"), MsFlags::empty(), Some(&*options));

        mounted.expect("it can be mounted");
        Self(folder.to_owned())
    }

    fn await_count_of_mirrors(&self, expected: usize) {
        eventually("that many mirrors", || {
            match fs::read_dir(&self.0).expect("it exists").count() {
                count if count == expected => Ok(()),
                count => Err(count.to_string()),
            }
        });
    }
}

impl Drop for MirrorDisk {
    fn drop(&mut self) {
        umount2(&self.0, MntFlags::MNT_DETACH).ok();
    }
}

/// Returns a machine after its first backup.
fn deploy() -> (Machine, MirrorDisk) {
    let machine = Machine::start();
    let disk = MirrorDisk::mount(&machine.manager.state().join("worker/mirrors"));
    machine.write_services("web: {<<: *quick, network_mode: none, volumes: [data:/data]}");
    machine.run("up");
    machine.shell("web", "printf old >/data/changed; printf same >/data/kept; : >/data/deleted");

    machine.run(&format!("backup init {}", machine.folder.path().join("destination").display()));
    (machine, disk)
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn second_snapshot_has_the_changes_and_the_mirror_ends_with_its_volume() {
    let (machine, disk) = deploy();
    disk.await_count_of_mirrors(1);

    // Neither the size nor the time of modification tells restic of this change.
    let change =
        "busybox touch -r changed deleted; printf new >changed; busybox touch -r deleted changed";
    machine.shell("web", &format!("cd /data; {change}; rm deleted"));
    machine.run("backup run");
    machine.shell("web", "rm /data/*");
    machine.run("restore --yes");

    assert_eq!(machine.shell("web", "cd /data; echo *; cat *"), "changed kept\nnewsame");
    machine.run("down -v --yes");
    disk.await_count_of_mirrors(0);
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn filling_disk_loses_its_mirror_and_the_nightly_backup_still_only_pauses() {
    let (machine, disk) = deploy();
    let start_time =
        || machine.engine.inspect(&machine.container("web"))["State"]["StartedAt"].take();
    let started = start_time();

    let take_inode = |_| tempfile::tempfile_in(&disk.0).expect("an inode is free");
    let _others = Vec::from_iter((0..INODES * 85 / 100).map(take_inode));
    disk.await_count_of_mirrors(0);

    machine.run("backup run");

    assert_eq!(start_time(), started);
    disk.await_count_of_mirrors(0);
}
