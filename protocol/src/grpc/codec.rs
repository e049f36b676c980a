//! The codec of all gRPC calls. Its buffers are smaller than tonic's.

use std::marker::PhantomData;

use bytes::Buf;
use tonic::{
    Status,
    codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

use super::messages::{Decode, Encode, Encoded, Outgoing};

/// The first size of a buffer. tonic's is 8 KiB, for every call and for each of the five streams of an agent.
const BUFFER_BYTES: usize = 512;
/// Messages of a stream that are ready together are sent together, up to this size.
const BATCH_BYTES: usize = 32 << 10;

/// Encodes messages of the type `Sent`, and decodes those of the type `Received`.
pub(crate) struct CompactCodec<Sent, Received>(PhantomData<(Sent, Received)>);

/// The codec of all unary calls.
pub(crate) type UntypedCodec = CompactCodec<Outgoing, Encoded>;

impl<Sent, Received> Default for CompactCodec<Sent, Received> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<Sent: Encode, Received: Decode> Codec for CompactCodec<Sent, Received> {
    type Encode = Sent;
    type Decode = Received;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self::default()
    }

    fn decoder(&mut self) -> Self {
        Self::default()
    }
}

impl<Sent: Encode, Received> Encoder for CompactCodec<Sent, Received> {
    type Item = Sent;
    type Error = Status;

    fn encode(&mut self, message: Sent, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.encode_to(buffer);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, BATCH_BYTES)
    }
}

impl<Sent, Received: Decode> Decoder for CompactCodec<Sent, Received> {
    type Item = Received;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Received>, Status> {
        // The buffer ends with the message, and gives up its bytes without a copy.
        let bytes = buffer.copy_to_bytes(buffer.remaining());
        Received::decode_from(bytes).map(Some)
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, BATCH_BYTES)
    }
}
