//! The entry's report to its shim on the start of the program.
//!
//! The entry writes an error if it fails, and a mark right before the exec, which closes the pipe. An empty
//! report means that the entry was killed before that.

use std::io::{self, PipeReader, Read, Write};

use super::record::{self, StartError};

/// The exec comes next.
const READY: u8 = b'+';

/// The maximum size of a report. Errors are far shorter, and the checksum detects a truncated one.
const BYTES_MAX: u64 = 64 * 1024;

/// The result of an entry.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum EntryReport {
    /// The entry has executed the program.
    Started,
    /// The entry has failed for this reason.
    Failed(StartError),
    /// The entry ended without a report.
    NoReport,
}

impl EntryReport {
    /// Reads the report of an entry. Blocks until the entry has executed the program or has ended.
    pub(super) fn read(pipe: PipeReader) -> io::Result<Self> {
        let mut bytes = Vec::new();
        pipe.take(BYTES_MAX).read_to_end(&mut bytes)?;
        Self::parse(&bytes).map_err(io::Error::other)
    }

    fn parse(bytes: &[u8]) -> Result<Self, super::error::RecordError> {
        match bytes.strip_prefix(&[READY]) {
            Some([]) => Ok(Self::Started),
            None if bytes.is_empty() => Ok(Self::NoReport),
            Some(failure) => record::open(failure).map(Self::Failed),
            None => record::open(bytes).map(Self::Failed),
        }
    }
}

/// Reports that the exec comes next.
pub(super) fn ready(pipe: &mut impl Write) -> io::Result<()> {
    pipe.write_all(&[READY])
}

/// Reports why the program cannot be executed.
pub(super) fn failed(pipe: &mut impl Write, failure: &StartError) -> io::Result<()> {
    pipe.write_all(&record::seal(failure))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn empty_report_is_no_success() {
        let failure = StartError { code: 127, reason: "exec: \"x\": none".into() };
        for (is_ready, fails, expected) in [
            (false, false, EntryReport::NoReport),
            (true, false, EntryReport::Started),
            (false, true, EntryReport::Failed(failure.clone())),
            (true, true, EntryReport::Failed(failure.clone())),
        ] {
            let (reader, mut writer) = io::pipe().unwrap();
            if is_ready {
                ready(&mut writer).unwrap();
            }
            if fails {
                failed(&mut writer, &failure).unwrap();
            }
            drop(writer);
            assert_eq!(EntryReport::read(reader).unwrap(), expected);
        }
    }

    proptest! {
        #[test]
        fn no_report_panics(bytes: Vec<u8>) {
            EntryReport::parse(&bytes).ok();
        }
    }
}
