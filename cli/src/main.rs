//! `swarmctl`: controls a cluster through the control socket of a manager, or as an operator over the network.
//!
//! Each top-level command has its own module. Results go to standard output, errors and warnings to standard
//! error. Every error ends with exit code 255; `task exec` otherwise ends with that of its command.

#![allow(rustdoc::broken_intra_doc_links, reason = "help texts have defaults in brackets")]

mod accept;
mod annotations;
mod arguments;
mod backup;
mod cluster;
mod compose_flags;
mod connection;
mod contexts;
mod events;
mod explain;
mod extension;
mod help;
mod image;
mod input;
mod join_address;
mod logs;
#[cfg(test)]
mod manual_tests;
mod network;
mod new_images;
mod node;
mod output;
mod payload;
mod permissions;
mod pipeline;
mod question;
mod remnants;
mod resource;
mod routes;
mod servers;
mod service;
mod several;
mod sharing;
mod signals;
mod stack;
mod status;
mod task;
mod text;
mod top;
mod ui;
mod usage_error;
mod user_state;
mod value;
mod volume;
mod wait;

use std::process::ExitCode;

use clap::{ArgMatches, FromArgMatches};
use protocol::finding::FindingCode;
use swarm_client::Error;

use crate::arguments::{Arguments, Command};

const FAILED: u8 = 255;

fn main() -> ExitCode {
    let mut command = arguments::command();
    let parsed = command.try_get_matches_from_mut(std::env::args_os());
    let arguments =
        parsed.and_then(|matches| Ok((Arguments::from_arg_matches(&matches)?, matches)));
    let (outcome, parser_error) = match arguments {
        Ok((arguments, matches)) => {
            arguments.connection.record_command(&matches);
            (check_flags(&matches).and_then(|()| run(arguments)), None)
        }
        Err(error) => (usage_error::print_usage_error(&error, &mut command), Some(error)),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            text::report_error(&error, || usage_error::advice(parser_error.as_ref(), &mut command));
            ExitCode::from(FAILED)
        }
    }
}

/// Refuses what the parser has accepted but cannot be obeyed, and warns of values that it has split.
fn check_flags(matches: &ArgMatches) -> Result<(), Error> {
    let warnings = arguments::check_splits(matches)?;
    text::findings::print_all(&FindingCode::ArgumentSplit.for_each_of(&warnings));

    compose_flags::check(matches)
}

#[tokio::main(flavor = "current_thread")]
#[expect(clippy::large_futures, reason = "a process runs only one command")]
async fn run(arguments: Arguments) -> Result<(), Error> {
    let connection = &arguments.connection;
    let is_for_project = matches!(
        arguments.command,
        Command::Project(_)
            | Command::Restore(_)
            | Command::Top(_)
            | Command::Config { command: None, .. }
    ) || matches!(&arguments.command, Command::Backup(command) if command.takes_project());
    if !is_for_project && arguments.project != stack::ProjectFiles::default() {
        return Err(Error::usage(
            "-f, -p, --profile and --env-file can precede only the commands of a Compose project",
        ));
    }

    match arguments.command {
        Command::Project(command) => {
            stack::run_in_project(command, arguments.project, connection).await
        }
        Command::Version { short: true } => text::print_line(env!("CARGO_PKG_VERSION")),
        Command::Version { short: false } => {
            text::print_line(concat!("swarmctl ", env!("SWARM_VERSION")))
        }
        Command::Backup(command) => {
            backup::command::run(command, arguments.project, connection).await
        }
        Command::Cluster(command) => cluster::run(command, connection).await,
        Command::Completion { shell } => {
            text::print(&text::Page::of_document(arguments::completion(shell)))
        }
        Command::Config { command: None, of_project } => of_project.run(&arguments.project),
        Command::Config { command: Some(command), .. } => {
            payload::run_config(command, connection).await
        }
        Command::Context(command) => contexts::run(command),
        Command::OnServer(command) => servers::on_server::run(command).await,
        Command::Http(command) => routes::run(command, connection).await,
        Command::Image(command) => image::run(command, connection).await,
        Command::Events(command) => events::run(command, connection).await,
        Command::Extension(command) => extension::run(command, connection).await,
        Command::Man { directory } => arguments::man(&directory),
        Command::Network(command) => network::run(command, connection).await,
        Command::Node(command) => node::run(command, connection).await,
        Command::Resource(command) => resource::run(command, connection).await,
        Command::Restore(flags) => backup::restore::run(flags, arguments.project, connection).await,
        Command::Secret(command) => payload::run_secret(command, connection).await,
        Command::Service(command) => service::run(command, connection).await,
        Command::Stack(command) => stack::run(command, connection).await,
        Command::Task(command) => task::run(command, connection).await,
        Command::Top(command) => top::run(command, &arguments.project, connection).await,
        Command::Ui(command) => ui::run(command, connection).await,
        Command::Volume(command) => volume::run(command, connection).await,
    }
}
