//! Network namespaces. A thread that enters one ends afterwards, so no other code runs in it by mistake.

use std::{
    fs::{self, File},
    io,
    os::fd::AsRawFd,
    panic::resume_unwind,
    path::Path,
    thread,
};

use nix::{
    mount::{MntFlags, MsFlags, mount, umount2},
    sched::{CloneFlags, setns, unshare},
    sys::statfs::{NSFS_MAGIC, fstatfs},
};

use super::{Describe, ignore_absent};

/// The network namespace of the calling thread.
pub(crate) const OWN: &str = "/proc/thread-self/ns/net";

fn on_thread<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    let mut result = None;
    run_on_thread(Box::new(|| result = Some(work())))?;
    result.expect("the thread has run the work")
}

/// Not generic, so that the start of a thread is compiled only once.
fn run_on_thread(work: Box<dyn FnOnce() + Send + '_>) -> io::Result<()> {
    thread::scope(|scope| {
        let thread = thread::Builder::new().name("network".to_owned()).spawn_scoped(scope, work)?;
        thread.join().unwrap_or_else(|panic| resume_unwind(panic));
        Ok(())
    })
}

/// Runs `work` in a namespace. The sockets that it opens and the programs that it starts stay there.
pub(crate) fn within<T: Send>(
    namespace: &File,
    work: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    on_thread(|| {
        setns(namespace, CloneFlags::CLONE_NEWNET).describe("cannot enter a network namespace")?;
        work()
    })
}

/// Creates a namespace that ends with the returned file.
pub(crate) fn create() -> io::Result<File> {
    on_thread(|| {
        unshare(CloneFlags::CLONE_NEWNET).describe("cannot create a network namespace")?;
        File::open(OWN)
    })
}

/// Opens the namespace at a path, if there is one.
pub(crate) fn open(path: &Path) -> Option<File> {
    let is_namespace =
        |file: &File| fstatfs(file).is_ok_and(|it| it.filesystem_type() == NSFS_MAGIC);
    File::open(path).ok().filter(is_namespace)
}

/// Keeps a namespace at a path, where `ip netns` finds it.
pub(crate) fn keep(namespace: &File, path: &Path) -> io::Result<()> {
    let what = format!("cannot keep a network namespace at {}", path.display());
    path.parent().map_or(Ok(()), fs::create_dir_all).describe(&what)?;
    File::create(path).describe(&what)?;
    let source = format!("/proc/self/fd/{}", namespace.as_raw_fd());
    mount(Some(&*source), path, None::<&str>, MsFlags::MS_BIND, None::<&str>).describe(&what)
}

/// Reverts [`keep`].
pub(crate) fn release(path: &Path) -> io::Result<()> {
    // `ip netns` mounts the folder on itself, which can double the mounts in it.
    while umount2(path, MntFlags::MNT_DETACH).is_ok() {}
    ignore_absent(fs::remove_file(path)).describe(format_args!("cannot remove {}", path.display()))
}
