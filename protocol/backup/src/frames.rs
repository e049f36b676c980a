//! A *frame* is some bytes after their length, which is four bytes with the highest first.

use std::io::{self, Read, Write};

use prost::Message;

use crate::error::{Error, damaged};

/// The largest part. Managers send far smaller ones.
pub const PART_BYTES_MAX: usize = 16 << 20;

pub(crate) fn write(output: &mut impl Write, content: &[u8]) -> io::Result<()> {
    if content.len() > PART_BYTES_MAX {
        return Err(io::Error::other("a part is too large to be read again"));
    }

    let length = u32::try_from(content.len()).map_err(io::Error::other)?;
    output.write_all(&length.to_be_bytes())?;
    output.write_all(content)
}

/// Returns the content of the next frame; `None` at the end of the input.
pub(crate) fn read(input: &mut impl Read) -> Result<Option<Vec<u8>>, Error> {
    let cut = || damaged("a part is incomplete");

    let prefix = read_up_to(input, size_of::<u32>())?;
    if prefix.is_empty() {
        return Ok(None);
    }

    let length = u32::from_be_bytes(prefix.try_into().map_err(|_| cut())?) as usize;
    let content = read_up_to(input, length.min(PART_BYTES_MAX))?;
    if content.len() == length { Ok(Some(content)) } else { Err(cut()) }
}

pub(crate) fn read_message<M: Message + Default>(
    input: &mut impl Read,
) -> Result<Option<M>, Error> {
    read(input)?.map(|content| M::decode(&*content).map_err(damaged)).transpose()
}

pub(crate) fn read_up_to(input: &mut impl Read, length: usize) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    input.take(length as u64).read_to_end(&mut bytes).map_err(damaged)?;
    Ok(bytes)
}
