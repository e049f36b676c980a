//! Connections for volumes and images.
//!
//! An ordinary call has a small flow-control window, because a manager has thousands of calls whose readers may stall.
//! That would limit a transfer to one such window per round trip. So transfers use their own connections, with large
//! windows. They are HTTP/2 like all others, and differ only in the name that the TLS handshake agrees on.

/// The name in ALPN. A client offers `h2` too, which SwarmKit chooses.
pub const PROTOCOL: &[u8] = b"swarm-bulk";

/// The flow-control window of a call. It equals the largest send buffer that Linux gives a TCP connection by default.
pub const STREAM_WINDOW: u32 = 4 << 20;

/// The largest HTTP/2 frame. A part of an image fits in one, where the default of 16 KiB would cost it 16 writes.
pub const FRAME_BYTES_MAX: u32 = 512 << 10;

/// How much is read from a socket at once. TLS alone reads 4 KiB at a time.
pub const READ_BUFFER_BYTES: usize = 64 << 10;
