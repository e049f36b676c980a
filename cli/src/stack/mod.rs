//! `swarmctl stack`: applications from compose files.

mod aftermath;
mod archived_file;
mod changes;
mod command_line;
mod command_runner;
mod commands;
mod containers;
mod deploy;
mod deployment;
mod files;
mod first_starts;
mod folder_calls;
mod follow;
mod images;
mod local;
mod objects;
mod options;
mod plan;
mod project;
mod prune;
mod remove;
mod report;
mod revisions;
mod rights;
mod staging;
mod submitter;
#[cfg(test)]
mod tests;
mod unhealthy_notes;
mod without_revision;

use std::collections::BTreeMap;

use clap::{Subcommand, builder::NonEmptyStringValueParser};
use compose::NAMESPACE_LABEL;
use protocol::{swarm::KeptLogSelector, wire::LogSelector};
use serde_json::json;
use swarm_client::{Client, Error};

pub(crate) use self::{
    commands::{ProjectCommand, ShowConfig, list_processes, run_in_project},
    files::ProjectFiles,
};
use self::{deploy::DeployStack, files::ComposeFiles, remove::TaskWait};
use crate::{
    accept::Acceptance,
    connection::Connection,
    logs::{self, LogFlags},
    output::{self, FORMAT_HELP, Format, Listing, json},
    service,
    task::{self, ps::PsOptions},
    text::{
        self,
        table::{Layout, Table},
    },
};

/// The stack commands. An empty name is refused, because as a filter it would match every stack.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// Check compose files, and print the merged and interpolated result
    Config(ComposeFiles),
    /// Create or update a stack from compose files
    #[command(visible_alias = "up")]
    Deploy(DeployStack),
    /// List the revisions (stored deployments) of a stack
    History {
        /// Stack name
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        stack: String,
        /// Output format
        #[arg(long, value_enum, default_value = "table")]
        format: Format,
    },
    /// Show a revision (a stored deployment) of a stack, and how the cluster differs from it
    Inspect {
        /// Stack name
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        stack: String,
        /// Revision [default: the newest]
        #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
        revision: Option<u64>,
        /// Output format
        #[arg(long, value_enum, default_value = "table")]
        format: Format,
    },
    /// Show the logs of all services of a stack
    Logs {
        /// Stack name
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        stack: String,
        #[command(flatten)]
        flags: LogFlags,
    },
    /// List stacks
    Ls {
        #[arg(long, value_parser = Format::parse, default_value = "table", help = FORMAT_HELP)]
        format: Format,
    },
    /// List the tasks of a stack
    Ps {
        /// Stack name
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        stack: String,
        #[command(flatten)]
        options: PsOptions,
    },
    /// Remove the services, secrets, configs and networks of stacks; volumes stay
    #[command(visible_aliases = ["rm", "down"])]
    Remove {
        /// Stack names
        #[arg(required = true, value_parser = NonEmptyStringValueParser::new())]
        stacks: Vec<String>,
        /// Do not wait until the tasks have stopped
        #[arg(short, long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        detach: Option<bool>,
    },
    /// Return a stack to an earlier revision; no job runs again
    Rollback {
        /// Stack name
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        stack: String,
        /// Revision [default: the previous one that has not failed]
        #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
        to: Option<u64>,
        #[command(flatten)]
        acceptance: Acceptance,
        #[command(flatten)]
        manner: service::ApplyOptions,
    },
    /// List the services of a stack
    Services {
        /// Stack name
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        stack: String,
        #[command(flatten)]
        listing: Listing,
    },
}

/// Runs a subcommand of `swarmctl stack`. Invalid files and flags are rejected before the client connects.
pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Error> {
    // This future connects only when a subcommand awaits it.
    let client = connection.open();
    match command {
        Command::Config(files) => files.print(),
        Command::Deploy(flags) => deploy::deploy(flags, connection).await,
        Command::History { stack, format } => {
            revisions::history(&mut client.await?, &stack, format).await
        }
        Command::Inspect { stack, revision, format } => {
            revisions::inspect(&mut client.await?, &stack, revision, format).await
        }
        Command::Rollback { stack, to, acceptance, manner } => {
            revisions::roll_back(&mut client.await?, &stack, to, &acceptance, manner).await
        }
        Command::Logs { stack, flags } => print_logs(&mut client.await?, stack, &flags).await,
        Command::Ls { format } => ls(&mut client.await?, format).await,
        Command::Ps { stack, options } => {
            let mut client = client.await?;
            let ids = objects::service_ids(&mut client, &stack).await?;
            task::ps::print(&mut client, &options, |filters| filters.service_ids = ids).await
        }
        Command::Remove { stacks, detach } => {
            let wait =
                if detach == Some(true) { TaskWait::Detached } else { TaskWait::UntilStopped };
            let client = &mut client.await?;
            remove::remove(client, &stacks, &wait).await
        }
        Command::Services { stack, listing } => {
            let mut filters = output::services(&listing.output.filter)?;
            let mut client = client.await?;
            // The IDs are not needed: the call fails with a helpful message if the stack has no services.
            objects::service_ids(&mut client, &stack).await?;
            filters.filters.labels.extend(objects::label(&stack));
            service::ls(&mut client, &listing, filters).await
        }
    }
}

/// With a time, the stack may be gone: its nodes still have its logs.
async fn print_logs(client: &mut Client, stack: String, flags: &LogFlags) -> Result<(), Error> {
    if !flags.has_time() {
        let service_ids = objects::service_ids(client, &stack).await?;
        return logs::of_selection(
            client,
            LogSelector { service_ids, ..Default::default() },
            flags,
        )
        .await;
    }

    let services = objects::services(client, &stack).await?;
    let absence = services.is_empty().then(|| objects::empty_stack(&stack));
    let selector = LogSelector {
        service_ids: services.into_iter().map(|service| service.id).collect(),
        kept: Some(KeptLogSelector { project: stack, ..Default::default() }),
        ..Default::default()
    };
    logs::of_selection_or(absence, client, selector, flags).await
}

async fn ls(client: &mut Client, format: Format) -> Result<(), Error> {
    let services = objects::services_of_all_stacks(client).await?;
    let mut counts = BTreeMap::<&str, usize>::new();
    for spec in services.iter().map(objects::spec_of) {
        *counts.entry(spec.label(NAMESPACE_LABEL).unwrap_or_default()).or_default() += 1;
    }
    if let Format::Template(template) = format {
        let stack = |(name, services)| json!({ "Name": name, "Services": services });
        return template.print(counts.into_iter().map(stack));
    }
    if format == Format::Json {
        let stack = |(name, services)| json!({ "name": name, "services": services });
        return json::print(&counts.into_iter().map(stack).collect::<Vec<_>>());
    }
    let mut table = Table::new(&["Name", "Services"]);
    counts.into_iter().for_each(|(name, count)| table.row(&[name, &count.to_string()]));
    text::print(&table.align(Layout::LIST))
}
