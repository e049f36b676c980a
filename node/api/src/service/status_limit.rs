//! Limits the text of every status, which is sent in HTTP/2 headers.

use http::{HeaderMap, Response};
use http_body_util::BodyExt;
use tonic::{Status, body::Body};

/// The longest text in its percent-encoded form. Clients refuse a response with 8 or 16 KiB of
/// headers, and 64 KiB close a connection with all calls on it.
const ENCODED_BYTES_MAX: usize = 4 << 10;

/// Replaces the omitted part.
const OMISSION: &str = " ... ";

/// Shortens the status text of a response, in its headers or its trailers.
pub(super) fn limit_status(mut answer: Response<Body>) -> Response<Body> {
    limit_text(answer.headers_mut());
    answer.map(|body| {
        Body::new(body.map_frame(|mut frame| {
            if let Some(trailers) = frame.trailers_mut() {
                limit_text(trailers);
            }
            frame
        }))
    })
}

fn limit_text(headers: &mut HeaderMap) {
    let text = headers.get(Status::GRPC_MESSAGE);
    if text.is_none_or(|text| text.len() <= ENCODED_BYTES_MAX) {
        return;
    }
    if let Some(status) = Status::from_header_map(headers) {
        let status = Status::new(status.code(), shortened(status.message()));
        status.add_header(headers).expect("percent-encoded text is a valid header");
    }
}

/// Omits the middle of a text, because the reason is usually at the end.
fn shortened(text: &str) -> String {
    let start = &text[..half(text.chars())];
    let end = &text[text.len() - half(text.chars().rev())..];
    [start, OMISSION, end].concat()
}

/// Returns how many bytes of `characters` fit into half of the limit.
fn half(characters: impl Iterator<Item = char>) -> usize {
    let mut left = ENCODED_BYTES_MAX / 2;
    let fits = |character: &char| {
        let bytes = character.len_utf8();
        // Letters and digits are sent unchanged; any other byte may take three.
        let encoded = if character.is_ascii_alphanumeric() { bytes } else { 3 * bytes };
        let rest = left.checked_sub(encoded);
        left = rest.unwrap_or_default();
        rest.is_some()
    };
    characters.take_while(fits).map(char::len_utf8).sum()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tonic::Code;

    use super::*;

    fn sent(text: &str) -> (usize, Status) {
        let mut headers = Status::invalid_argument(text).into_http::<Body>().into_parts().0.headers;
        limit_text(&mut headers);
        let status = Status::from_header_map(&headers).expect("a status");
        assert_eq!(status.code(), Code::InvalidArgument);
        (headers[Status::GRPC_MESSAGE].len(), status)
    }

    #[test]
    fn long_text_keeps_its_beginning_and_its_end() {
        let (_, status) = sent(&format!("expanding \"{}\": unclosed action", "x".repeat(70_000)));
        let text = status.message();
        assert!(text.starts_with("expanding \"xxx") && text.contains("x ... x"), "{text}");
        assert!(text.ends_with("x\": unclosed action"), "{text}");
    }

    proptest! {
        #[test]
        fn every_text_fits_and_a_short_one_is_unchanged(part in ".{1,20}", count in 1..2_000usize) {
            let text = part.repeat(count);
            let (length, status) = sent(&text);
            prop_assert!(length <= ENCODED_BYTES_MAX + 3 * OMISSION.len(), "{length}");
            let is_short = 3 * text.len() <= ENCODED_BYTES_MAX;
            prop_assert!(!is_short || status.message() == text);
        }
    }
}
