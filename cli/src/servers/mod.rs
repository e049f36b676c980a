//! `node add`, `node upgrade`, `node replace` and `cluster rebuild`, which install `swarmd` on servers over SSH.
//! See `docs/internals/design/servers.md`.

pub(crate) mod add;
mod addresses;
pub(crate) mod formation;
mod handover;
mod installation;
mod majority;
pub(crate) mod on_server;
mod package;
pub(crate) mod rebuild;
pub(crate) mod replace;
mod saved_context;
mod saved_state;
mod server;
#[cfg(test)]
mod server_script_tests;
mod surviving_context;
pub(crate) mod upgrade;

use swarm_client::{Error, ssh::SharedConnections};

/// Runs one of these commands, which then logs in to each server only once.
pub(crate) fn with_shared_logins(
    command: impl Future<Output = Result<(), Error>>,
) -> impl Future<Output = Result<(), Error>> {
    // The futures of these commands are large.
    let command = Box::pin(command);

    async move {
        let _connections = SharedConnections::begin()?;
        command.await
    }
}
