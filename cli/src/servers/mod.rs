//! `node add`, `node upgrade`, `node replace` and `cluster rebuild`, which install `swarmd` on servers over SSH.
//! See `docs/internals/design/servers.md`.

pub(crate) mod add;
mod addresses;
pub(crate) mod formation;
mod handover;
mod majority;
pub(crate) mod on_server;
mod package;
pub(crate) mod rebuild;
pub(crate) mod replace;
mod saved_context;
mod saved_state;
mod server;
mod surviving_context;
pub(crate) mod upgrade;
