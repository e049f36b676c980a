//! Pipes through which the kernel moves bytes from one socket to another without a copy.

use std::{cell::RefCell, io, os::fd::OwnedFd};

use rustix::{
    io::Errno,
    pipe::{PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice},
};
use tokio::{
    io::Interest,
    net::TcpStream,
    sync::{Semaphore, SemaphorePermit},
};

/// A connection has a pipe only while bytes are in it. If slow readers hold all of them, the others copy.
const PIPES_MAX: usize = 16;
const PIPE_BYTES: usize = 1 << 20;

static PIPES: Semaphore = Semaphore::const_new(PIPES_MAX);

thread_local! {
    static EMPTY_PIPES: RefCell<Vec<Pipe>> = const { RefCell::new(Vec::new()) };
}

struct Pipe {
    reader: OwnedFd,
    writer: OwnedFd,
    _permit: SemaphorePermit<'static>,
}

impl Pipe {
    fn open() -> Option<Self> {
        let permit = PIPES.try_acquire().ok()?;
        let (reader, writer) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK).ok()?;
        // The default size works, too.
        fcntl_setpipe_size(&writer, PIPE_BYTES).ok();
        Some(Self { reader, writer, _permit: permit })
    }
}

/// Received bytes in a pipe. Dropping it closes the pipe, so no other connection can get them.
pub(super) struct PipedBytes {
    pipe: Pipe,
    pub(super) length: usize,
}

impl PipedBytes {
    /// Takes what a socket has received. After `None` the caller must read: there may be no free pipe, and
    /// `splice` stops at urgent data as if nothing followed.
    pub(super) fn take(from: &TcpStream) -> io::Result<Option<Self>> {
        let Some(pipe) = EMPTY_PIPES.with_borrow_mut(Vec::pop).or_else(Pipe::open) else {
            return Ok(None);
        };
        let result = match splice(from, None, &pipe.writer, None, PIPE_BYTES, SpliceFlags::NONBLOCK)
        {
            // A sandbox may forbid the call.
            Ok(0) | Err(Errno::AGAIN | Errno::INTR | Errno::NOSYS | Errno::PERM | Errno::INVAL) => {
                Ok(None)
            }
            Ok(length) => return Ok(Some(Self { pipe, length })),
            Err(error) => Err(error.into()),
        };
        EMPTY_PIPES.with_borrow_mut(|pipes| pipes.push(pipe));
        result
    }

    /// Writes all bytes to a socket.
    pub(super) async fn send(self, to: &TcpStream) -> io::Result<()> {
        let Self { pipe, mut length } = self;
        while length > 0 {
            let write = || Ok(splice(&pipe.reader, None, to, None, length, SpliceFlags::NONBLOCK)?);
            length -= to.async_io(Interest::WRITABLE, write).await?;
        }
        EMPTY_PIPES.with_borrow_mut(|pipes| pipes.push(pipe));
        Ok(())
    }
}
