//! Pure functions from the networks of a machine to its kernel objects and its names.
//!
//! Rules contain only numbers and addresses, never a text of a user.

pub(crate) mod container;
pub(crate) mod encryption;
pub(crate) mod firewall;
pub(crate) mod forward;
pub(crate) mod host;
pub(crate) mod names;
pub(crate) mod passages;
pub(crate) mod router;
pub(crate) mod rules;
#[cfg(test)]
mod tests;
pub(crate) mod withdrawal;

/// The IP protocol numbers of published ports.
pub(crate) const TCP: u8 = 6;
pub(crate) const UDP: u8 = 17;
