//! The flags that select a manager.

use std::path::PathBuf;

use clap::{Arg, Args, value_parser};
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
    /// Credential file of an operator: a path, or a name in ~/.config/swarmctl [default: $SWARM_CONTEXT]
    #[arg(long, global = true, value_name = "FILE", conflicts_with = "socket")]
    pub(crate) context: Option<PathBuf>,
    /// Show IDs instead of names
    #[arg(short, long, global = true)]
    pub(crate) no_resolve: bool,
}

impl Connection {
    /// Connects to the manager. A flag comes before a variable.
    pub(crate) async fn open(&self) -> Result<Client, Error> {
        let named = match (self.socket.clone(), self.context.clone()) {
            (None, None) => (variable("SWARM_SOCKET"), variable("SWARM_CONTEXT")),
            flags => flags,
        };
        match named {
            // They may name different clusters.
            (Some(_), Some(_)) => Err(Error::usage(
                "both a socket and a context are set: select one with --socket or --context",
            )),
            (None, Some(context)) => {
                Client::open_context(&context_file(context), !self.no_resolve).await
            }
            (socket, None) => {
                Client::open(&socket.unwrap_or_else(|| DEFAULT_SOCKET.into()), !self.no_resolve)
                    .await
            }
        }
    }
}

/// Returns the flag `--socket` for a command in which Compose gives `-s` another meaning.
pub(crate) fn socket_without_letter() -> Arg {
    let flag = Arg::new("socket").long("socket").value_name("SOCKET").global(true);
    flag.value_parser(value_parser!(PathBuf)).help("Control socket of a manager")
}

fn variable(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// A name without a slash is a context in the user's configuration, if that has one.
fn context_file(named: PathBuf) -> PathBuf {
    let folder = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")));
    let own =
        folder.map(|folder| folder.join("swarmctl").join(&named).with_added_extension("json"));
    own.filter(|own| named.components().count() == 1 && own.exists()).unwrap_or(named)
}
