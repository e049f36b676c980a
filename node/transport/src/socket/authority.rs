//! Makes the authority of every request one that `h2` accepts.
//!
//! A Unix socket has no host name, so many gRPC clients send the socket's path as `:authority`. That is no
//! valid authority, and `h2` resets such a call before a service sees it. No service reads the authority of
//! a control request. It is therefore replaced by a valid text of the same length: the HPACK tables of both
//! sides evict by length and stay the same.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use node_os::io_delegate::delegate_async_write;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use crate::incoming::PREFACE;

/// How much is read at once for rewriting. The rest of a longer frame is read without a copy.
const READ_BYTES: usize = 4 << 10;

/// The length of a frame's header.
const HEADER_BYTES: usize = 9;

/// The longest frame of headers that is rewritten. The server refuses a request with more headers.
const PAYLOAD_BYTES_MAX: usize = 16 << 10;

/// Type and flags of frames (RFC 9113, 6.2).
const HEADERS: u8 = 1;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;

/// `:authority` in the static table of HPACK, and as a name that is written out, plain and Huffman-coded.
const AUTHORITY_INDEX: usize = 1;
const AUTHORITY: &[u8] = b":authority";
const AUTHORITY_CODED: &[u8] = &[0xb8, 0x3b, 0x53, 0x39, 0xec, 0x32, 0x7d, 0x7f];

/// How many symbols have a Huffman code of 5, 6 and up to 30 bits (RFC 7541, appendix B).
const CODES_BY_LENGTH: [u32; 26] =
    [10, 26, 32, 6, 0, 5, 3, 2, 6, 2, 3, 0, 0, 0, 3, 8, 13, 26, 29, 12, 4, 15, 19, 29, 0, 4];

/// The stream of a client, in which the authority of every request is valid.
pub(super) struct AnyAuthority<S> {
    stream: S,
    frames: Frames,
    /// Rewritten bytes, of which those before `given` have been read.
    rewritten: Vec<u8>,
    given: usize,
}

impl<S> AnyAuthority<S> {
    /// Wraps the stream of a client, which begins with the HTTP/2 preface.
    pub(super) fn new(stream: S) -> Self {
        let frames = Frames { partial: Vec::new(), unchanged: PREFACE.len() };
        Self { stream, frames, rewritten: Vec::new(), given: 0 }
    }
}

impl<S: AsyncRead + Unpin> AnyAuthority<S> {
    /// Reads bytes that need no rewriting straight into the buffer of the server.
    fn poll_read_unchanged(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filled_before = buffer.filled().len();
        let mut rest_of_frame = (&mut self.stream).take(self.frames.unchanged as u64);
        ready!(Pin::new(&mut rest_of_frame).poll_read(context, buffer))?;

        self.frames.unchanged -= buffer.filled().len() - filled_before;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for AnyAuthority<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        while this.given == this.rewritten.len() {
            if this.frames.unchanged >= READ_BYTES {
                return this.poll_read_unchanged(context, buffer);
            }

            let mut bytes = [0; READ_BYTES];
            let mut read = ReadBuf::new(&mut bytes);
            ready!(Pin::new(&mut this.stream).poll_read(context, &mut read))?;
            if read.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
            this.rewritten.clear();
            this.given = 0;
            this.frames.rewrite(read.filled(), &mut this.rewritten);
        }
        let left = &this.rewritten[this.given..];
        let count = left.len().min(buffer.remaining());
        buffer.put_slice(&left[..count]);
        this.given += count;
        Poll::Ready(Ok(()))
    }
}

delegate_async_write!([S: AsyncWrite + Unpin] AnyAuthority<S>, stream);

/// The position in a sequence of frames.
struct Frames {
    /// The beginning of a frame whose rest has not arrived.
    partial: Vec<u8>,
    /// How many of the next bytes stay unchanged.
    unchanged: usize,
}

impl Frames {
    /// Appends to `output` what the server is to read instead of `input`.
    fn rewrite(&mut self, mut input: &[u8], output: &mut Vec<u8>) {
        while !input.is_empty() {
            let (count, target) = match self.unchanged {
                0 => (self.missing(), &mut self.partial),
                unchanged => (unchanged, &mut *output),
            };
            let (taken, rest) = input.split_at(count.min(input.len()));
            target.extend_from_slice(taken);
            input = rest;
            if self.unchanged > 0 {
                self.unchanged -= taken.len();
            } else if self.missing() == 0 {
                self.unchanged = HEADER_BYTES + payload_bytes(&self.partial) - self.partial.len();
                let rewritten = match self.unchanged {
                    0 => with_valid_authority(&self.partial),
                    _ => None,
                };
                output.extend_from_slice(rewritten.as_deref().unwrap_or(&self.partial));
                self.partial.clear();
            }
        }
    }

    /// How many bytes are missing to decide whether the frame is rewritten.
    fn missing(&self) -> usize {
        let is_known = self.partial.len() >= HEADER_BYTES;
        let payload = if is_known && has_all_headers(&self.partial) {
            payload_bytes(&self.partial)
        } else {
            0
        };
        (HEADER_BYTES + payload).saturating_sub(self.partial.len())
    }
}

/// Whether a frame has all headers of a request.
fn has_all_headers(frame: &[u8]) -> bool {
    frame[3] == HEADERS && frame[4] & END_HEADERS != 0 && payload_bytes(frame) <= PAYLOAD_BYTES_MAX
}

/// The length that the header of a frame announces.
fn payload_bytes(frame: &[u8]) -> usize {
    frame[..3].iter().fold(0, |length, byte| length << 8 | usize::from(*byte))
}

/// Returns a complete frame with a valid authority; `None` if it has no headers, or malformed ones,
/// which the server refuses.
fn with_valid_authority(frame: &[u8]) -> Option<Vec<u8>> {
    if !has_all_headers(frame) {
        return None;
    }
    let (header, payload) = frame.split_at(HEADER_BYTES);
    let flags = header[4];
    let padding = if flags & PADDED == 0 { 0 } else { usize::from(*payload.first()?) };
    let start = usize::from(flags & PADDED != 0) + if flags & PRIORITY == 0 { 0 } else { 5 };
    let end = payload.len().checked_sub(padding)?;
    let block = rewrite_block(payload.get(start..end)?)?;
    let length = start + block.len() + padding;
    let length = u32::try_from(length).ok().filter(|_| length <= PAYLOAD_BYTES_MAX)?;
    Some(
        [
            &length.to_be_bytes()[1..],
            &header[3..],
            &payload[..start],
            block.as_slice(),
            &payload[end..],
        ]
        .concat(),
    )
}

/// Returns a block of headers in which every authority is valid.
fn rewrite_block(mut block: &[u8]) -> Option<Vec<u8>> {
    let mut output = Vec::with_capacity(block.len());
    while let Some(first) = block.first() {
        let field = block;
        let (index_bits, has_value) = match *first {
            0x80.. => (7, false),
            0x40.. => (6, true),
            0x20.. => (5, false),
            _ => (4, true),
        };
        let index = take_integer(&mut block, index_bits)?;
        let mut is_authority = has_value && index == AUTHORITY_INDEX;
        if has_value && index == 0 {
            let name = Text::take(&mut block)?;
            is_authority = name.bytes == if name.is_coded { AUTHORITY_CODED } else { AUTHORITY };
        }
        let name_bytes = field.len() - block.len();
        let length = if has_value { Text::take(&mut block)?.length() } else { 0 };
        if is_authority && length > 0 {
            output.extend_from_slice(&field[..name_bytes]);
            put_length(&mut output, length);
            output.resize(output.len() + length, b'a');
        } else {
            output.extend_from_slice(&field[..field.len() - block.len()]);
        }
    }
    Some(output)
}

/// A string literal of HPACK.
struct Text<'b> {
    is_coded: bool,
    bytes: &'b [u8],
}

impl<'b> Text<'b> {
    fn take(block: &mut &'b [u8]) -> Option<Self> {
        let is_coded = block.first()? & 0x80 != 0;
        let length = take_integer(block, 7)?;
        Some(Self { is_coded, bytes: block.split_off(..length)? })
    }

    /// Returns the length of the decoded text.
    fn length(&self) -> usize {
        if !self.is_coded {
            return self.bytes.len();
        }
        // The code is canonical, so the number of codes of each length tells where one ends.
        let (mut length, mut code, mut first, mut bits) = (0, 0, 0, 0);
        for position in 0..8 * self.bytes.len() {
            let bit = self.bytes[position / 8] >> (7 - position % 8) & 1;
            (code, first, bits) = (code << 1 | u32::from(bit), first << 1, bits + 1);
            let count = match bits {
                5..=30 => CODES_BY_LENGTH[bits - 5],
                _ => 0,
            };
            if code < first + count {
                length += 1;
                (code, first, bits) = (0, 0, 0);
            } else if bits == 30 {
                break;
            } else {
                first += count;
            }
        }
        length
    }
}

/// Reads an integer with a prefix of `bits` bits (RFC 7541, 5.1).
fn take_integer(block: &mut &[u8], bits: u32) -> Option<usize> {
    let mask = (1 << bits) - 1;
    let mut value = usize::from(block.split_off_first()? & mask);
    if value < usize::from(mask) {
        return Some(value);
    }
    for shift in [0, 7, 14] {
        let byte = block.split_off_first()?;
        value += usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

/// Writes the length of a text that is not Huffman-coded.
fn put_length(output: &mut Vec<u8>, length: usize) {
    let Some(mut rest) = length.checked_sub(0x7f) else {
        output.push(u8::try_from(length).expect("it has seven bits"));
        return;
    };
    output.push(0x7f);
    while rest >= 0x80 {
        output.push(0x80 | u8::try_from(rest & 0x7f).expect("it has seven bits"));
        rest >>= 7;
    }
    output.push(u8::try_from(rest).expect("it has seven bits"));
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    /// Returns what the server reads if the client sends its bytes in these parts.
    fn rewritten(parts: &[&[u8]]) -> Vec<u8> {
        let mut output = Vec::new();
        let mut frames = Frames { partial: Vec::new(), unchanged: PREFACE.len() };
        for part in parts {
            frames.rewrite(part, &mut output);
        }
        output
    }

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).expect("a small payload").to_be_bytes();
        [&length[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
    }

    /// Encodes a header field whose value is short and not Huffman-coded.
    fn field(name: &[u8], value: &str) -> Vec<u8> {
        let length = u8::try_from(value.len()).expect("a short value");
        [name, &[length], value.as_bytes()].concat()
    }

    #[test]
    fn every_form_of_an_authority_is_replaced_and_nothing_else() {
        let coded = [&[0x40, 0x88], AUTHORITY_CODED].concat();
        let plain = [&[0x40, 10], AUTHORITY].concat();
        let path = field(&[0x04], "/a%2F");
        for name in [&[0x41][..], &[0x01], &[0x11], &plain, &coded] {
            let block = |authority| {
                [&[0x83, 0x3f, 0xe1, 0x1f][..], &field(name, authority), &path].concat()
            };
            let (given, valid) = (block("%2Frun%2Fs"), block("aaaaaaaaaa"));
            for (flags, before, behind) in [
                (0x4, &[][..], &[][..]),
                (0x24, &[0; 5][..], &[][..]),
                (0x2c, &[2, 0, 0, 0, 0, 0][..], &[0; 2][..]),
            ] {
                let all = |block: &[u8]| {
                    let headers = frame(HEADERS, flags, &[before, block, behind].concat());
                    [PREFACE, &frame(4, 0, &[]), &headers, &frame(0, 1, block)].concat()
                };
                let data = frame(0, 1, &given);
                let mut expected = all(&valid);
                expected.truncate(expected.len() - data.len());
                expected.extend(data);
                assert_eq!(rewritten(&[&all(&given)]), expected, "{name:x?} {flags:x}");
            }
        }
    }

    #[tokio::test]
    async fn authority_behind_a_long_frame_is_replaced() {
        let data = frame(0, 0, &[7; 10 * READ_BYTES]);
        let all = |authority| {
            [PREFACE, &data, &frame(HEADERS, END_HEADERS, &field(&[0x41], authority))].concat()
        };
        let sent = all("%2Fs");

        let mut read = Vec::new();
        AnyAuthority::new(&sent[..]).read_to_end(&mut read).await.unwrap();

        assert_eq!(read, all("aaaa"));
    }

    #[test]
    fn huffman_coded_text_has_the_length_of_its_symbols() {
        // RFC 7541, C.4.1 and C.6.1.
        for (bytes, length) in [
            (&[0xf1, 0xe3, 0xc2, 0xe5, 0xf2, 0x3a, 0x6b, 0xa0, 0xab, 0x90, 0xf4, 0xff][..], 15),
            (AUTHORITY_CODED, AUTHORITY.len()),
            (
                &[
                    0xd0, 0x7a, 0xbe, 0x94, 0x10, 0x54, 0xd4, 0x44, 0xa8, 0x20, 0x05, 0x95, 0x04,
                    0x0b, 0x81, 0x66, 0xe0, 0x82, 0xa6, 0x2d, 0x1b, 0xff,
                ],
                29,
            ),
        ] {
            assert_eq!(Text { is_coded: true, bytes }.length(), length);
        }
        let long = "x".repeat(300);
        let mut block = vec![0x41, 0x7f, 0xad, 0x01];
        block.extend(long.as_bytes());
        let expected = [&[0x41, 0x7f, 0xad, 0x01], "a".repeat(300).as_bytes()].concat();
        assert_eq!(rewrite_block(&block), Some(expected));
    }

    proptest! {
        #[test]
        fn no_bytes_panic_and_no_division_matters(
            block in vec(any::<u8>(), 0..64), flags in any::<u8>(), rest in vec(any::<u8>(), 0..64),
            position in 0..100usize,
        ) {
            let all = [PREFACE, &frame(HEADERS, flags, &block), &rest].concat();
            let (first, second) = all.split_at(position.min(all.len()));
            prop_assert_eq!(rewritten(&[first, second]), rewritten(&[&all]));
        }
    }
}
