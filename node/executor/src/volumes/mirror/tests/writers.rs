//! Writes that leave the stamp of a file as it is, and writers that never rest.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use super::*;

/// Fewer files are flushed one by one, and more with their whole file system.
#[test]
fn write_through_mmap_to_a_dirty_page_is_noticed() {
    for count in [1, 300] {
        let mut pair = Pair::new(&format!("seq {count} | xargs truncate -s 4096"));
        let mut program = Program::start(&pair.source());
        program.run("maps = [mmap.mmap(os.open(name, os.O_RDWR), 0) for name in os.listdir()]");
        program.run("for map in maps: map[0] = 1");
        pair.pass();

        pair.await_next_tick();
        program.run("for map in maps: map[0] = 2");
        pair.pass();

        pair.assert_equal();
    }
}

#[test]
fn write_through_mmap_on_a_tmpfs_is_noticed() {
    let mut pair = Pair::new("");
    let memory = TempDir::new_in("/dev/shm").unwrap();
    pair.layout.folder = Some(memory.path().to_owned());
    shell(memory.path(), "truncate -s 4096 file");
    let mut program = Program::start(memory.path());
    program.run("map = mmap.mmap(os.open('file', os.O_RDWR), 0); map[0] = 1");
    pair.pass();

    program.run("map[0] = 2");
    pair.pass();

    assert_eq!(fs::read(pair.copy().join("file")).unwrap()[0], 2);
}

#[test]
fn file_that_is_open_for_direct_writes_is_read_in_each_pass() {
    let mut pair = Pair::new("seq 10000 >file");
    if !pair.can_trust() {
        return;
    }
    let mut program = Program::start(&pair.source());
    program.run("file = os.open('file', os.O_RDWR | os.O_DIRECT); page = mmap.mmap(-1, 4096)");
    pair.pass();
    assert!(pair.pass().unsettled_bytes > 0);

    program.run("os.pwrite(file, page, 4096)");
    pair.pass();
    pair.assert_equal();

    program.run("os.close(file)");
    assert_eq!(pair.pass().unsettled_bytes, 0);
}

/// Recent kernels give a file a finer time once it was looked at, so the second write is made to the copy instead.
#[test]
fn file_from_the_present_tick_is_compared_although_its_stamp_is_the_same() {
    let quiet = QuietInstant::now();
    let mut pair = Pair::new("echo old >file");
    pair.try_pass(Some(quiet), &pair.effort()).unwrap();

    shell(&pair.copy(), "echo OLD >file");

    assert!(pair.pass().has_changed);
    pair.assert_equal();
}

#[test]
fn nothing_is_trusted_without_an_instant_at_which_no_write_ran() {
    let mut pair = Pair::new("echo text >file");

    assert_eq!(pair.try_pass(None, &pair.effort()).unwrap().settled_bytes, 0);
}

#[test]
fn pass_after_a_storm_of_changes_is_exact() {
    let mut pair = Pair::new("mkdir ../outside; echo secret >../outside/secret");
    let mut program = Program::start(&pair.source());
    let storm = "for n in range(20): \
        os.makedirs('a/b'); open('a/b/f', 'w').write('x' * n * 9999); os.link('a/b/f', 'a/g'); \
        os.rename('a', 'c'); os.symlink('../outside', 'a'); os.truncate('c/g', 5); \
        os.remove('a'); open('a', 'w').write('y'); os.rename('a', f'kept{n}'); \
        os.remove('c/b/f'); os.rename('c/g', f'moved{n}'); os.removedirs('c/b')";
    let has_ended = AtomicBool::new(false);

    thread::scope(|scope| {
        scope.spawn(|| {
            for _ in 0..30 {
                program.run(storm);
            }
            has_ended.store(true, Ordering::Relaxed);
        });

        for _ in (0..10_000).take_while(|_| !has_ended.load(Ordering::Relaxed)) {
            pair.try_pass(Some(QuietInstant::now()), &pair.effort()).unwrap();
            assert!(!has_own_entry(&pair.copy().join("a"), "secret"));
        }
    });
    pair.pass();

    pair.assert_equal();
}

/// Whether a folder that is no link has an entry.
fn has_own_entry(folder: &Path, name: &str) -> bool {
    !folder.is_symlink() && folder.join(name).exists()
}
