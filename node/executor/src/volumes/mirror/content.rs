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

/// Updates `copy` to the first `size` bytes of `source`. Returns whether any of them differed.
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
        update.copy_range(data)?;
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

    fn copy_range(&mut self, range: Range<u64>) -> Result<(), Fault> {
        for chunk in chunks(range) {
            let length = chunk.end - chunk.start;
            self.effort.advance(length)?;

            let wanted = &mut self.wanted[..length as usize];
            match self.source.read_exact_at(wanted, chunk.start) {
                // The file has shrunk, which its next stamp shows.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(()),
                read => read.map_err(Fault::of_source)?,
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
        Ok(())
    }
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
