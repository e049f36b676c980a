//! The frame around one encrypted record: its length and its checksum.

use crate::log::Cipher;

/// Bytes of a frame before the encrypted record: length and checksum.
pub(in crate::log) const FRAME_BYTES: usize = 8;

/// Why bytes are not a valid record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::log) enum FrameError {
    /// Torn, corrupt or never written.
    Corrupt,
    /// Intact, but encrypted with another key.
    Undecryptable,
}

/// Appends a frame with the encrypted form of `plain`. `sequence` is the position of the frame.
pub(in crate::log) fn write(cipher: &dyn Cipher, sequence: u64, plain: &[u8], out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&[0; FRAME_BYTES]);
    cipher.seal(sequence, plain, out);
    let sealed = out.len() - start - FRAME_BYTES;
    let length = u32::try_from(sealed).expect("a record is shorter than 4 GiB").to_le_bytes();
    let checksum = checksum(length, &out[start + FRAME_BYTES..]).to_le_bytes();
    out[start..start + 4].copy_from_slice(&length);
    out[start + 4..start + FRAME_BYTES].copy_from_slice(&checksum);
}

/// Returns the size in bytes of the frame that begins with `head`, the head included.
pub(in crate::log) fn length(head: [u8; FRAME_BYTES]) -> u64 {
    let [a, b, c, d, ..] = head;
    FRAME_BYTES as u64 + u64::from(u32::from_le_bytes([a, b, c, d]))
}

/// Returns the encrypted record at the beginning of `bytes`, or `None` if it is incomplete or corrupt.
pub(in crate::log) fn check(bytes: &[u8]) -> Option<&[u8]> {
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    let (expected, rest) = rest.split_first_chunk::<4>()?;
    let sealed = rest.get(..usize::try_from(u32::from_le_bytes(*length)).ok()?)?;
    // Empty records are never written, so a length of zero means unwritten space.
    let whole = !sealed.is_empty() && checksum(*length, sealed) == u32::from_le_bytes(*expected);
    whole.then_some(sealed)
}

/// Returns the decrypted record at the beginning of `bytes` and the length of its frame.
pub(in crate::log) fn read(
    cipher: &dyn Cipher,
    sequence: u64,
    bytes: &[u8],
) -> Result<(Vec<u8>, usize), FrameError> {
    let sealed = check(bytes).ok_or(FrameError::Corrupt)?;
    let plain = cipher.open(sequence, sealed).ok_or(FrameError::Undecryptable)?;
    Ok((plain, FRAME_BYTES + sealed.len()))
}

/// Returns the frame at the beginning of `bytes`, encrypted with the current key.
pub(in crate::log) fn reseal(cipher: &dyn Cipher, sequence: u64, bytes: &[u8]) -> Option<Vec<u8>> {
    let (plain, length) = read(cipher, sequence, bytes).ok()?;
    let mut out = Vec::with_capacity(length);
    write(cipher, sequence, &plain, &mut out);
    assert_eq!(out.len(), length, "records have the same length with every key");
    Some(out)
}

fn checksum(length: [u8; 4], sealed: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&length), sealed)
}
