//! The command line of `swarmd`: the flags of a node, and the subcommands.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use clap::{
    CommandFactory, FromArgMatches, Parser, Subcommand, error::ErrorKind, parser::ValueSource,
};
use clap_complete::Shell;
use node_daemon::{
    configuration::Configuration,
    recovery::{InspectOptions, RepairOptions, RestoreOptions},
};

use crate::{
    bench,
    dev::{self, sample},
    variables,
};

/// Run a cluster node
#[derive(Debug, Parser)]
#[command(name = "swarmd")]
pub struct Arguments {
    /// The flags.
    #[command(flatten)]
    pub configuration: Configuration,
    /// The subcommand. Without one, `swarmd` runs a node.
    #[command(subcommand)]
    pub command: Option<Command>,
}

/// Subcommands of `swarmd`.
#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    /// Run a temporary local cluster with a sample service
    ///
    /// The nodes log only errors. For more, run `swarmd --log-level info dev`.
    Dev(dev::Options),
    /// Load-test a cluster with simulated agents
    Bench(Box<bench::Options>),
    /// Make the state directory of a manager from a backup
    Restore(RestoreOptions),
    /// Continue from the intact part of a manager's damaged raft log
    ///
    /// The manager becomes the only one of its cluster. Its damaged files are kept.
    Repair(RepairOptions),
    /// List the objects of a backup or of a stopped manager, without secrets
    Inspect(InspectOptions),
    /// Test whether this machine is fit to run a node with these flags
    Check(Box<Configuration>),
    /// Stop the processes of a node whose daemon has stopped, before a shutdown of the machine
    StopProcesses,
    /// Generate a shell completion script
    Completion {
        /// Shell that runs the script
        shell: Shell,
    },
    /// Write the manual pages into a directory
    Man {
        /// Existing directory to write to
        directory: PathBuf,
    },
    /// Run a node of a temporary cluster until standard input is closed
    #[command(hide = true)]
    DevNode,
    /// Run a task of the sample service
    #[command(hide = true)]
    SampleHttp(sample::Options),
}

/// Describes the command line, with the variables of its flags.
pub fn command() -> clap::Command {
    variables::attach(Arguments::command())
}

impl Arguments {
    /// Parses the command line and the environment of this process.
    pub fn of_process() -> Result<Self, clap::Error> {
        let mut command = command();
        let matches = command.try_get_matches_from_mut(std::env::args_os())?;
        let is_given = |flag: &clap::Arg| {
            matches.ids().any(|id| {
                id == flag.get_id()
                    && matches.value_source(id.as_str()) == Some(ValueSource::CommandLine)
            })
        };
        if matches.subcommand_name() == Some("check") && command.get_arguments().any(is_given) {
            return Err(command.error(ErrorKind::ArgumentConflict, "put the flags after `check`"));
        }

        let mut arguments = Self::from_arg_matches(&matches)?;
        let has_default_level =
            matches.value_source("log_level") == Some(ValueSource::DefaultValue);
        if has_default_level && matches!(arguments.command, Some(Command::Dev(_))) {
            arguments.configuration.log_level = dev::DEFAULT_LOG_LEVEL;
        }
        Ok(arguments)
    }
}

/// Prints the completion script for a shell.
pub fn print_completion(shell: Shell) -> Result<()> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command(), "swarmd", &mut script);
    Ok(io::stdout().write_all(&script)?)
}

/// Writes a manual page for each command.
pub fn write_manual(directory: &Path) -> Result<()> {
    clap_mangen::generate_to(command(), directory)
        .with_context(|| format!("cannot write manual pages to {}", directory.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_transport::join::arguments::*;

    const SECRET: &str = "0x7kezvh0ec8jq2r5afy6q6nm";

    fn token() -> String {
        format!("SWMTKN-1-23ftax99mvumktjqhj9l1nmglkgokpknat7eklpbkv8nw6m8ge-{SECRET}")
    }

    fn parse(words: &[&str]) -> Result<Arguments, String> {
        let parsed = Arguments::try_parse_from(["swarmd"].iter().chain(words));
        parsed.map_err(|error| without_tokens(&error.to_string()))
    }

    #[test]
    fn every_remedy_for_swarmd_is_a_valid_command() {
        let lines = protocol::remedy::all_lines("state");
        let calls = Vec::from_iter(lines.iter().filter_map(|line| line.strip_prefix("swarmd ")));
        assert!(!calls.is_empty());

        for call in calls {
            parse(&Vec::from_iter(call.split(' '))).expect(call);
        }
    }

    #[test]
    fn token_is_trimmed() {
        let token = token();
        for text in [format!(" {token}"), format!("{token}\r\n"), format!("\u{feff}{token}\u{a0}")]
        {
            let parsed = parse(&["--join-token", &text]).unwrap().configuration.join_token;
            assert_eq!(parsed.unwrap().to_string(), token);
            parse(&["bench", "--worker-token", &text]).unwrap();
        }
    }

    #[test]
    fn no_error_contains_a_token() {
        let token = token();
        let (cut, joined) = (&token[10..], format!("--join-token {token}"));
        for (words, expected) in [
            (&["--join-token", cut][..], "--join-token: invalid join token; `swarmctl cluster"),
            (&["bench", "--worker-token", cut], "--worker-token: invalid join token"),
            (&["--join-addr", &token], "not a join token"),
            (&["--log-level", &token], "invalid value '<join token>' for"),
            (&[&token], "'<join token>'"),
            (&[&joined], "<join token>"),
        ] {
            let error = parse(words).unwrap_err();
            assert!(error.contains(expected) && !error.contains(SECRET), "{error}");
        }
    }

    #[test]
    fn address_without_a_port_gets_the_default_one() {
        let address = |text| parse(&["--join-addr", text]).map(|it| it.configuration.join_addr);
        for (text, expected) in [
            ("10.0.0.1", "10.0.0.1:4242"),
            (" manager-1.example\n", "manager-1.example:4242"),
            ("fd00::1", "[fd00::1]:4242"),
            ("[fd00::1]", "[fd00::1]:4242"),
            ("[fd00::1]:2377", "[fd00::1]:2377"),
            ("manager:2377", "manager:2377"),
        ] {
            assert_eq!(address(text), Ok(Some(expected.to_owned())));
        }
        for text in ["", "4242", ":4242", "manager:", "manager:0", "tcp://manager:1", "a:1,b:1"] {
            assert!(address(text).unwrap_err().contains("expected HOST or HOST:PORT"), "{text}");
        }
    }

    /// Compares the reference of the flags with their definitions. `just reference` rewrites it.
    #[test]
    fn flag_reference_is_current() {
        let options = clap_markdown::MarkdownOptions::new()
            .title("Commands and flags of swarmd".into())
            .show_footer(false)
            .show_table_of_contents(false);
        // The generator makes labels such as "Options:" into headings of level six, which are turned into plain
        // lines.
        let page = clap_markdown::help_markdown_command_custom(&command(), &options)
            .replace("###### ", "");

        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/swarmd-flags.md");
        expect_test::expect_file![path].assert_eq(&page);
    }
}
