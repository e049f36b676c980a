//! The disk as one incarnation of its member uses it, until the next crash.

use std::{cell::RefCell, io, ops::Range, rc::Rc, time::Duration};

use futures_util::{FutureExt, future::LocalBoxFuture};
use rand::RngExt;

use super::{
    super::{Disk, File},
    DirectoryChange, DiskOperation, DiskState, FileState,
};

/// How often a long sync checks whether the disk has become faster.
const HUNG_SYNC_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The disk as one incarnation of its member uses it.
#[derive(Clone)]
pub struct Mount {
    pub(super) disk: Rc<RefCell<DiskState>>,
    pub(super) incarnation: u64,
}

impl Mount {
    fn if_mounted<T>(&self, then: impl FnOnce(&mut DiskState) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.disk.borrow_mut();
        if state.incarnation == self.incarnation {
            then(&mut state)
        } else {
            Err(io::Error::other("this life of the member is over"))
        }
    }

    /// As [`Mount::if_mounted`], for operations that change the disk.
    fn change<T>(&self, then: impl FnOnce(&mut DiskState) -> io::Result<T>) -> io::Result<T> {
        self.if_mounted(|state| {
            match &mut state.behavior.changes_until_off {
                None => {}
                Some(0) => return Err(io::Error::other("the power is off")),
                Some(left) => *left -= 1,
            }
            state.changes += 1;
            then(state)
        })
    }

    /// Waits for the duration of a sync and then runs it.
    fn sync(
        &self,
        then: impl FnOnce(&mut DiskState) -> io::Result<()> + 'static,
    ) -> LocalBoxFuture<'static, io::Result<()>> {
        let mount = self.clone();
        async move {
            let time = mount.if_mounted(|state| {
                let Range { start, end } = state.behavior.sync_time;
                Ok(if start < end { state.random.random_range(start..end) } else { start })
            })?;
            mount.wait_for_sync(time).await?;
            mount.change(then)
        }
        .boxed_local()
    }

    /// Waits for the duration of a sync in steps, so that a hanging sync ends soon after a test has
    /// made the disk faster again.
    async fn wait_for_sync(&self, mut duration: Duration) -> io::Result<()> {
        let mut waited = Duration::ZERO;
        while waited < duration {
            let step = (duration - waited).min(HUNG_SYNC_POLL_INTERVAL);
            tokio::time::sleep(step).await;
            waited += step;

            let sync_time = self.if_mounted(|state| Ok(state.behavior.sync_time.clone()))?;
            // An empty range stands for the fixed duration `start`.
            let longest_sync = sync_time.end.max(sync_time.start);
            duration = duration.min(longest_sync);
        }
        Ok(())
    }

    fn handle(&self, file: u64) -> Box<dyn File> {
        Box::new(Handle { mount: self.clone(), file })
    }
}

impl Disk for Mount {
    fn list(&self) -> io::Result<Vec<String>> {
        self.if_mounted(|state| Ok(state.names.keys().cloned().collect()))
    }

    fn create(&self, name: &str, bytes: u64) -> io::Result<Box<dyn File>> {
        self.change(|state| {
            state.room_for(bytes)?;
            let file = state.next_file();
            let mut contents = FileState::default();
            contents.write(0, &vec![0; usize::try_from(bytes).expect("it fits in memory")]);
            state.files.insert(file, contents);
            let name = name.to_owned();
            state.names.insert(name.clone(), file);
            state.unsynced_names.push(DirectoryChange::Link { name, file });
            Ok(self.handle(file))
        })
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        self.if_mounted(|state| match state.names.get(name) {
            Some(file) => Ok(self.handle(*file)),
            None => Err(io::ErrorKind::NotFound.into()),
        })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.change(|state| {
            let file = state.names.remove(from).ok_or(io::ErrorKind::NotFound)?;
            state.names.insert(to.to_owned(), file);
            let (from, to) = (from.to_owned(), to.to_owned());
            state.unsynced_names.push(DirectoryChange::Move { from, to, file });
            Ok(())
        })
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.change(|state| {
            state.names.remove(name).ok_or(io::ErrorKind::NotFound)?;
            state.unsynced_names.push(DirectoryChange::Unlink { name: name.to_owned() });
            Ok(())
        })
    }

    fn sync_directory(&self) -> LocalBoxFuture<'static, io::Result<()>> {
        self.sync(DiskState::sync_names)
    }
}

struct Handle {
    mount: Mount,
    file: u64,
}

impl Handle {
    fn contents<T>(&self, then: impl FnOnce(&mut FileState) -> io::Result<T>) -> io::Result<T> {
        self.mount.if_mounted(|state| {
            then(state.files.get_mut(&self.file).expect("files are never dropped"))
        })
    }
}

impl File for Handle {
    fn len(&self) -> io::Result<u64> {
        self.contents(|contents| Ok(contents.bytes.len() as u64))
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.mount.if_mounted(|state| state.check(DiskOperation::Read))?;
        self.contents(|contents| {
            let start = usize::try_from(offset).unwrap_or(usize::MAX);
            let bytes = start
                .checked_add(buffer.len())
                .and_then(|end| contents.bytes.get(start..end))
                .ok_or(io::ErrorKind::UnexpectedEof)?;
            buffer.copy_from_slice(bytes);
            Ok(())
        })
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let offset = usize::try_from(offset).expect("it fits in memory");
        self.mount.change(|state| {
            state.check(DiskOperation::Write)?;
            let length = state.files[&self.file].bytes.len();
            state.room_for((offset + bytes.len()).saturating_sub(length) as u64)
        })?;
        self.contents(|contents| {
            contents.write(offset, bytes);
            Ok(())
        })
    }

    fn sync(&self) -> LocalBoxFuture<'static, io::Result<()>> {
        let number = self.contents(|contents| Ok(contents.written)).unwrap_or(0);
        let file = self.file;
        self.mount.sync(move |state| state.sync_file(file, number))
    }
}
