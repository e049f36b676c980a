//! Checks of object names.

use protocol::wire::Annotations;

use crate::control::Error;

const NAME_BYTES_MAX: usize = 63;
const PAYLOAD_NAME_BYTES_MAX: usize = 64;

/// Checks the name of a service or network: letters, digits, hyphens and underscores, with a letter
/// or digit at both ends.
pub(super) fn check_name(name: &str) -> Result<(), Error> {
    if name.is_empty() {
        return Err(Error::invalid("meta: name must be provided"));
    }
    if !consists_of(name, b"-_") {
        return Err(Error::invalid("name must be valid as a DNS name component"));
    }
    if name.len() > NAME_BYTES_MAX {
        return Err(Error::invalid("name must be 63 characters or fewer"));
    }
    Ok(())
}

/// Checks the name of a secret or config, which may also contain dots.
pub(super) fn check_payload_name(annotations: Option<&Annotations>) -> Result<(), Error> {
    let name = annotations.map_or("", |annotations| &annotations.name);
    if name.is_empty() {
        return Err(Error::invalid("name must be provided"));
    }
    if name.len() > PAYLOAD_NAME_BYTES_MAX || !consists_of(name, b"-_.") {
        return Err(Error::invalid(
            "invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end \
             character must be [a-zA-Z0-9]",
        ));
    }
    Ok(())
}

/// Whether a name consists of letters, digits and `separators`, which are not at its ends.
fn consists_of(name: &str, separators: &[u8]) -> bool {
    let edge = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    let bytes = name.as_bytes();
    let mut inner = bytes.iter();
    edge(bytes.first())
        && edge(bytes.last())
        && inner.all(|byte| byte.is_ascii_alphanumeric() || separators.contains(byte))
}
