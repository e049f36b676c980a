//! Encodes and decodes the requests and responses of calls.

use bytes::{BufMut, Bytes};
use prost::{DecodeError, Message};
use tonic::{Status, codec::EncodeBuf};

/// A message that can be sent.
pub(crate) trait Encode: Send + Sync + 'static {
    fn encode_to(&self, buffer: &mut EncodeBuf<'_>);
}

/// A message that can be received.
pub(crate) trait Decode: Sized + Send + 'static {
    fn decode_from(bytes: Bytes) -> Result<Self, Status>;
}

/// A message of any type, on its way out.
pub(crate) type Outgoing = Box<dyn Encode>;

impl Encode for Outgoing {
    fn encode_to(&self, buffer: &mut EncodeBuf<'_>) {
        self.as_ref().encode_to(buffer);
    }
}

/// A message of any type, as its bytes.
pub(crate) struct Encoded(pub(super) Bytes);

impl Encode for Encoded {
    fn encode_to(&self, buffer: &mut EncodeBuf<'_>) {
        buffer.put_slice(&self.0);
    }
}

impl Decode for Encoded {
    fn decode_from(bytes: Bytes) -> Result<Self, Status> {
        Ok(Self(bytes))
    }
}

/// Returns the status that gRPC prescribes for a message that cannot be decoded.
pub(super) fn undecodable(error: DecodeError) -> Status {
    Status::internal(error.to_string())
}

/// Implements both traits for generated messages. A blanket implementation would be generic, and so be compiled by
/// every crate that uses it.
macro_rules! messages_of_calls {
    ($($message:ty,)*) => {$(
        impl Encode for $message {
            #[inline(never)]
            fn encode_to(&self, buffer: &mut EncodeBuf<'_>) {
                self.encode(buffer).expect("the buffer grows");
            }
        }

        impl Decode for $message {
            #[inline(never)]
            fn decode_from(bytes: Bytes) -> Result<Self, Status> {
                Self::decode(bytes).map_err(undecodable)
            }
        }
    )*};
}

include!(concat!(env!("OUT_DIR"), "/messages_of_calls.rs"));
