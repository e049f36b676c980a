//! The flags that select a manager.

use std::{
    cell::Cell,
    env,
    path::{Path, PathBuf},
    rc::Rc,
};

use clap::{Arg, ArgMatches, Args, value_parser};
use swarm_client::{
    Client, Error,
    ssh::{SshContext, SshDestination},
};

use crate::{contexts, text};

/// The default control socket of `swarmd`.
const DEFAULT_SOCKET: &str = "/var/run/swarmd.sock";

/// The last words of the commands that change nothing in a cluster. Any other command counts as a change.
const READING_VERBS: [&str; 20] = [
    "ca", "check", "env", "events", "explain", "fetch", "history", "images", "inspect", "logs",
    "ls", "port", "ps", "services", "stats", "status", "top", "ui", "volumes", "wait",
];

/// The global flags.
#[derive(Args, Clone)]
pub(crate) struct Connection {
    /// Control socket of a manager [default: $SWARM_SOCKET, else /var/run/swarmd.sock]
    // `selection` reads SWARM_SOCKET: clap would reject an empty variable as an invalid argument.
    #[arg(short, long, global = true)]
    pub(crate) socket: Option<PathBuf>,
    /// Saved context, credential file of an operator, or ssh://USER@HOST [default: $SWARM_CONTEXT, else the default context]
    #[arg(long, global = true, value_name = "CONTEXT", conflicts_with = "socket")]
    pub(crate) context: Option<PathBuf>,
    /// Show IDs instead of names
    #[arg(short, long, global = true)]
    pub(crate) no_resolve: bool,
    /// Whether the command changes something, and has yet to say which cluster its default context is.
    #[arg(skip)]
    owes_cluster_name: Rc<Cell<bool>>,
}

/// How the user has chosen the cluster.
pub(crate) enum Selection {
    Socket(PathBuf),
    Context(PathBuf),
    /// Contains the name that `context use` has stored.
    DefaultContext(String),
    DefaultSocket(PathBuf),
}

impl Connection {
    /// Notes whether the command changes something.
    pub(crate) fn record_command(&self, matches: &ArgMatches) {
        let mut verb = "";
        let mut innermost = matches;
        while let Some((name, inner)) = innermost.subcommand() {
            verb = name;
            innermost = inner;
        }

        let rotates = matches!(innermost.try_get_one::<bool>("rotate"), Ok(Some(true)));
        self.owes_cluster_name.set(rotates || !READING_VERBS.contains(&verb));
    }

    /// A flag comes before a variable, and that before the default context.
    pub(crate) fn selection(&self) -> Result<Selection, Error> {
        let named = match (self.socket.clone(), self.context.clone()) {
            (None, None) => (variable("SWARM_SOCKET"), variable("SWARM_CONTEXT")),
            flags => flags,
        };

        match named {
            // They may name different clusters.
            (Some(_), Some(_)) => Err(Error::usage(
                "both a socket and a context are set: select one with --socket or --context",
            )),
            (Some(socket), None) => Ok(Selection::Socket(socket)),
            (None, Some(context)) => Ok(Selection::Context(context)),
            (None, None) if variable("SWARM_IGNORE_DEFAULT_CONTEXT").is_some() => {
                Ok(Selection::DefaultSocket(DEFAULT_SOCKET.into()))
            }
            (None, None) => Ok(match contexts::default_name()? {
                Some(name) => Selection::DefaultContext(name),
                None => Selection::DefaultSocket(DEFAULT_SOCKET.into()),
            }),
        }
    }

    /// Connects to a manager.
    pub(crate) async fn open(&self) -> Result<Client, Error> {
        let selection = self.selection()?;
        if let Selection::DefaultContext(name) = &selection
            && self.owes_cluster_name.replace(false)
        {
            text::report_line(format!("Cluster: {name}"));
        }

        self.open_selected(&selection).await
    }

    /// Connects to one daemon, for a command such as `cluster leave`. The default context does not count, because it stands
    /// for whichever manager answers.
    pub(crate) async fn open_node(&self) -> Result<Client, Error> {
        let selection = match self.selection()? {
            Selection::DefaultContext(_) => Selection::DefaultSocket(DEFAULT_SOCKET.into()),
            named
            @ (Selection::Socket(_) | Selection::Context(_) | Selection::DefaultSocket(_)) => named,
        };

        if selection.ssh_servers()?.len() > 1 {
            return Err(Error::usage(
                "this command is for one server: name it with --context ssh://USER@HOST",
            ));
        }
        self.open_selected(&selection).await
    }

    async fn open_selected(&self, selection: &Selection) -> Result<Client, Error> {
        let resolve = !self.no_resolve;

        if let Some(context) = selection.ssh_context()? {
            return Box::pin(Client::open_ssh(&context, resolve)).await;
        }

        match selection {
            Selection::Socket(path) | Selection::DefaultSocket(path) => {
                Client::open(path, resolve).await
            }
            Selection::Context(named) => Client::open_context(&context_file(named), resolve).await,
            Selection::DefaultContext(name) => {
                Client::open_context(&contexts::file_of(name)?, resolve).await
            }
        }
    }
}

impl Selection {
    /// Returns the servers of a context that uses SSH, and none for any other selection.
    pub(crate) fn ssh_servers(&self) -> Result<Vec<SshDestination>, Error> {
        Ok(self.ssh_context()?.map(|context| context.servers).unwrap_or_default())
    }

    fn ssh_context(&self) -> Result<Option<SshContext>, Error> {
        let file = match self {
            Self::Socket(_) | Self::DefaultSocket(_) => return Ok(None),
            Self::DefaultContext(name) => contexts::file_of(name)?,
            Self::Context(named) => match named.to_str().filter(|url| url.starts_with("ssh://")) {
                Some(url) => {
                    return Ok(Some(SshContext::of(&[url.parse().map_err(Error::usage)?])));
                }
                None => context_file(named),
            },
        };

        Ok(contexts::read_ssh(&file))
    }
}

/// Returns the flag `--socket` for a command in which Compose gives `-s` another meaning.
pub(crate) fn socket_without_letter() -> Arg {
    let flag = Arg::new("socket").long("socket").value_name("SOCKET").global(true);
    flag.value_parser(value_parser!(PathBuf)).help("Control socket of a manager")
}

fn variable(name: &str) -> Option<PathBuf> {
    env::var_os(name).filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// A name without a slash is a context in the user's configuration, if that has one.
fn context_file(named: &Path) -> PathBuf {
    let saved = contexts::file_of(named).ok();

    saved.filter(|own| named.components().count() == 1 && own.exists()).unwrap_or(named.to_owned())
}
