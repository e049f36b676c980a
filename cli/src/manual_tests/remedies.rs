//! Every call of `swarmctl` that a message advises is one that `swarmctl` accepts.

use std::{fs, path::Path};

use clap::error::ErrorKind;
use protocol::remedy;
use walkdir::WalkDir;

use super::commands::{is_mistake, is_operator};
use crate::{arguments, compose_flags};

/// The folders with the sources of both programs.
const SOURCES: [&str; 4] = ["actors", "cli", "node", "protocol"];

/// The only file that may fill names into a command.
const CATALOGUE: &str = "protocol/src/remedy.rs";

const PROGRAMS: [&str; 4] = ["swarmctl ", "swarmd ", "docker ", "rm "];

/// How much of a command a text gives.
#[derive(Clone, Copy, PartialEq)]
enum Extent {
    Whole,
    /// It may name only a command or a flag, and leave the values to the reader.
    Mention,
}

/// A command between backticks in a string of the sources.
struct QuotedCommand {
    file: String,
    line: String,
}

fn quoted_commands() -> Vec<QuotedCommand> {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let entries = SOURCES.iter().flat_map(|folder| WalkDir::new(workspace.join(folder)));

    let mut found = Vec::new();
    for path in entries.map(|entry| entry.unwrap().into_path()) {
        let file = path.strip_prefix(workspace).unwrap().display().to_string();
        let is_source = path.extension().is_some_and(|extension| extension == "rs");

        if is_source && !file.contains("test") && file != CATALOGUE {
            let lines = commands_in(&fs::read_to_string(&path).unwrap());
            found.extend(lines.into_iter().map(|line| QuotedCommand { file: file.clone(), line }));
        }
    }

    assert!(found.len() > 150, "only {} were found: the search is wrong", found.len());
    found
}

/// Returns the commands in a source file, without those in comments and tests.
fn commands_in(source: &str) -> Vec<String> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let joined: String = code.split("\\\n").map(str::trim_start).collect();
    let lines = joined.lines().filter(|line| !line.trim_start().starts_with("//"));

    let quoted = lines.flat_map(|line| line.split('`').skip(1).step_by(2));
    let commands = quoted.filter(|text| PROGRAMS.iter().any(|program| text.starts_with(program)));
    commands.map(str::to_owned).collect()
}

/// Whether a command fails only because it leaves out values, or has a word in capitals in their place.
fn lacks_only_values(error: &clap::Error) -> bool {
    let text = error.to_string();
    let refused_value = text.strip_prefix("error: invalid value '").unwrap_or_default();

    matches!(
        error.kind(),
        ErrorKind::MissingRequiredArgument
            | ErrorKind::MissingSubcommand
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
    ) || text.contains("a value is required")
        || refused_value.starts_with(|first: char| first.is_ascii_uppercase())
}

/// Parses each call of `swarmctl` in a line, as `main` does.
fn check(line: &str, extent: Extent) -> Result<(), String> {
    let words = shlex::split(line).ok_or("a quote is not closed")?;
    let commands = words.split(|word| is_operator(word));

    for call in commands.filter(|call| call.first().is_some_and(|first| first == "swarmctl")) {
        match arguments::command().try_get_matches_from(call) {
            Ok(matches) => compose_flags::check(&matches).map_err(|error| error.to_string())?,
            Err(error) if extent == Extent::Mention && lacks_only_values(&error) => {}
            Err(error) if is_mistake(&error) => return Err(error.to_string()),
            Err(_) => {}
        }
    }
    Ok(())
}

#[test]
fn every_remedy_is_a_whole_valid_command() {
    let mut errors = Vec::new();

    for line in remedy::all_lines("1") {
        // The only argument that is a part of the command itself.
        let line = line.replace("swarmctl 1 ls", "swarmctl node ls");

        if let Err(error) = check(&line, Extent::Whole) {
            errors.push(format!("{line}: {error}"));
        }
    }

    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

#[test]
fn commands_in_messages_are_valid_and_have_no_variable_part() {
    let mut errors = Vec::new();

    for QuotedCommand { file, line } in quoted_commands() {
        if line.contains('{') {
            errors.push(format!("{file}: {line}: add this command to {CATALOGUE}"));
        } else if let Err(error) = check(&line, Extent::Mention) {
            errors.push(format!("{file}: {line}: {error}"));
        }
    }

    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

#[test]
fn mention_may_lack_values_but_not_invent_a_flag() {
    check("swarmctl volume move", Extent::Mention).unwrap();
    check("swarmctl volume move", Extent::Whole).unwrap_err();
    check("swarmctl volume move --invented", Extent::Mention).unwrap_err();
}

/// The leader's refusal says to add this flag, and does not know which command has caused it.
#[test]
fn every_command_that_plans_data_can_leave_it() {
    for command in ["up", "create", "run", "rollback", "stack rollback shop"] {
        let service = if command == "run" { "db" } else { "" };

        check(&format!("swarmctl {command} --leave-data db {service}"), Extent::Whole).unwrap();
    }
}
