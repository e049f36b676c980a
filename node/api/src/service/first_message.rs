//! Finds the first message in the body of a request, for the layers in front of the services.

use bytes::BytesMut;

use super::REQUEST_BYTES_MAX;

/// The gRPC prefix of a message: a flag and a length.
pub(super) const PREFIX_BYTES: usize = 5;

/// The beginning of a body.
#[derive(Default)]
pub(super) struct FirstMessage(pub(super) BytesMut);

/// A message is compressed or too large. Services accept neither.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Unreadable;

impl FirstMessage {
    /// Adds the next data, and returns the message once it is complete.
    pub(super) fn push(&mut self, data: &[u8]) -> Result<Option<&[u8]>, Unreadable> {
        self.0.extend_from_slice(data);
        let Some(([flag, length @ ..], rest)) = self.0.split_first_chunk::<PREFIX_BYTES>() else {
            return Ok(None);
        };
        let length = u32::from_be_bytes(*length) as usize;
        if *flag != 0 || length > REQUEST_BYTES_MAX {
            Err(Unreadable)
        } else {
            Ok(rest.get(..length))
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn compressed_or_oversized_message_is_unreadable() {
        assert_eq!(FirstMessage::default().push(&[1, 0, 0, 0, 0]), Err(Unreadable));
        assert_eq!(FirstMessage::default().push(&[0, 0, 0x40, 0, 1]), Err(Unreadable));
    }

    proptest! {
        #[test]
        fn message_is_found_however_its_body_is_divided(
            message in any::<Vec<u8>>(), rest in any::<Vec<u8>>(), size in 1..20_usize,
        ) {
            let body = [&[0], &(message.len() as u32).to_be_bytes()[..], &message, &rest].concat();
            let mut first = FirstMessage::default();
            let found = body.chunks(size).find_map(|data| first.push(data).unwrap().map(<[u8]>::to_vec));
            prop_assert_eq!(found, Some(message));
        }
    }
}
