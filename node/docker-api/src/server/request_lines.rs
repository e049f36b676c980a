//! Escapes the characters in request lines that Go accepts and hyper does not, such as the quotes
//! of `?filters={"a":[]}`.
//!
//! It follows the framing of requests only to find these lines. hyper still judges every request.
//!
//! Docker's own server is written in Go, so clients of its API may send these characters.

use percent_encoding::percent_encode_byte;

/// How much of a line is remembered. That is enough for the headers that frame a body.
const LINE_BYTES_MAX: usize = 256;

/// What the next line of a connection is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Expected {
    #[default]
    RequestLine,
    /// A header, with what the earlier headers have said about the body.
    Header(BodyFraming),
    ChunkSize,
    /// Another protocol, or bytes that hyper refuses.
    Anything,
}

/// How the end of a request's body is found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BodyFraming {
    Length(u64),
    Chunked,
}

/// The state of one connection.
#[derive(Default)]
pub(super) struct RequestLines {
    expected: Expected,
    /// How many bytes of a body come before the expected line.
    body_bytes: u64,
    /// The beginning of the current line.
    line: Vec<u8>,
}

impl RequestLines {
    /// Whether the further bytes may be no HTTP, after an `Upgrade` header or an invalid length.
    /// They pass unchanged.
    pub(super) fn is_upgraded(&self) -> bool {
        self.expected == Expected::Anything
    }

    /// Appends the next bytes of the client to `output`, with its request lines escaped.
    pub(super) fn escape(&mut self, mut input: &[u8], output: &mut Vec<u8>) {
        while let Some((&byte, rest)) = input.split_first() {
            if self.is_upgraded() {
                output.extend_from_slice(input);
                return;
            }

            if self.body_bytes > 0 {
                input = self.copy_body(input, output);
            } else {
                self.copy_line_byte(byte, output);
                input = rest;
            }
        }
    }

    /// Copies the bytes of `input` that belong to the current body, and returns the rest.
    fn copy_body<'a>(&mut self, input: &'a [u8], output: &mut Vec<u8>) -> &'a [u8] {
        let count = self.body_bytes.min(input.len() as u64);
        let (body, rest) = input.split_at(count as usize);

        output.extend_from_slice(body);
        self.body_bytes -= count;
        rest
    }

    /// Copies or escapes one byte of a line. At the end of the line, it finds out what follows.
    fn copy_line_byte(&mut self, byte: u8, output: &mut Vec<u8>) {
        if self.expected == Expected::RequestLine && needs_escape(byte) {
            output.extend(percent_encode_byte(byte).bytes());
        } else {
            output.push(byte);
        }

        if byte == b'\n' {
            let line = String::from_utf8_lossy(&std::mem::take(&mut self.line)).to_lowercase();
            self.expected = self.read_line(line.trim());
        } else if self.line.len() < LINE_BYTES_MAX {
            self.line.push(byte);
        }
    }

    /// Reads a trimmed line in lower case, and returns what the next line is.
    fn read_line(&mut self, line: &str) -> Expected {
        let (name, value) = line.split_once(':').unwrap_or((line, ""));
        let is_blank = name.is_empty();

        match self.expected {
            // A blank line can precede a request, and follows the data of each chunk.
            Expected::RequestLine | Expected::ChunkSize if is_blank => self.expected,
            Expected::RequestLine => Expected::Header(BodyFraming::Length(0)),
            Expected::Header(framing) if is_blank => self.begin_body(framing),
            Expected::Header(framing) => after_header(framing, name, value),
            Expected::ChunkSize => self.begin_chunk(line),
            Expected::Anything => Expected::Anything,
        }
    }

    /// Notes the length of the body at the end of the headers, and returns what the next line is.
    fn begin_body(&mut self, framing: BodyFraming) -> Expected {
        match framing {
            BodyFraming::Length(length) => {
                self.body_bytes = length;
                Expected::RequestLine
            }
            BodyFraming::Chunked => Expected::ChunkSize,
        }
    }

    /// Notes the size of a chunk from its line `HEX[;EXTENSION]`, and returns what the next line is.
    fn begin_chunk(&mut self, line: &str) -> Expected {
        let digits = line.split_once(';').map_or(line, |(digits, _extension)| digits);

        match u64::from_str_radix(digits.trim(), 16) {
            // The trailers after the last chunk end like the headers of a request without a body.
            Ok(0) => Expected::Header(BodyFraming::Length(0)),
            Ok(size) => {
                self.body_bytes = size;
                Expected::ChunkSize
            }
            Err(_) => Expected::Anything,
        }
    }
}

/// Whether hyper would refuse or misread this byte in a request line.
fn needs_escape(byte: u8) -> bool {
    b"\"#<>`".contains(&byte) || !byte.is_ascii()
}

/// Returns what is expected after the header `name`, given the `framing` from the earlier headers.
/// As in HTTP, chunks take precedence over a length. After an upgrade or an invalid length, no
/// further request line can be found.
fn after_header(framing: BodyFraming, name: &str, value: &str) -> Expected {
    match name {
        "content-length" if framing != BodyFraming::Chunked => match value.trim().parse() {
            Ok(length) => Expected::Header(BodyFraming::Length(length)),
            Err(_) => Expected::Anything,
        },
        "transfer-encoding" => Expected::Header(BodyFraming::Chunked),
        "upgrade" => Expected::Anything,
        _ => Expected::Header(framing),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[derive(Debug)]
    struct TestBody {
        text: String,
        is_chunked: bool,
    }

    /// Generates bodies that can look like request lines with a quote.
    fn bodies() -> impl Strategy<Value = Vec<TestBody>> {
        let body = ("(GET /\"|\r\n|.){1,9}", any::<bool>())
            .prop_map(|(text, is_chunked)| TestBody { text, is_chunked });
        prop::collection::vec(body, 0..4)
    }

    /// Returns a request with a quote in a header or a trailer, where it must not be escaped.
    fn request(target: &str, TestBody { text, is_chunked }: &TestBody) -> String {
        let length = text.len();
        if *is_chunked {
            format!(
                "PUT {target} HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n\
                 {length:x};a\r\n{text}\r\n0\r\nB: \"\r\n\r\n"
            )
        } else {
            format!("PUT {target} HTTP/1.1\r\nA: \"\r\ncontent-LENGTH: {length}\r\n\r\n{text}")
        }
    }

    /// Returns a request for each body, then an upgrade and bytes that look like a request line.
    fn connection(target: &str, bodies: &[TestBody]) -> String {
        let requests = String::from_iter(bodies.iter().map(|body| request(target, body)));
        format!("{requests}GET {target} HTTP/1.1\r\nUpgrade: tcp\r\n\r\nGET /\"")
    }

    proptest! {
        #[test]
        fn only_request_lines_change(bodies in bodies(), read_bytes in 1..99_usize) {
            let input = connection("/?a=\"<", &bodies);
            let mut lines = RequestLines::default();
            let mut output = Vec::new();

            for part in input.as_bytes().chunks(read_bytes) {
                lines.escape(part, &mut output);
            }

            prop_assert_eq!(String::from_utf8(output).unwrap(), connection("/?a=%22%3C", &bodies));
        }
    }
}
