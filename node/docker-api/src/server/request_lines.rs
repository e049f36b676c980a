//! Escapes the characters in request lines that Go accepts and hyper does not, such as the quotes of `?filters={"a":[]}`.
//!
//! It follows the framing of requests only to find these lines. hyper still judges every request.

/// How much of a line is remembered. That is enough for the headers that frame a body.
const LINE_BYTES_MAX: usize = 256;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Expected {
    #[default]
    RequestLine,
    /// With the length of the body so far, which a chunked one does not have.
    Header(Option<u64>),
    ChunkSize,
    /// Another protocol, or bytes that hyper refuses.
    Anything,
}

/// The state of one connection.
#[derive(Default)]
pub(super) struct RequestLines {
    expected: Expected,
    /// The bytes of a body that come before that.
    skipped: u64,
    line: Vec<u8>,
}

impl RequestLines {
    /// Whether the client may have left HTTP.
    pub(super) fn is_upgraded(&self) -> bool {
        self.expected == Expected::Anything
    }

    /// Appends the next bytes of the client to `output`.
    pub(super) fn escape(&mut self, mut input: &[u8], output: &mut Vec<u8>) {
        while let Some(&byte) = input.first() {
            let plain = if self.is_upgraded() {
                input.len()
            } else {
                self.skipped.min(input.len() as u64) as usize
            };
            if plain > 0 {
                output.extend(input.split_off(..plain).unwrap_or_default());
                self.skipped = self.skipped.saturating_sub(plain as u64);
                continue;
            }
            input = &input[1..];
            match self.expected == Expected::RequestLine
                && (b"\"#<>`".contains(&byte) || !byte.is_ascii())
            {
                true => output.extend(format!("%{byte:02X}").bytes()),
                false => output.push(byte),
            }
            if byte == b'\n' {
                let line = String::from_utf8_lossy(&std::mem::take(&mut self.line)).to_lowercase();
                (self.skipped, self.expected) =
                    self.expected.after(line.trim()).unwrap_or((0, Expected::Anything));
            } else if self.line.len() < LINE_BYTES_MAX {
                self.line.push(byte);
            }
        }
    }
}

impl Expected {
    /// Returns how many bytes follow a line, and what follows them.
    fn after(self, line: &str) -> Option<(u64, Self)> {
        Some(match (self, line.split_once(':').unwrap_or((line, ""))) {
            (Self::Header(Some(length)), ("", _)) => (length, Self::RequestLine),
            (Self::Header(None), ("", _)) => (0, Self::ChunkSize),
            (Self::Header(Some(_)), ("content-length", length)) => {
                (0, Self::Header(Some(length.trim().parse().ok()?)))
            }
            (Self::Header(_), ("transfer-encoding", _)) => (0, Self::Header(None)),
            (Self::Header(_), ("upgrade", _)) | (Self::Anything, _) => return None,
            (Self::Header(_), _) | (_, ("", _)) => (0, self),
            (Self::RequestLine, _) => (0, Self::Header(Some(0))),
            (Self::ChunkSize, _) => {
                match u64::from_str_radix(line.split(';').next()?.trim(), 16).ok()? {
                    // Trailers end like the headers of a request without a body.
                    0 => (0, Self::Header(Some(0))),
                    size => (size, self),
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn only_request_lines_change(bodies in prop::collection::vec(("(GET /\"|\r\n|.){1,9}", any::<bool>()), 0..4), size in 1..99_usize) {
            let stream = |target: &str| {
                let requests = bodies.iter().map(|(body, is_chunked)| match is_chunked {
                    true => format!("PUT {target} HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n{:x};a\r\n{body}\r\n0\r\nB: \"\r\n\r\n", body.len()),
                    false => format!("PUT {target} HTTP/1.1\r\nA: \"\r\ncontent-LENGTH: {}\r\n\r\n{body}", body.len()),
                });
                String::from_iter(requests) + &format!("GET {target} HTTP/1.1\r\nUpgrade: tcp\r\n\r\nGET /\"")
            };
            let (mut lines, mut output) = (RequestLines::default(), Vec::new());
            stream("/?a=\"<").as_bytes().chunks(size).for_each(|part| lines.escape(part, &mut output));
            prop_assert_eq!(String::from_utf8(output).unwrap(), stream("/?a=%22%3C"));
        }
    }
}
