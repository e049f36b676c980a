//! Connections for volumes and images.
//!
//! An ordinary call has a small flow-control window, because a manager has thousands of calls whose readers may stall.
//! That would limit a transfer to one such window per round trip. So transfers use their own connections, with large
//! windows. They are HTTP/2 like all others, and differ only in the name that the TLS handshake agrees on.

/// The name in ALPN. A client offers `h2` too, which SwarmKit chooses.
pub const PROTOCOL: &[u8] = b"swarm-bulk";

/// The flow-control window of a call. It equals the largest send buffer that Linux gives a TCP connection by default.
pub const STREAM_WINDOW: u32 = 4 << 20;
