//! `swarmctl node`.

mod change;
mod drain;
mod page;
pub(crate) mod quorum;
mod remove;
mod successors;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use clap::Subcommand;
use protocol::{
    finding::FindingCode,
    swarm::{Actor, ListActorsRequest},
    wire::{ListNodesRequest, NodeRole, UpdateNodeRequest},
};
use serde_json::Map;
use swarm_client::{Client, Error, object::task::is_wanted, retry::retry_on_conflict};

use self::{
    change::{Change, NodeUpdate, UpdateNode},
    drain::DrainOptions,
    quorum::Managers,
    remove::remove,
};
use crate::{
    connection::Connection,
    output::{self, Format, Listing, Output, docker, json},
    servers::{
        add::{self, AddNodes},
        replace::{self, ReplaceNode},
        upgrade::{self, UpgradeNodes},
        with_shared_logins,
    },
    several::{for_each, show_each},
    task::{self, ps::PsOptions},
    text::{
        self, Page, human,
        table::{Layout, Table},
    },
};

/// The node commands.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// Set the availability of a node to active
    Activate {
        /// Node ID or name
        node: String,
    },
    /// Install swarmd on servers over SSH, and create or join a cluster with them
    Add(AddNodes),
    /// Demote managers to workers
    Demote {
        /// Node IDs or names
        #[arg(required = true)]
        nodes: Vec<String>,
    },
    /// Replace the tasks of a node on other nodes, and start no new tasks there
    Drain {
        /// Node ID or name
        node: String,
        #[command(flatten)]
        options: DrainOptions,
    },
    /// Inspect nodes
    Inspect {
        /// Node IDs or names
        #[arg(required_unless_present = "actors")]
        nodes: Vec<String>,
        /// Show all tasks, including stopped ones
        #[arg(short, long)]
        all: bool,
        /// Show the supervised actors of the connected daemon
        #[arg(long)]
        actors: bool,
        #[command(flatten)]
        output: Output,
    },
    /// List nodes
    Ls(Listing),
    /// Schedule no new tasks on a node
    Pause {
        /// Node ID or name
        node: String,
    },
    /// List the tasks of nodes
    Ps {
        /// Node IDs or names [default: self]
        nodes: Vec<String>,
        #[command(flatten)]
        options: PsOptions,
    },
    /// Promote workers to managers
    Promote {
        /// Node IDs or names
        #[arg(required = true)]
        nodes: Vec<String>,
    },
    /// Remove nodes
    #[command(visible_alias = "rm")]
    Remove {
        /// Node IDs or names
        #[arg(required = true)]
        nodes: Vec<String>,
        /// Remove nodes even if they are not down
        #[arg(short, long)]
        force: bool,
    },
    /// Give the role, labels, data and services of a lost server to another, and remove its node
    Replace(ReplaceNode),
    /// Update a node
    Update {
        /// Node ID or name
        node: String,
        #[command(flatten)]
        flags: UpdateNode,
    },
    /// Install a newer swarmd on all nodes over SSH, one at a time; tasks keep running
    Upgrade(UpgradeNodes),
}

/// Runs a command. Invalid flags are rejected before the client connects.
pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Error> {
    let client = connection.open();
    let (nodes, change) = match command {
        Command::Activate { node } => (vec![node], Change::Activate),
        Command::Add(flags) => return with_shared_logins(add::run(flags, connection)).await,
        Command::Replace(flags) => {
            return with_shared_logins(replace::run(flags, connection)).await;
        }
        Command::Upgrade(flags) => {
            return with_shared_logins(upgrade::run(flags, connection)).await;
        }
        Command::Demote { nodes } => (nodes, Change::Demote),
        Command::Drain { node, options } => {
            return drain::run(&mut client.await?, &node, options).await;
        }
        Command::Pause { node } => (vec![node], Change::Pause),
        Command::Promote { nodes } => (nodes, Change::Promote),
        Command::Update { node, flags } => (vec![node], Change::Update(NodeUpdate::of(flags)?)),
        Command::Inspect { nodes, all, actors, output } => {
            let mut client = client.await?;
            let Some(last) = nodes.last() else {
                return inspect(&mut client, None, all, actors, &output).await;
            };
            let shown = show_each(&nodes, output.format, async |name| {
                inspect(&mut client, Some(name), all, actors && name == last, &output).await
            });
            return shown.await;
        }
        Command::Ls(listing) => {
            let filters = Some(output::nodes(&listing.output.filter)?);
            return ls(&mut client.await?, &listing, ListNodesRequest { filters }).await;
        }
        Command::Ps { nodes, options } => {
            return ps(&mut client.await?, &nodes, &options).await;
        }
        Command::Remove { nodes, force } => {
            let mut client = client.await?;
            let removed = for_each(&nodes, async |name| remove(&mut client, name, force).await);
            return removed.await;
        }
    };
    let mut client = client.await?;
    change_all(&mut client, &nodes, &change).await
}

async fn change_all(client: &mut Client, names: &[String], change: &Change) -> Result<(), Error> {
    let managers = if change.role().is_some() { Managers::read(client).await } else { None };

    let mut changed_ids = BTreeSet::new();
    let outcome = for_each(names, async |name| {
        let id = retry_on_conflict(async || update(client, name, change).await).await?;
        changed_ids.insert(id);
        Ok(())
    })
    .await;

    let warning = managers.and_then(|managers| match change.role()? {
        NodeRole::Manager => managers.warning_after_promotion(&changed_ids),
        NodeRole::Worker => managers.warning_after_demotion(&changed_ids),
    });
    if let Some(warning) = warning {
        text::findings::print(&[FindingCode::QuorumAtRisk.general(warning)]);
    }
    outcome
}

async fn ls(
    client: &mut Client,
    listing: &Listing,
    request: ListNodesRequest,
) -> Result<(), Error> {
    if listing.output.format == Format::Json && !listing.quiet {
        return json::print(&client.list("Node", request).await?);
    }
    let nodes = client.control.list_nodes(request).await?.into_inner().nodes;
    if let Some(template) = listing.template() {
        return template
            .print(nodes.iter().map(|node| page::template_fields(node, &client.node_id)));
    }
    text::print(&page::listing(&nodes, listing.quiet))
}

async fn ps(client: &mut Client, names: &[String], options: &PsOptions) -> Result<(), Error> {
    let mut ids = Vec::new();
    for name in names {
        ids.push(client.node(name).await?.id);
    }
    if ids.is_empty() {
        if client.node_id.is_empty() {
            return Err(Error::usage("missing node ID"));
        }
        ids.push(client.node_id.clone());
    }
    task::ps::print(client, options, |filters| filters.node_ids = ids).await
}

/// Changes the spec of a node, and returns the node's ID.
async fn update(client: &mut Client, name: &str, change: &Change) -> Result<String, Error> {
    let node = client.node(name).await?;
    let mut spec = node.spec.clone().unwrap_or_default();
    let mut warnings = Vec::from_iter(change.dropped_warning(&spec));
    change.apply(name, &mut spec)?;
    warnings.extend(change::demotion_warning(name, &node, &spec));

    // A change of the role moves no task.
    let mut stopping = Vec::new();
    if matches!(change, Change::Drain { .. } | Change::Update(_)) {
        stopping = client.plan_node_change(&node.id, Some(spec.clone())).await;
    }

    let request = UpdateNodeRequest {
        node_id: node.id.clone(),
        node_version: node.meta.and_then(|meta| meta.version),
        spec: Some(spec),
    };
    client.control.update_node(request).await?;

    text::findings::print_all(&FindingCode::NodeChange.for_each_of(&warnings));
    text::findings::print(&stopping);
    Ok(node.id)
}

/// Shows a node with its tasks, the actors of the daemon behind the socket, or both.
async fn inspect(
    client: &mut Client,
    name: Option<&str>,
    all: bool,
    actors: bool,
    output: &Output,
) -> Result<(), Error> {
    if let Format::Template(template) = output.format {
        let name = name.filter(|_| !actors);
        let name = name.ok_or_else(|| Error::usage("--actors needs --format table or json"))?;
        return template.print([docker::object("Node", &client.node(name).await?)]);
    }
    let mut shown = Map::new();
    if let Some(name) = name {
        let node = client.node(name).await?;
        let mut filters = output::tasks(client, &output.filter).await?;
        filters.node_ids = vec![node.id.clone()];
        let mut tasks = client.tasks(filters).await?;
        match output.format {
            Format::Json => {
                tasks.retain(|one| all || is_wanted(one));
                shown.insert("node".to_owned(), json::of("Node", &node));
                shown.insert("tasks".to_owned(), json::all("Task", &tasks));
            }
            Format::Table | Format::Template(_) => {
                text::print(&page::page(&node))?;
                task::print_below(client, tasks, all).await?;
            }
        }
    }
    if actors {
        let answer = client.diagnostics.list_actors(ListActorsRequest {}).await?.into_inner();
        match output.format {
            Format::Json => {
                let actors = answer.actors.iter().map(|actor| json::ours("Actor", actor));
                shown.insert("actors".to_owned(), actors.collect());
            }
            Format::Table | Format::Template(_) => text::print(&actor_table(&answer.actors))?,
        }
    }
    match output.format {
        Format::Json => json::print(&shown),
        Format::Table | Format::Template(_) => Ok(()),
    }
}

fn actor_table(actors: &[Actor]) -> Page {
    let head = ["Actor", "State", "Restarts", "Mailbox", "Handled", "Longest", "Last Failure"];
    let mut table = Table::new(&head);
    for actor in actors {
        let longest = actor.longest_poll.unwrap_or_default();
        table.row(&[
            &actor.path,
            actor.state().as_str_name(),
            &actor.restarts.to_string(),
            &format!("{}/{}", actor.mailbox_depth, actor.mailbox_capacity),
            &actor.messages_handled.to_string(),
            &human::duration(&longest),
            &actor.last_failure,
        ]);
    }
    table.align(Layout::LIST)
}
