//! The files that an announcement prepares.

use std::{fs, io::ErrorKind, os::unix::fs::MetadataExt};

use rustix::fs::{XattrFlags, getxattr, setxattr};
use tempfile::TempDir;

use super::{TestVolume, layer};
use crate::{
    engine::confinement::Confinement,
    sent_folder::{
        layer::Layer,
        merge::NodeFiles,
        staging::{Staging, check_room},
        volume_files::{NewAccess, VolumeFiles},
    },
};

const OLD: &str = "a=1 b=1 same=1";
const NEW: &str = "a=2 b=2 same=1";

fn prepared_volume() -> TestVolume {
    let volume = TestVolume::filled_with(OLD);
    volume.announce(NEW, false);
    volume.folder.prepare(NEW, &layer(NEW)).unwrap();
    volume
}

fn staged_inodes(volume: &TestVolume) -> Vec<u64> {
    let entries = fs::read_dir(volume.top.path().join("swarm-staged")).into_iter().flatten();
    entries.map(|entry| entry.unwrap().metadata().unwrap().ino()).collect()
}

#[test]
fn prepared_files_stay_outside_the_volume_until_the_task_renames_them() {
    let volume = prepared_volume();
    assert_eq!(volume.files(), OLD);
    let staged = staged_inodes(&volume);

    volume.start("web", NEW);

    assert_eq!(volume.files(), NEW);
    assert!(staged.contains(&volume.data().join("a").metadata().unwrap().ino()));
    assert!(staged_inodes(&volume).is_empty());
}

#[test]
fn space_of_replaced_files_is_freed_only_after_the_change() {
    // The first change keeps the old files, because no image is known to have them.
    let volume = prepared_volume();
    volume.start("web", NEW);
    let replaced = fs::File::open(volume.data().join("a")).unwrap();
    let names = || replaced.metadata().unwrap().nlink();

    let newest = "a=3 b=3 same=1";
    volume.announce(newest, false);
    volume.start("web", newest);
    assert_eq!(names(), 1);
    assert_eq!(volume.data().join("same").metadata().unwrap().nlink(), 1);

    Staging::delete_used(volume.top.path()).unwrap();
    assert_eq!(names(), 0);
}

#[test]
fn file_that_a_task_writes_after_the_preparation_is_not_replaced() {
    let volume = prepared_volume();
    volume.write("a=mine");

    volume.start("web", NEW);

    assert!(volume.files().contains("a=mine"), "{}", volume.files());
}

#[test]
fn files_that_were_prepared_for_another_image_are_not_used() {
    let volume = prepared_volume();
    let newest = "a=3 b=3 same=1";
    volume.announce(newest, false);

    volume.start("web", newest);

    assert_eq!(volume.files(), newest);
}

#[test]
fn files_of_an_interrupted_preparation_are_not_used() {
    let volume = prepared_volume();
    let staged = volume.top.path().join("swarm-staged");
    fs::remove_file(staged.join("image")).unwrap();
    fs::write(staged.join("0"), "").unwrap();

    volume.start("web", NEW);

    assert_eq!(volume.files(), NEW);
}

#[test]
fn damaged_listing_of_a_preparation_is_not_used() {
    let volume = prepared_volume();
    fs::write(volume.top.path().join("swarm-staged/listing"), [0xff; 9]).unwrap();

    volume.start("web", NEW);

    assert_eq!(volume.files(), NEW);
}

#[test]
fn only_the_changed_files_need_room() {
    let layer = layer("changed=1234 same=12345678");
    let is_changed = |path: &[u8]| path == b"changed";

    assert!(check_room(&layer, is_changed, 4).is_ok());
    assert_eq!(check_room(&layer, is_changed, 3).unwrap_err().kind(), ErrorKind::StorageFull);
}

#[test]
fn staged_file_gets_the_access_list_that_its_folder_passes_on() {
    /// Version 2, with entries for the owner, the user 4321, the group, the mask and the others.
    const LIST: &[u8] = b"\x02\0\0\0\
        \x01\0\x06\0\xff\xff\xff\xff\x02\0\x04\0\xe1\x10\0\0\x04\0\x04\0\xff\xff\xff\xff\
        \x10\0\x04\0\xff\xff\xff\xff\x20\0\x04\0\xff\xff\xff\xff";
    let volume = prepared_volume();
    setxattr(volume.data(), "system.posix_acl_default", LIST, XattrFlags::empty()).unwrap();

    volume.start("web", NEW);

    let mut list = [0; LIST.len()];
    getxattr(volume.data().join("a"), "system.posix_acl_access", &mut list[..]).unwrap();
    let entry_of_user = 12..20;
    assert_eq!(list[entry_of_user.clone()], LIST[entry_of_user]);
}

#[test]
fn file_that_is_staged_on_another_file_system_is_copied() {
    let volume = TestVolume::filled_with(OLD);
    let elsewhere = TempDir::new_in("/dev/shm").unwrap();
    let staged = elsewhere.path().join("0");
    fs::write(&staged, "2").unwrap();
    let access = NewAccess { owner: Confinement::default().host_owner(0, 0), mode: 0o640 };

    VolumeFiles::open(&volume.data()).unwrap().move_in(&staged, b"a", access).unwrap();

    assert_eq!(volume.files(), "a=2 b=1 same=1");
    assert_eq!(volume.data().join("a").metadata().unwrap().mode() & 0o777, 0o640);
}

#[test]
fn folder_of_a_task_is_never_exchanged_for_a_staged_file() {
    let volume = TestVolume::filled_with(OLD);
    volume.write("uploads/photo=mine");
    let staged = volume.top.path().join("0");
    fs::write(&staged, "2").unwrap();
    let access = NewAccess { owner: Confinement::default().host_owner(0, 0), mode: 0o644 };

    let moved = VolumeFiles::open(&volume.data()).unwrap().move_in(&staged, b"uploads", access);

    assert_eq!(moved.unwrap_err().kind(), ErrorKind::IsADirectory);
    assert!(volume.files().contains("uploads/photo=mine"));
}

#[test]
fn only_a_folder_with_a_journal_is_searched_for_those_of_its_files() {
    let volume = TestVolume::filled_with("db/app=1 db/app-wal=1 site/index=1");
    let files = VolumeFiles::open(&volume.data()).unwrap();

    assert!(files.may_have_journal_in(b"db"));
    assert!(!files.may_have_journal_in(b"site"));
    assert!(!files.may_have_journal_in(b""));
}

#[test]
fn layer_with_a_repeated_path_is_refused() {
    let source = tempfile::NamedTempFile::new().unwrap();
    let mut archive = tar::Builder::new(tempfile::tempfile().unwrap());
    for _ in 0..2 {
        archive.append_path_with_name(source.path(), "content/a").unwrap();
    }

    let error = Layer(archive.into_inner().unwrap()).listing().unwrap_err();

    assert_eq!(error.to_string(), "it has two entries with the same path");
}
