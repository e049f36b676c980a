//! `node add` and `node upgrade`, which install `swarmd` on servers over SSH. See `docs/internals/design/servers.md`.

pub(crate) mod add;
mod addresses;
pub(crate) mod formation;
mod majority;
pub(crate) mod on_server;
mod package;
mod saved_context;
mod saved_state;
mod server;
pub(crate) mod upgrade;
