//! nftables, through the program `nft`.

use std::{
    io::{self, Seek, Write},
    process::{Command, Stdio},
};

use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily,
    nftables::{GenAttribute, GenMessage, NfTablesMessage},
};
use nix::sys::memfd::{MFdFlags, memfd_create};

use super::{
    Describe,
    netlink::{Netlink, PLAIN},
};

/// Returns commands as a file for the standard input of a program. With a pipe, the program would
/// commit the first part if this process were killed while it writes.
pub(super) fn input(commands: &str) -> io::Result<std::fs::File> {
    let mut input = std::fs::File::from(memfd_create("rules", MFdFlags::MFD_CLOEXEC)?);
    input.write_all(commands.as_bytes())?;
    input.rewind()?;
    Ok(input)
}

/// Runs commands in one transaction.
pub(crate) fn run(commands: &str) -> io::Result<()> {
    let input = input(commands)?;
    let output = Command::new("nft").args(["-f", "-"]).stdin(input).stdout(Stdio::null()).output();
    let output = output.map_err(|error| match error.kind() == io::ErrorKind::NotFound {
        true => io::Error::other("the program nft is missing, install nftables"),
        false => io::Error::other(format!("cannot start nft: {error}")),
    })?;
    if output.status.success() {
        return Ok(());
    }
    let text = String::from_utf8_lossy(&output.stderr);
    let lines = Vec::from_iter(text.lines().take(2).map(str::trim));
    Err(io::Error::other(format!("nft failed with {}: {}", output.status, lines.join(": "))))
}

/// Returns a number that changes with every transaction in this namespace, whichever program runs it.
pub(crate) fn generation() -> io::Result<u32> {
    let header = NetfilterHeader::new(NetfilterProtoFamily::IPv4, 0, 0);
    let request = NfTablesMessage::GetGen(GenMessage { attributes: Vec::new() });
    let mut generation = 0;
    let read = |answer: NetfilterMessage| {
        if let NetfilterMessageInner::NfTables(NfTablesMessage::NewGen(answer)) = answer.inner {
            for attribute in answer.attributes {
                if let GenAttribute::Id(id) = attribute {
                    generation = id;
                }
            }
        }
    };
    let result = Netlink::netfilter()?.request(NetfilterMessage::new(header, request), PLAIN, read);
    result.describe("cannot read the state of nftables").map(|()| generation)
}

/// Returns all tables as JSON for the inspection of the firewall, or `None` if `nft` fails.
/// `--terse` leaves out the elements of named sets, because a block list can be huge.
pub(crate) fn ruleset() -> Option<serde_json::Value> {
    let output = Command::new("nft")
        .args(["--json", "--terse", "list", "ruleset"])
        .stdin(Stdio::null())
        .output();
    serde_json::from_slice(&output.ok()?.stdout).ok()
}
