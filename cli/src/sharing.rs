//! `share` and `unshare`, which networks, volumes, secrets, configs and images have in common.

use clap::Subcommand;
use protocol::{
    operator_grants::parse_pattern,
    swarm::{ChangeSharingRequest, SharedKind},
};
use swarm_client::{Client, Error};

use crate::text::{self, Page};

/// The commands that decide which further projects may use an object.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// Let the operators of further projects use it, and list those projects
    Share {
        /// Name
        name: String,
        /// Names of projects, or patterns such as 'shop-pr-*'; without any, nothing changes
        #[arg(value_parser = parse_pattern)]
        projects: Vec<String>,
    },
    /// Stop sharing it with projects that no longer use it
    Unshare {
        /// Name
        name: String,
        /// Names or patterns, as `share` lists them
        #[arg(required = true, value_parser = parse_pattern)]
        projects: Vec<String>,
    },
}

/// Runs a command, and prints the projects with which the object is shared afterwards.
pub(crate) async fn run(kind: SharedKind, command: Command, client: &Client) -> Result<(), Error> {
    let unchanged = ChangeSharingRequest { kind: kind.into(), ..Default::default() };
    let request = match command {
        Command::Share { name, projects } => {
            ChangeSharingRequest { name, added_projects: projects, ..unchanged }
        }
        Command::Unshare { name, projects } => {
            ChangeSharingRequest { name, removed_projects: projects, ..unchanged }
        }
    };

    let answer = client.sharing().change_sharing(request).await;
    let sharing = answer.map_err(|status| Error::of_call("shared objects", status))?.into_inner();
    text::print(&Page::of_lines(&sharing.projects))
}
