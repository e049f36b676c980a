//! Recognises compressed archives for `volume import`, because nodes read only plain ones.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use flate2::bufread::GzDecoder;

const GZIP_MAGIC: &[u8] = b"\x1f\x8b";

/// How the files of other compressors begin, and the programs that read them.
const OTHER_FORMATS: [(&[u8], &str); 4] = [
    (b"\x28\xb5\x2f\xfd", "zstdcat"),
    (b"\xfd7zXZ", "xzcat"),
    (b"BZh91AY", "bzcat"),
    (b"\x04\x22\x4d\x18", "lz4cat"),
];

const MAGIC_BYTES_MAX: u64 = 8;

/// Returns a reader of the plain archive. Decompresses gzip, and fails with advice for other formats.
pub(super) fn plain<'r>(mut input: impl Read + 'r) -> io::Result<Box<dyn Read + 'r>> {
    let mut start = Vec::new();
    input.by_ref().take(MAGIC_BYTES_MAX).read_to_end(&mut start)?;
    for (magic, program) in OTHER_FORMATS {
        if start.starts_with(magic) {
            return Err(io::Error::other(format!("it is compressed: pipe it through {program}")));
        }
    }

    let is_gzip = start.starts_with(GZIP_MAGIC);
    let whole = Cursor::new(start).chain(input);
    if is_gzip {
        return Ok(Box::new(PaddedGzip { member: Some(GzDecoder::new(BufReader::new(whole))) }));
    }
    Ok(Box::new(whole))
}

/// Reads all members of a gzip file. Unlike `MultiGzDecoder`, it accepts the zeros with which bsdtar fills
/// its last block when it writes to a pipe.
struct PaddedGzip<R> {
    /// `None` at the end of the file.
    member: Option<GzDecoder<R>>,
}

impl<R: BufRead> Read for PaddedGzip<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.member {
            let count = member.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }

            let rest = member.get_mut();
            while rest.fill_buf()?.first() == Some(&0) {
                rest.consume(1);
            }
            let has_next_member = !rest.fill_buf()?.is_empty();

            let ended = self.member.take();
            if has_next_member {
                self.member = ended.map(|ended| GzDecoder::new(ended.into_inner()));
            }
        }
        Ok(0)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::{Compression, write::GzEncoder};

    use super::*;

    fn gzip(text: &str) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(text.as_bytes()).unwrap();
        encoder.finish().unwrap()
    }

    fn read(file: &[u8]) -> io::Result<String> {
        io::read_to_string(plain(file)?)
    }

    #[test]
    fn gzip_with_several_members_and_padding_is_read() {
        let file = [gzip("one "), gzip("two"), vec![0; 10_000]].concat();
        assert_eq!(read(&file).unwrap(), "one two");
    }

    #[test]
    fn gzip_without_its_end_is_refused() {
        let file = gzip("one");
        assert!(read(&file[..file.len() - 1]).is_err());
    }

    #[test]
    fn other_compression_names_its_program() {
        assert!(read(b"\xfd7zXZ\0").unwrap_err().to_string().contains("xzcat"));
        assert!(read(b"\x04\x22\x4d\x18").unwrap_err().to_string().contains("lz4cat"));
    }
}
