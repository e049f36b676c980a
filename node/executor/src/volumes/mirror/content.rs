//! Makes the content of a file in a mirror equal to that of its source. It writes only what differs, and keeps holes.

use std::{
    fs::File,
    io::{self, ErrorKind},
    ops::Range,
    os::unix::fs::FileExt,
};

use rustix::{
    fs::{FallocateFlags, SeekFrom, fallocate, seek},
    io::Errno,
};

use super::{effort::Effort, fault::Fault};

/// Two chunks fit into the cache of a processor.
const CHUNK_BYTES: u64 = 128 << 10;

/// Updates `copy` to the first `size` bytes of `source`. If the source shrinks meanwhile, so does the copy.
/// Returns whether any byte differed.
pub(super) fn update_content(
    source: &File,
    size: u64,
    copy: &File,
    effort: &Effort,
) -> Result<bool, Fault> {
    let earlier_size = copy.metadata().map_err(Fault::of_mirror)?.len();
    if earlier_size != size {
        copy.set_len(size).map_err(Fault::of_mirror)?;
    }

    let chunk_bytes = size.min(CHUNK_BYTES) as usize;
    let mut update = ContentUpdate {
        source,
        copy,
        effort,
        earlier_size,
        wanted: vec![0; chunk_bytes],
        present: vec![0; chunk_bytes],
        has_differed: earlier_size != size,
    };

    let mut position = 0;
    while position < size {
        let data = next_data(source, position..size).map_err(Fault::of_source)?;

        update.clear(position..data.start).map_err(Fault::of_mirror)?;
        position = data.end;
        if !update.copy_range(data)? {
            return Ok(true);
        }
    }

    // What is cut off looks like a hole.
    let present_size = source.metadata().map_err(Fault::of_source)?.len();
    if present_size < size {
        copy.set_len(present_size).map_err(Fault::of_mirror)?;
        return Ok(true);
    }
    Ok(update.has_differed)
}

struct ContentUpdate<'u> {
    source: &'u File,
    copy: &'u File,
    effort: &'u Effort,
    /// Beyond it, the copy has nothing to compare.
    earlier_size: u64,
    wanted: Vec<u8>,
    present: Vec<u8>,
    has_differed: bool,
}

impl ContentUpdate<'_> {
    /// Makes a range of the copy a hole.
    fn clear(&mut self, range: Range<u64>) -> io::Result<()> {
        if range.is_empty() || next_data(self.copy, range.clone())?.is_empty() {
            return Ok(());
        }

        // The disk of the mirror may have larger blocks, or count cached zeros as data. Neither is a change.
        let mut position = range.start;
        while position < range.end {
            let data = next_data(self.copy, position..range.end)?;
            position = data.end;

            if !self.has_only_zeros(data)? {
                self.has_differed = true;
                let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
                return Ok(fallocate(self.copy, flags, range.start, range.end - range.start)?);
            }
        }
        Ok(())
    }

    fn has_only_zeros(&mut self, range: Range<u64>) -> io::Result<bool> {
        for chunk in chunks(range) {
            let present = &mut self.present[..(chunk.end - chunk.start) as usize];
            self.copy.read_exact_at(present, chunk.start)?;

            if present.iter().any(|byte| *byte != 0) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns false if the source has ended within the range. The copy then ends there too.
    fn copy_range(&mut self, range: Range<u64>) -> Result<bool, Fault> {
        for chunk in chunks(range) {
            let length = chunk.end - chunk.start;
            self.effort.advance(length)?;

            let wanted = &mut self.wanted[..length as usize];
            let count = read_up_to(self.source, wanted, chunk.start).map_err(Fault::of_source)?;
            if count < wanted.len() {
                self.copy.set_len(chunk.start).map_err(Fault::of_mirror)?;
                self.copy.write_all_at(&wanted[..count], chunk.start).map_err(Fault::of_mirror)?;
                return Ok(false);
            }

            if chunk.end <= self.earlier_size {
                let present = &mut self.present[..length as usize];
                self.copy.read_exact_at(present, chunk.start).map_err(Fault::of_mirror)?;
                if present == wanted {
                    continue;
                }
            }

            self.has_differed = true;
            self.effort.check_room(length)?;
            self.copy.write_all_at(wanted, chunk.start).map_err(Fault::of_mirror)?;
        }
        Ok(true)
    }
}

/// Fills a buffer unless the file ends before. Returns how many bytes it has read.
fn read_up_to(file: &File, buffer: &mut [u8], start: u64) -> io::Result<usize> {
    let mut count = 0;

    while count < buffer.len() {
        match file.read_at(&mut buffer[count..], start + count as u64) {
            Ok(0) => break,
            Ok(more) => count += more,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(count)
}

fn chunks(range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let end = range.end;
    range.step_by(CHUNK_BYTES as usize).map(move |start| start..end.min(start + CHUNK_BYTES))
}

/// Returns the first part of a range that is no hole. If there is none, that part is empty, and at the end of the range.
fn next_data(file: &File, range: Range<u64>) -> io::Result<Range<u64>> {
    let find = |target| match seek(file, target) {
        Err(Errno::NXIO) => Ok(range.end),
        found => found.map(|position| position.min(range.end)),
    };

    let start = find(SeekFrom::Data(range.start))?;
    // A task may have punched a hole there in between, and the caller has to get on.
    let end = find(SeekFrom::Hole(start))?.max(start + 1).min(range.end);
    Ok(start..end)
}

#[cfg(test)]
mod tests {
    use std::io::Seek;

    use super::*;
    use crate::volumes::mirror::{Progress, room::Reserve};

    const EARLIER: &str = "rows of an earlier capture";

    fn file_with(text: &str) -> File {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(text.as_bytes(), 0).unwrap();
        file
    }

    fn text_of(mut file: &File) -> String {
        file.rewind().unwrap();
        io::read_to_string(file).unwrap()
    }

    fn effort() -> Effort {
        Effort::new(std::env::temp_dir(), Reserve::ForLog, Progress::default())
    }

    #[test]
    fn file_that_has_shrunk_before_it_is_read_gets_no_padding() {
        let copy = file_with(EARLIER);

        let size = EARLIER.len() as u64;
        assert!(update_content(&file_with("new"), size, &copy, &effort()).unwrap());

        assert_eq!(text_of(&copy), "new");
    }

    #[test]
    fn file_that_shrinks_while_it_is_read_keeps_no_earlier_bytes() {
        let (source, copy, effort) = (file_with("new"), file_with(EARLIER), effort());
        let earlier_size = EARLIER.len() as u64;
        let mut update = ContentUpdate {
            source: &source,
            copy: &copy,
            effort: &effort,
            earlier_size,
            wanted: vec![0; EARLIER.len()],
            present: vec![0; EARLIER.len()],
            has_differed: false,
        };

        assert!(!update.copy_range(0..earlier_size).unwrap());

        assert_eq!(text_of(&copy), "new");
    }
}
