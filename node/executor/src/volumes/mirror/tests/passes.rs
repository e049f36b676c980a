//! What a pass makes of each kind of entry, and of each change between two passes.

use std::os::unix::net::UnixListener;

use rustix::fs::{XattrFlags, removexattr, setxattr};

use super::*;
use crate::volumes::mirror::pass::prune_links;

const ALL_KINDS: &str = "mkdir -p deep/er empty locked; echo text >deep/er/file; : >nothing
    seq 200000 >large; ln large deep/second; ln -s ../nowhere/ link; mkfifo pipe
    echo a >locked/file; chmod 444 locked/file; chmod 555 locked; chmod 4750 nothing
    printf x >\"$(printf 'odd\\n\\377')\"; touch -h -d '1999-01-01 00:00:00.123456789' link empty .";

#[test]
fn mirror_has_the_archive_of_its_source() {
    let mut pair = Pair::new(ALL_KINDS);
    UnixListener::bind(pair.source().join("socket")).unwrap();

    pair.pass();

    pair.assert_equal();
    assert!(!pair.copy().join("socket").exists());
}

#[test]
fn each_change_reaches_the_mirror() {
    let mut pair = Pair::new(ALL_KINDS);
    pair.pass();

    for change in [
        "echo more >>deep/er/file",
        "truncate -s 300000 large",
        "chmod 600 nothing; chmod 700 empty",
        "chmod u+w locked locked/file; echo b >locked/file; chmod a-w locked locked/file",
        "ln -sfn ../nowhere link",
        "mv deep/er moved",
        "rm -r moved pipe",
        "rm nothing; mkdir nothing; echo inner >nothing/file",
        "rm -r nothing; ln -s empty nothing",
        "rm nothing; echo again >nothing",
        // The same size and the same time of modification.
        "touch -r nothing empty; echo AGAIN >nothing; touch -r empty nothing",
    ] {
        pair.change(change);

        assert!(pair.pass().has_changed, "{change}");
        pair.assert_equal();
    }
}

#[test]
fn files_that_look_alike_follow_their_swapped_folders() {
    let mut pair = Pair::new("mkdir a b; echo 1 >a/f; echo 2 >b/f; touch -r a/f b/f");
    pair.pass();

    pair.change("mv a c; mv b a; mv c b");
    pair.pass();

    pair.assert_equal();
}

#[test]
fn hard_links_are_joined_and_separated() {
    let mut pair = Pair::new("mkdir a b; echo 1 >a/f; echo 2 >other");
    pair.pass();

    for change in [
        "ln a/f b/f",
        // The file in the other folder is not read again.
        "mv b c",
        "echo 3 >>c/f",
        "rm c/f; echo 4 >c/f",
        "ln -f other a/f; ln -f other c/f",
        "rm a/f c/f",
    ] {
        pair.change(change);
        pair.pass();
        pair.assert_equal();
    }

    let mirror = pair.top.path().join("store/mirror");
    prune_links(&mirror).unwrap();
    assert_eq!(shell(&mirror, "ls links"), "");
}

#[test]
fn holes_stay_holes_and_new_ones_are_punched() {
    let mut pair = Pair::new("seq 100000 >file; truncate -s 1G file; echo end >>file");
    assert!(pair.pass().bytes < 16 << 20);

    pair.change("fallocate --punch-hole --offset 8192 --length 65536 file");
    pair.pass();

    shell(pair.top.path(), "cmp --bytes 2000000 source/file store/mirror/data/file");
    assert_eq!(shell(&pair.copy(), "tail -c 4 file"), "end\n");
    assert!(pair.copy().join("file").metadata().unwrap().blocks() * 512 < 16 << 20);
}

/// Lists them sorted, because an archive has them in the order in which they were set.
fn extended_attributes(folder: &Path) -> String {
    let script = "import os, sys
for path in sorted(sys.argv[1:]):
    print(path, [(name, os.getxattr(path, name)) for name in sorted(os.listxattr(path))])";
    shell(folder, &format!("find . | xargs python3 -c '{script}'"))
}

#[test]
fn extended_attributes_are_set_and_removed() {
    let mut pair = Pair::new("mkdir folder; echo text >file");
    let set = |name: &str, attribute: &str, value: &[u8]| {
        setxattr(pair.source().join(name), attribute, value, XattrFlags::empty()).unwrap();
    };
    set("file", "user.mark", b"1");
    set("folder", "user.mark", b"2");

    // The older file has no access list, but its copy inherits one whenever it is created.
    let mut default_list = vec![2, 0, 0, 0];
    for (tag, id) in [(1, u32::MAX), (2, 7), (4, u32::MAX), (0x10, u32::MAX), (0x20, u32::MAX)] {
        default_list.extend([tag, 0, 7, 0].into_iter().chain(id.to_le_bytes()));
    }
    set("folder", "system.posix_acl_default", &default_list);
    pair.pass();
    assert_eq!(extended_attributes(&pair.copy()), extended_attributes(&pair.source()));

    pair.change("mv file folder/; echo text >folder/new");
    removexattr(pair.source().join("folder"), "user.mark").unwrap();
    pair.pass();

    assert_eq!(extended_attributes(&pair.copy()), extended_attributes(&pair.source()));
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn owners_and_devices_are_kept() {
    let mut pair = Pair::new(
        "echo a >file; ln -s file link; mknod device c 1 3; chown -h 7:8 . *; chmod 6755 file",
    );
    pair.pass();
    pair.assert_equal();

    pair.change("chown 9 file; chmod 6755 file; rm device; mknod device c 1 5");
    pair.pass();

    pair.assert_equal();
}

#[test]
fn link_in_place_of_a_folder_is_followed_on_neither_side() {
    let mut pair = Pair::new("mkdir ../outside; echo secret >../outside/file");
    let outside = pair.top.path().join("outside");
    pair.change(&format!("ln -s {} place", outside.display()));
    let before = archive_of(&outside);
    pair.pass();
    pair.assert_equal();

    pair.change("rm place; mkdir place; echo mine >place/file");
    pair.pass();

    pair.assert_equal();
    assert_eq!(archive_of(&outside), before);
}

#[test]
fn only_changed_files_look_changed_to_restic() {
    let mut pair = Pair::new(&format!("{ALL_KINDS}; echo old >changed; echo same >rewritten"));
    pair.pass();
    let copy = pair.copy();
    let stamps =
        |names: &[&str]| Vec::from_iter(names.iter().map(|name| restic_stamp(&copy.join(name))));
    let unchanged = ["large", "nothing", "link", "deep/er/file", "rewritten"];
    let unchanged_before = stamps(&unchanged);
    let changed_before = stamps(&["changed"]);

    pair.change("cp -p changed time; echo new >changed; touch -r time changed");
    pair.change("cp -p rewritten time; mv time rewritten");
    // After a restart of the daemon, everything is compared.
    pair.index = None;
    pair.pass();

    assert_eq!(stamps(&unchanged), unchanged_before);
    assert_ne!(stamps(&["changed"]), changed_before);
}

#[test]
fn trusted_files_are_not_read_again() {
    let mut pair = Pair::new("for name in $(seq 300); do echo text >$name; done");
    let first = pair.pass();

    let second = pair.pass();

    assert!(!second.has_changed);
    assert_eq!(second.bytes, first.bytes);
    assert_eq!(second.settled_bytes + second.unsettled_bytes == 0, pair.can_trust());
}

#[test]
fn mirror_without_an_index_is_repaired() {
    let mut pair = Pair::new(ALL_KINDS);
    pair.pass();

    // A power cut can leave any old or new part, also under the right size and time.
    let damage = "touch -r large time; dd if=/dev/zero of=large bs=4096 count=1 conv=notrunc
        touch -r time large; rm -r deep/er; mkdir -p stale/folder";
    shell(&pair.copy(), damage);
    pair.index = None;
    pair.pass();

    pair.assert_equal();
}

#[test]
fn single_file_is_laid_out_with_its_journals() {
    let mut pair = Pair::new("echo rows >db; echo recent >saved; echo other >unrelated");
    let files = [("file", "db"), ("file-wal", "saved")];
    let files = files.map(|(name, source)| (name.into(), pair.source().join(source)));
    pair.layout = Layout { folder: None, files: files.into() };

    pair.pass();
    assert_eq!(shell(&pair.copy(), "grep . *"), "file:rows\nfile-wal:recent\n");

    pair.layout.files.pop_last();
    pair.pass();
    assert_eq!(shell(&pair.copy(), "ls"), "file\n");
}

#[test]
fn source_around_the_mirrors_does_not_mirror_them() {
    let mut pair = Pair::new("echo text >file");
    pair.layout.folder = Some(pair.top.path().to_owned());

    pair.pass();

    assert_eq!(shell(&pair.copy(), "ls"), "clock\nsource\n");
}

#[test]
fn cancelled_pass_copies_nothing_more() {
    let mut pair = Pair::new("echo text >file");
    let effort = pair.effort();
    effort.cancel();

    assert!(matches!(pair.try_pass(None, &effort), Err(Fault::Cancelled)));
    assert!(!pair.copy().join("file").exists());
}

#[test]
fn missing_source_is_no_empty_one() {
    let mut pair = Pair::new("echo text >file");
    fs::remove_dir_all(pair.source()).unwrap();

    assert!(matches!(pair.try_pass(None, &pair.effort()), Err(Fault::Unreadable { .. })));

    pair.layout =
        Layout { folder: None, files: [("file".into(), pair.top.path().join("db"))].into() };
    assert!(matches!(pair.try_pass(None, &pair.effort()), Err(Fault::Unreadable { .. })));
}
