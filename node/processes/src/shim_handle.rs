//! The daemon's handle on a shim: waits for it, signals it and kills it, whether or not it is a child.

use std::{
    io,
    os::fd::{AsFd, OwnedFd},
    path::Path,
    time::Duration,
};

use node_shim::{ProcessIdentity, STOP_REQUEST};
use rustix::{
    io::Errno,
    process::{Signal, WaitId, WaitIdOptions, pidfd_send_signal, waitid},
};
use tokio::{
    io::{Interest, unix::AsyncFd},
    sync::OwnedSemaphorePermit,
    time::sleep,
};

use super::open_files::OpenFiles;

/// How often a shim without a descriptor is polled, and how long a signal waits before it is retried.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A shim with its identity. A PID alone is not enough, because it can be reused.
#[derive(Debug)]
pub(super) struct ShimHandle {
    identity: ProcessIdentity,
    /// Becomes readable when the shim ends. `None` if no permit for an open file was available.
    process: Option<(AsyncFd<OwnedFd>, OwnedSemaphorePermit)>,
}

impl ShimHandle {
    /// Returns the handle of a child that has just been spawned.
    pub(super) fn spawned(pid: i32, files: &OpenFiles) -> io::Result<Self> {
        // A child keeps its PID until it is reaped, so this cannot be another process.
        let identity = ProcessIdentity::of(pid)?;
        let process = node_shim::open(pid)?.ok_or(Errno::SRCH)?;
        Self::watch(identity, process, files)
    }

    /// Opens a recorded shim. Returns `None` if it has ended.
    pub(super) fn adopt(identity: ProcessIdentity, files: &OpenFiles) -> io::Result<Option<Self>> {
        let Some((process, stat)) = identity.open()? else { return Ok(None) };
        if stat.has_ended() {
            reap(&process);
            return Ok(None);
        }
        Self::watch(identity, process, files).map(Some)
    }

    /// Finds the shim of a directory with an unreadable claim by its command line.
    pub(super) fn find(directory: &Path, files: &OpenFiles) -> io::Result<Option<Self>> {
        for stat in node_shim::processes()?.into_iter().filter(|stat| !stat.has_ended()) {
            // Opened before it is inspected: if this PID is the shim's, so is the descriptor.
            let Some(process) = node_shim::open(stat.pid)? else { continue };
            if node_shim::serves(stat.pid, directory) {
                let identity = ProcessIdentity::of(stat.pid)?;
                return Self::watch(identity, process, files).map(Some);
            }
        }
        Ok(None)
    }

    #[expect(deprecated, reason = "its successor is unsafe; an owned descriptor is sound here")]
    fn watch(identity: ProcessIdentity, process: OwnedFd, files: &OpenFiles) -> io::Result<Self> {
        let process = match files.hold() {
            Some(permit) => Some((AsyncFd::with_interest(process, Interest::READABLE)?, permit)),
            None => None,
        };
        Ok(Self { identity, process })
    }

    /// Waits for the end of the shim.
    pub(super) async fn ended(&self) -> io::Result<()> {
        if let Some((process, _)) = &self.process {
            process.readable().await?.retain_ready();
            reap(process.get_ref());
            return Ok(());
        }
        while self.identity.is_running() {
            sleep(POLL_INTERVAL).await;
        }
        if let Some((process, _)) = self.identity.open()? {
            reap(&process);
        }
        Ok(())
    }

    /// Asks the shim to stop its task. Does nothing if the shim has ended.
    pub(super) async fn request_stop(&self) {
        self.signal(STOP_REQUEST).await;
    }

    /// Kills the shim, and with it the main process of its task.
    pub(super) async fn kill(&self) {
        self.signal(Signal::KILL).await;
    }

    async fn signal(&self, signal: Signal) {
        if let Some((process, _)) = &self.process {
            pidfd_send_signal(process.get_ref(), signal).ok();
            return;
        }
        loop {
            match self.identity.open() {
                Ok(Some((process, _))) => {
                    pidfd_send_signal(process, signal).ok();
                    return;
                }
                Ok(None) => return,
                // A descriptor may become available.
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }
}

/// Reaps the shim if it is a child of the daemon. Nothing else reaps its children.
fn reap(process: &OwnedFd) {
    waitid(WaitId::PidFd(process.as_fd()), WaitIdOptions::EXITED | WaitIdOptions::NOHANG).ok();
}
