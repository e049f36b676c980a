//! Reads a file in which runs end with a boundary.

use std::io::{self, ErrorKind, Read};

use memchr::memmem;
use prost::bytes::{Buf, Bytes};

/// How much is read from the file at once.
const BUFFER_BYTES: u64 = if cfg!(test) { 100 } else { 256 << 10 };

/// Within a run, the input ends at the boundary.
pub(super) struct RunInput<R> {
    file: R,
    /// What was read from the file, and not passed on yet.
    buffer: Bytes,
    boundary: Option<Vec<u8>>,
}

impl<R: Read> RunInput<R> {
    pub(super) fn new(file: R) -> Self {
        Self { file, buffer: Bytes::new(), boundary: None }
    }

    pub(super) fn begin_run(&mut self, boundary: Vec<u8>) {
        self.boundary = Some(boundary);
    }

    /// Skips the boundary of a run that was read to its end.
    pub(super) fn end_run(&mut self) {
        self.buffer.advance(self.boundary.take().unwrap_or_default().len());
    }

    /// Returns how many of the next `wanted` bytes are in the buffer, and precede the boundary.
    fn available(&self, wanted: usize) -> io::Result<usize> {
        let Some(boundary) = &self.boundary else { return Ok(wanted.min(self.buffer.len())) };

        let window = &self.buffer[..self.buffer.len().min(wanted + boundary.len())];
        match memmem::find(window, boundary) {
            Some(position) => Ok(position),
            // The last bytes may be the beginning of the boundary.
            None if window.len() > boundary.len() => Ok(window.len() - boundary.len()),
            None => Err(ErrorKind::UnexpectedEof.into()),
        }
    }
}

impl<R: Read> Read for RunInput<R> {
    fn read(&mut self, output: &mut [u8]) -> io::Result<usize> {
        if self.buffer.len() <= self.boundary.as_ref().map_or(0, Vec::len) {
            let mut filled = self.buffer.to_vec();
            self.file.by_ref().take(BUFFER_BYTES).read_to_end(&mut filled)?;
            self.buffer = filled.into();
        }

        let length = self.available(output.len())?;
        self.buffer.copy_to_slice(&mut output[..length]);
        Ok(length)
    }
}
