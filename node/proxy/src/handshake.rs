//! The handshake of both relays: that of published ports in the daemon, and that of the proxy.
//!
//! A caller sends the four bytes of its [`RelayProtocol`], a port as two bytes, the length of a
//! task's ID as one byte, and the ID. The relay answers with one byte, which each relay defines.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt};

/// How long a caller may take to name a task, and how long the task may take to accept.
pub const ADMISSION_TIMEOUT: Duration = Duration::from_secs(5);

/// The length of a request without the ID.
const HEAD_BYTES: usize = 7;

/// The relay that a request is meant for.
#[derive(Clone, Copy, Debug)]
pub enum RelayProtocol {
    /// The port of a request is a published port.
    PublishedPorts,
    /// The port of a request is the target of an HTTP route.
    HttpRoutes,
}

/// The task and the port to which a caller wants to be connected.
#[derive(Debug, PartialEq, Eq)]
pub struct RelayRequest {
    pub task_id: String,
    pub port: u16,
}

impl RelayProtocol {
    /// Returns the first bytes of a request, by which a relay refuses the callers of the other kind
    /// of relay.
    fn magic(self) -> [u8; 4] {
        match self {
            Self::PublishedPorts => *b"SWI1",
            Self::HttpRoutes => *b"SWH1",
        }
    }

    /// Returns the bytes that ask for a port of a task, or `None` if the ID is longer than 255
    /// bytes.
    pub fn encode_request(self, task_id: &str, port: u16) -> Option<Vec<u8>> {
        let id_length = u8::try_from(task_id.len()).ok()?;
        Some([&self.magic()[..], &port.to_be_bytes(), &[id_length], task_id.as_bytes()].concat())
    }

    /// Reads a request, or returns `None` if it is invalid. It reads no further, because the bytes
    /// that follow belong to the task.
    pub async fn read_request(self, caller: &mut (impl AsyncRead + Unpin)) -> Option<RelayRequest> {
        let mut head = [0; HEAD_BYTES];
        caller.read_exact(&mut head).await.ok()?;
        let [magic @ .., port_high, port_low, id_length] = head;
        if magic != self.magic() {
            return None;
        }

        let mut id = vec![0; id_length.into()];
        caller.read_exact(&mut id).await.ok()?;
        Some(RelayRequest {
            task_id: String::from_utf8(id).ok()?,
            port: u16::from_be_bytes([port_high, port_low]),
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use proptest::prelude::*;

    use super::{
        RelayProtocol::{HttpRoutes, PublishedPorts},
        *,
    };

    fn decode(protocol: RelayProtocol, mut bytes: &[u8]) -> Option<RelayRequest> {
        protocol.read_request(&mut bytes).now_or_never().expect("a slice never blocks")
    }

    /// Nodes of different releases call each other's relays during an upgrade, so these bytes must
    /// not change.
    #[test]
    fn requests_keep_their_released_encoding() {
        assert_eq!(PublishedPorts.encode_request("t", 0x50).unwrap(), b"SWI1\0\x50\x01t");
        assert_eq!(HttpRoutes.encode_request("t", 0x50).unwrap(), b"SWH1\0\x50\x01t");
    }

    #[test]
    fn request_for_the_other_relay_is_invalid() {
        let request = PublishedPorts.encode_request("t", 80).unwrap();

        assert_eq!(decode(HttpRoutes, &request), None);
    }

    #[test]
    fn id_whose_length_exceeds_a_byte_is_not_sent() {
        assert_eq!(HttpRoutes.encode_request(&"t".repeat(256), 80), None);
    }

    proptest! {
        /// A request is read exactly if its ID is complete and is text.
        #[test]
        fn no_request_panics(port: u16, id_length in 0..8_u8, rest: Vec<u8>) {
            let request = [&b"SWI1"[..], &port.to_be_bytes(), &[id_length], &rest].concat();
            let id = rest.get(..id_length.into()).and_then(|id| str::from_utf8(id).ok());
            let expected = id.map(|id| RelayRequest { task_id: id.to_owned(), port });

            prop_assert_eq!(decode(PublishedPorts, &request), expected);
        }
    }
}
