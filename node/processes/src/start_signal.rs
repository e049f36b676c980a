//! Waits for the pipe that a shim holds open while its task is starting.

use std::{future::pending, io, time::Duration};

use node_shim::TaskDirectory;
use tokio::{net::unix::pipe, sync::OwnedSemaphorePermit, time::sleep};

use super::open_files::OpenFiles;

/// How often the records are read if no permit for an open file was available.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Signals when the records of a starting task may have changed.
pub(super) enum StartSignal {
    /// The shim closes the other end when the start is decided.
    Pipe { pipe: pipe::Receiver, _permit: OwnedSemaphorePermit },
    /// The records are read periodically.
    Poll,
    /// The start is decided.
    Decided,
}

impl StartSignal {
    /// Opens the pipe of a prepared task.
    pub(super) fn open(directory: &TaskDirectory, files: &OpenFiles) -> io::Result<Self> {
        let path = directory.starting();
        let Some(permit) = files.hold() else { return path.metadata().map(|_| Self::Poll) };
        Ok(Self::Pipe { pipe: pipe::OpenOptions::new().open_receiver(path)?, _permit: permit })
    }

    /// Returns when the records may have changed. Never returns after the start is decided.
    pub(super) async fn changed(&mut self) {
        match self {
            Self::Pipe { pipe, .. } => {
                pipe.readable().await.ok();
                *self = Self::Decided;
            }
            Self::Poll => sleep(POLL_INTERVAL).await,
            Self::Decided => pending().await,
        }
    }
}
