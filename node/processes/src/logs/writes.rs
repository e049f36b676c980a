//! Tells the readers of logs when a shim has written output, through one inotify instance for all
//! tasks. A user may have only 128 instances by default.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    io,
    mem::MaybeUninit,
    os::fd::OwnedFd,
    path::PathBuf,
    rc::{Rc, Weak},
    time::Duration,
};

use rustix::{
    fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags},
    io::Errno,
};
use tokio::{
    io::{Interest, unix::AsyncFd},
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::sleep,
};

/// The pause after readers were woken, so that they read the lines of a busy task in batches.
const BATCH_DELAY: Duration = Duration::from_millis(50);

/// How many folders wait to be watched. Further readers wait for room.
const REQUESTS_MAX: usize = 256;

/// A folder to watch, and the reader that waits for the result.
type WatchRequest = (PathBuf, oneshot::Sender<io::Result<watch::Receiver<()>>>);

/// The writes to the output folders of one executor.
#[derive(Debug, Default)]
pub(in super::super) struct OutputWrites(RefCell<Weak<InotifyReader>>);

/// The task that reads the events. It ends with the last `FolderWrites`.
#[derive(Debug)]
struct InotifyReader {
    requests: mpsc::Sender<WatchRequest>,
    _task: JoinSet<()>,
}

/// The writes to one folder.
pub(super) struct FolderWrites {
    writes: watch::Receiver<()>,
    _reader: Rc<InotifyReader>,
}

impl OutputWrites {
    /// Reports all writes to the files of a folder from now on.
    pub(super) async fn watch(&self, folder: PathBuf) -> io::Result<FolderWrites> {
        let reader = self.reader()?;
        let (reply, replied) = oneshot::channel();
        // If the task has ended, the reply is dropped with the request.
        reader.requests.send((folder, reply)).await.ok();
        let writes = replied.await.map_err(io::Error::other)??;
        Ok(FolderWrites { writes, _reader: reader })
    }

    fn reader(&self) -> io::Result<Rc<InotifyReader>> {
        let running = self.0.borrow().upgrade().filter(|reader| !reader.requests.is_closed());
        if let Some(reader) = running {
            return Ok(reader);
        }
        let inotify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
        #[expect(deprecated, reason = "its successor is unsafe; an owned descriptor is sound here")]
        let inotify = AsyncFd::with_interest(inotify, Interest::READABLE)?;
        let (requests, received) = mpsc::channel(REQUESTS_MAX);
        let mut task = JoinSet::new();
        task.spawn(async move {
            if let Err(error) = read_events(&inotify, received).await {
                tracing::warn!(%error, "watch of task output failed, retrying");
            }
        });
        let reader = Rc::new(InotifyReader { requests, _task: task });
        self.0.replace(Rc::downgrade(&reader));
        Ok(reader)
    }
}

impl FolderWrites {
    /// Waits for a write since the last call. Returns false if the folder is no longer watched: it
    /// was deleted, or the task that reads the events has failed.
    pub(super) async fn next(&mut self) -> bool {
        self.writes.changed().await.is_ok()
    }
}

/// The readers of each watched folder, by watch descriptor.
type WatchedFolders = BTreeMap<i32, watch::Sender<()>>;

async fn read_events(
    inotify: &AsyncFd<OwnedFd>,
    mut requests: mpsc::Receiver<WatchRequest>,
) -> io::Result<()> {
    let mut folders = WatchedFolders::new();
    loop {
        tokio::select! {
            biased;
            request = requests.recv() => {
                let Some((folder, reply)) = request else { return Ok(()) };
                // A folder that is watched already keeps its descriptor.
                let added = inotify::add_watch(inotify, &folder, WatchFlags::MODIFY);
                let writes = added.map(|added| folders.entry(added).or_default().subscribe());
                reply.send(writes.map_err(io::Error::from)).ok();
            }
            ready = inotify.readable() => {
                let mut ready = ready?;
                if wake_readers(inotify.get_ref(), &mut folders)? {
                    ready.clear_ready();
                }
                sleep(BATCH_DELAY).await;
            }
        }
    }
}

/// Wakes the readers of the folders that have events. Returns whether no event is left: tasks that
/// write all the time must not occupy the thread.
fn wake_readers(inotify: &OwnedFd, folders: &mut WatchedFolders) -> io::Result<bool> {
    /// The default length of the kernel's queue.
    const EVENTS_MAX: usize = 16_384;

    let mut buffer = [MaybeUninit::uninit(); 4096];
    let mut events = inotify::Reader::new(inotify, &mut buffer);
    let (mut written, mut is_empty) = (BTreeSet::new(), false);
    for _ in 0..EVENTS_MAX {
        match events.next() {
            Ok(event) if event.events().contains(ReadFlags::QUEUE_OVERFLOW) => {
                written.extend(folders.keys().copied());
            }
            Ok(event) if event.events().contains(ReadFlags::IGNORED) => {
                folders.remove(&event.wd());
            }
            Ok(event) => drop(written.insert(event.wd())),
            Err(Errno::AGAIN) => {
                is_empty = true;
                break;
            }
            Err(errno) => return Err(errno.into()),
        }
    }
    for descriptor in written {
        if folders.get(&descriptor).is_some_and(|readers| readers.send(()).is_err()) {
            // Its last reader has left.
            folders.remove(&descriptor);
            inotify::remove_watch(inotify, descriptor).ok();
        }
    }
    Ok(is_empty)
}
