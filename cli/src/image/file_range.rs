//! Reads parts of an archive in place, to parse, hash or decompress them.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read},
    os::unix::fs::FileExt,
    sync::Arc,
};

use flate2::bufread::MultiGzDecoder;
use protocol::cluster_image;
use ring::digest::{Context, SHA256};
use ruzstd::decoding::StreamingDecoder;
use serde_json::Value;

const JSON_BYTES_MAX: u64 = 8 << 20;
const BUFFER_BYTES: usize = 64 << 10;

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// A part of a file. Each clone has its own position, so several threads can read one archive.
#[derive(Clone, Debug)]
pub(super) struct FileRange {
    pub(super) file: Arc<File>,
    pub(super) start: u64,
    pub(super) bytes: u64,
}

impl Read for FileRange {
    /// Reads from the front of the range, and shrinks the range by what was read.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let wanted = self.bytes.min(buffer.len() as u64) as usize;
        let count = self.file.read_at(&mut buffer[..wanted], self.start)?;

        self.start += count as u64;
        self.bytes -= count as u64;
        Ok(count)
    }
}

impl FileRange {
    /// Returns the range that covers all of a file.
    pub(super) fn whole(file: File) -> io::Result<Self> {
        Ok(Self { bytes: file.metadata()?.len(), file: file.into(), start: 0 })
    }

    /// Parses the range as JSON. The size is limited, so that a damaged archive cannot fill the memory.
    pub(super) fn json(&self) -> io::Result<Value> {
        let limited = self.clone().take(JSON_BYTES_MAX);
        Ok(serde_json::from_reader(BufReader::new(limited))?)
    }

    /// Returns the SHA-256 digest of the range, by which an image names it as a blob.
    pub(super) fn digest(&self) -> io::Result<String> {
        let mut hash = Context::new(&SHA256);
        let mut unread = self.clone();
        let mut buffer = vec![0; BUFFER_BYTES];

        loop {
            let count = unread.read(&mut buffer)?;
            if count == 0 {
                return Ok(cluster_image::digest(hash.finish().as_ref()));
            }
            hash.update(&buffer[..count]);
        }
    }
}

/// Whether ranges of a file can be read in place: the file is neither a pipe nor compressed.
pub(super) fn can_read_in_place(file: &File) -> bool {
    let mut magic = [0; ZSTD_MAGIC.len()];
    let is_seekable = file.read_at(&mut magic, 0).is_ok();
    let is_compressed = magic.starts_with(&GZIP_MAGIC) || magic == ZSTD_MAGIC;
    is_seekable && !is_compressed
}

/// Returns a reader of the plain data. The first bytes of `source` tell whether it is gzip, zstd or plain.
pub(super) fn decompressed(source: impl Read + Send + 'static) -> io::Result<Box<dyn Read + Send>> {
    let mut source = BufReader::with_capacity(BUFFER_BYTES, source);
    let start = source.fill_buf()?;

    if start.starts_with(&GZIP_MAGIC) {
        Ok(Box::new(MultiGzDecoder::new(source)))
    } else if start.starts_with(&ZSTD_MAGIC) {
        Ok(Box::new(StreamingDecoder::new(source).map_err(io::Error::other)?))
    } else {
        Ok(Box::new(source))
    }
}
