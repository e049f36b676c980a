//! Requests to the kernel over a netlink socket.

use std::io;

use netlink_packet_core::{
    NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL, NLM_F_REPLACE, NLM_F_REQUEST,
    NetlinkDeserializable, NetlinkHeader, NetlinkMessage, NetlinkPayload, NetlinkSerializable,
};
use netlink_sys::{
    Socket,
    protocols::{NETLINK_GENERIC, NETLINK_NETFILTER, NETLINK_ROUTE},
};

/// The flags of requests.
pub(super) const PLAIN: u16 = NLM_F_ACK;
pub(super) const CREATE: u16 = NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL;
pub(super) const REPLACE: u16 = NLM_F_ACK | NLM_F_CREATE | NLM_F_REPLACE;
pub(super) const DUMP: u16 = NLM_F_DUMP;

/// The kernel puts at most 32 KiB into one datagram of a dump.
const DATAGRAM_BYTES_MAX: usize = 64 << 10;

/// A socket that stays in the network namespace in which it was opened.
pub(super) struct Netlink(Socket);

impl Netlink {
    /// Opens a socket for links, addresses and routes.
    pub(super) fn route() -> io::Result<Self> {
        Socket::new(NETLINK_ROUTE).map(Self)
    }

    /// Opens a socket for connection tracking and nftables.
    pub(super) fn netfilter() -> io::Result<Self> {
        Socket::new(NETLINK_NETFILTER).map(Self)
    }

    /// Opens a socket for WireGuard.
    pub(super) fn generic() -> io::Result<Self> {
        Socket::new(NETLINK_GENERIC).map(Self)
    }

    /// Sends a request that has no answer but its result.
    pub(super) fn execute<M>(&self, request: M, flags: u16) -> io::Result<()>
    where
        M: NetlinkSerializable + NetlinkDeserializable,
    {
        self.request(request, flags, drop)
    }

    /// Sends a request, and passes on each message of the answer. Those that cannot be decoded are
    /// skipped: they describe objects of other programs.
    pub(super) fn request<M>(
        &self,
        request: M,
        flags: u16,
        mut each: impl FnMut(M),
    ) -> io::Result<()>
    where
        M: NetlinkSerializable + NetlinkDeserializable,
    {
        let mut request =
            NetlinkMessage::new(NetlinkHeader::default(), NetlinkPayload::InnerMessage(request));
        request.header.flags = NLM_F_REQUEST | flags;
        request.finalize();
        let mut buffer = vec![0; request.buffer_len()];
        request.serialize(&mut buffer);
        self.0.send(&buffer, 0)?;
        let mut buffer = Vec::with_capacity(DATAGRAM_BYTES_MAX);
        loop {
            buffer.clear();
            match self.0.recv(&mut buffer, 0) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                received => received?,
            };
            let mut rest = &buffer[..];
            while let Some(length) = rest.first_chunk().map(|bytes| u32::from_ne_bytes(*bytes)) {
                match NetlinkMessage::<M>::deserialize(rest).map(|message| message.payload) {
                    Ok(NetlinkPayload::InnerMessage(message)) => each(message),
                    Ok(NetlinkPayload::Error(error)) if error.code.is_some() => {
                        return Err(error.to_io());
                    }
                    Ok(NetlinkPayload::Error(_) | NetlinkPayload::Done(_)) => return Ok(()),
                    Ok(_) | Err(_) => {}
                }
                rest = rest.get((length as usize).max(1).next_multiple_of(4)..).unwrap_or_default();
            }
        }
    }
}
