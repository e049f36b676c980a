//! Checks that an archive is whole, because tar accepts one that was cut between two files.
//!
//! A whole archive ends with two blocks of zeros in the place of a header. The files of databases often end with zeros
//! too, so the last bytes prove nothing. With `--block-number`, tar lists the zeros that belong to no file.

use std::io;

use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::ChildStdout,
};

const END_MARK_BLOCKS: u64 = 2;

/// How much of an archive tar has got.
pub(super) enum Completeness {
    Whole,
    CutOff,
    /// The input begins with zeros, as when the tar that wrote it has found none of its files.
    NoFirstEntry,
}

/// Reads the standard output of `tar --extract --ignore-zeros --block-number` to its end.
pub(super) async fn check(listing: ChildStdout) -> io::Result<Completeness> {
    let mut lines = BufReader::new(listing).lines();
    let mut begins_with_zeros = false;
    let mut last_zeros = 0..0;
    let mut end_of_input = None;

    while let Some(line) = lines.next_line().await? {
        if let Some(block) = block_with(&line, ": ** Block of NULs **") {
            begins_with_zeros |= block == 0;
            if block != last_zeros.end {
                last_zeros.start = block;
            }
            last_zeros.end = block + 1;
        } else if let Some(block) = block_with(&line, ": ** End of File **") {
            end_of_input = Some(block);
        }
    }

    if begins_with_zeros {
        return Ok(Completeness::NoFirstEntry);
    }
    let ends_with_zeros = end_of_input == Some(last_zeros.end);
    let has_end_mark = ends_with_zeros && last_zeros.end - last_zeros.start >= END_MARK_BLOCKS;
    Ok(if has_end_mark { Completeness::Whole } else { Completeness::CutOff })
}

/// Returns the number in a line such as `block 7: ** End of File **`, if the line has this remark.
fn block_with(line: &str, remark: &str) -> Option<u64> {
    line.strip_prefix("block ")?.strip_suffix(remark)?.parse().ok()
}
