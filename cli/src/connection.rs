//! The flags that select a manager.

use std::path::PathBuf;

use clap::Args;
use swarm_client::{Client, Error};

/// The default control socket of `swarmd`.
const DEFAULT_SOCKET: &str = "/var/run/swarmd.sock";

/// The global flags.
#[derive(Args, Clone)]
pub(crate) struct Connection {
    /// Control socket of a manager [default: $SWARM_SOCKET, else /var/run/swarmd.sock]
    // `open` reads SWARM_SOCKET: clap would reject an empty variable as an invalid argument.
    #[arg(short, long, global = true)]
    pub(crate) socket: Option<PathBuf>,
    /// Show IDs instead of names
    #[arg(short, long, global = true)]
    pub(crate) no_resolve: bool,
}

impl Connection {
    /// Connects to the manager.
    pub(crate) async fn open(&self) -> Result<Client, Error> {
        let variable = std::env::var_os("SWARM_SOCKET").filter(|path| !path.is_empty());
        let named = self.socket.clone().or(variable.map(PathBuf::from));
        Client::open(&named.unwrap_or_else(|| DEFAULT_SOCKET.into()), !self.no_resolve).await
    }
}
