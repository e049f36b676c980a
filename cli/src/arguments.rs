//! The command line: global flags, top-level commands, completion scripts and manual pages.

use std::path::{Path, PathBuf};

use clap::{CommandFactory, Parser, Subcommand, ValueEnum};

use crate::{
    cluster, connect::Connection, error::Error, events, extension, network, node, payload,
    resource, service, stack, task, volume,
};

const NAME: &str = "swarmctl";

/// Drives a swarm through the control socket of one of its managers.
#[derive(Parser)]
// The last occurrence of a repeated flag wins.
#[command(name = NAME, arg_required_else_help = true, args_override_self = true)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) connection: Connection,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The top-level commands.
#[derive(Subcommand)]
#[allow(clippy::large_enum_variant, reason = "one value, read once from the command line")]
pub(crate) enum Command {
    /// Cluster management
    #[command(subcommand, arg_required_else_help = true)]
    Cluster(cluster::Command),
    /// Generate a shell completion script
    Completion {
        /// One of bash, fish, zsh
        #[arg(value_enum)]
        shell: Shell,
    },
    /// Config management
    #[command(subcommand, arg_required_else_help = true)]
    Config(payload::ConfigCommand),
    /// Show what has happened to services, tasks and nodes
    Events(events::Command),
    /// Extension management: the kinds of resources
    #[command(subcommand, arg_required_else_help = true)]
    Extension(extension::Command),
    /// Write the manual pages into a directory
    Man {
        /// Existing directory to write to
        directory: PathBuf,
    },
    /// Network management
    #[command(subcommand, arg_required_else_help = true)]
    Network(network::Command),
    /// Node management
    #[command(subcommand, arg_required_else_help = true)]
    Node(node::Command),
    /// Resource management: objects that programs keep in the cluster
    #[command(subcommand, arg_required_else_help = true)]
    Resource(resource::Command),
    /// Secret management
    #[command(subcommand, arg_required_else_help = true)]
    Secret(payload::SecretCommand),
    /// Service management
    #[command(subcommand, arg_required_else_help = true, visible_alias = "svc")]
    Service(service::Command),
    /// Stack management: applications from compose files
    #[command(subcommand, arg_required_else_help = true)]
    Stack(stack::Command),
    /// Task management
    #[command(subcommand, arg_required_else_help = true)]
    Task(task::Command),
    /// Print version number of swarm
    Version,
    /// Volume management
    #[command(subcommand, arg_required_else_help = true)]
    Volume(volume::Command),
}

/// The shells that have completion scripts.
#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Shell {
    Bash,
    Fish,
    Zsh,
}

/// Returns the completion script for a shell.
pub(crate) fn completion(shell: Shell) -> String {
    let shell = match shell {
        Shell::Bash => clap_complete::Shell::Bash,
        Shell::Fish => clap_complete::Shell::Fish,
        Shell::Zsh => clap_complete::Shell::Zsh,
    };
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Arguments::command(), NAME, &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

/// Writes a manual page for each command.
pub(crate) fn man(directory: &Path) -> Result<(), Error> {
    clap_mangen::generate_to(Arguments::command(), directory).map_err(|error| {
        Error::Failed(format!("writing manual pages to {}: {error}", directory.display()))
    })
}
