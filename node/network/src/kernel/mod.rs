//! Creates and reads kernel objects, through netlink and `nft`. Every function blocks, and acts on the network
//! namespace of its thread.

pub(crate) mod conntrack;
pub(crate) mod container;
pub(crate) mod host;
pub(crate) mod links;
pub(crate) mod namespace;
mod netlink;
pub(crate) mod nft;
pub(crate) mod passages;
pub(crate) mod ping;
pub(crate) mod probe;
mod reset;
pub(crate) mod router;
mod routes;
pub(crate) mod wireguard;

use std::{fmt::Display, fs, io};

/// Adds what failed to an error.
pub(crate) trait Describe<T> {
    fn describe(self, what: impl Display) -> io::Result<T>;
}

impl<T, E: Into<io::Error>> Describe<T> for Result<T, E> {
    fn describe(self, what: impl Display) -> io::Result<T> {
        self.map_err(Into::into)
            .map_err(|error| io::Error::new(error.kind(), format!("{what}: {error}")))
    }
}

/// Sets a kernel parameter below `net`, unless it has the value.
fn sysctl(name: &str, value: &str) -> io::Result<()> {
    let path = format!("/proc/sys/net/{name}");
    if fs::read_to_string(&path).is_ok_and(|current| current.trim() == value) {
        return Ok(());
    }
    fs::write(&path, value).describe(format_args!("cannot set {path}"))
}

/// Treats an object that does not exist as removed.
pub(crate) fn ignore_absent(result: io::Result<()>) -> io::Result<()> {
    use nix::errno::Errno::{EADDRNOTAVAIL, ENODEV, ESRCH};
    let codes = [ESRCH, ENODEV, EADDRNOTAVAIL].map(|code| Some(code as i32));
    let is_absent = |error: &io::Error| {
        error.kind() == io::ErrorKind::NotFound || codes.contains(&error.raw_os_error())
    };
    result.or_else(|error| if is_absent(&error) { Ok(()) } else { Err(error) })
}
