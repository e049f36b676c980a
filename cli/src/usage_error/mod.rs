//! Errors of command lines that cannot be parsed.

mod suggestions;
#[cfg(test)]
mod tests;

use std::num::{IntErrorKind, ParseIntError};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use swarm_client::Error;

use self::suggestions::suggestions;
use crate::text::{self, Page, escaped};

/// The messages for a missing argument: the top-level command, its subcommands, and the text.
const MISSING: &[(&str, &[&str], &str)] = &[
    ("node", &["inspect", "update"], "node ID missing"),
    ("node", &["activate", "demote", "drain", "pause", "promote", "remove"], "missing node ID"),
    ("service", &["explain", "inspect", "remove", "update"], "service ID missing"),
    ("service", &["history", "pause-update", "resume-update", "rollback"], "service ID missing"),
    ("service", &["logs", "ps"], "missing service IDs"),
    ("service", &["scale"], "missing services (SERVICE=REPLICAS)"),
    ("task", &["exec", "explain", "inspect", "logs", "remove"], "task ID missing"),
    ("cluster", &["inspect"], "cluster name missing"),
    ("cluster", &["join-token"], "role missing: use worker or manager"),
    ("network", &["inspect", "remove"], "network ID missing"),
];

/// The flags with a value that can precede the commands of a Compose project.
const PROJECT_FLAGS: [&str; 7] =
    ["-f", "--file", "--project-directory", "-p", "--project-name", "--profile", "--env-file"];

/// Handles a command line that cannot be parsed. Help and the version are no errors, and a group of
/// commands without a subcommand prints its help. Everything else is an error of one line.
pub(crate) fn print_usage_error(
    error: &clap::Error,
    command: &mut clap::Command,
) -> Result<(), Error> {
    let typed = typed(command, &words());
    if error.kind() == ErrorKind::MissingSubcommand {
        return text::print(&Page::of_document(typed.command.render_long_help().to_string()));
    }
    let shown = [
        ErrorKind::DisplayHelp,
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand,
        ErrorKind::DisplayVersion,
    ];
    if shown.contains(&error.kind()) {
        return text::print(&Page::of_document(error.render().to_string()));
    }
    Err(Error::usage(describe(error, &typed)))
}

/// Returns the lines that follow the error of the command line: what the user may have meant, and the
/// help command. `error` is that of the parser, if it has failed.
pub(crate) fn advice(error: Option<&clap::Error>, command: &mut clap::Command) -> Page {
    Page::of_document(advice_for(error, &typed(command, &words())) + "\n")
}

fn advice_for(error: Option<&clap::Error>, typed: &ParsedCommand<'_>) -> String {
    let help = format!("See '{} --help'.", typed.name());
    let lines: String =
        suggestions(error, typed).iter().map(|one| format!("\t{}\n", escaped(one))).collect();
    if lines.is_empty() { help } else { format!("\nDid you mean this?\n{lines}\n{help}") }
}

/// The arguments that are valid UTF-8. Others cannot be the name of a command.
fn words() -> Vec<String> {
    std::env::args_os().skip(1).filter_map(|word| word.into_string().ok()).collect()
}

/// The innermost command of the command line, whose help is shown.
struct ParsedCommand<'c> {
    command: &'c mut clap::Command,
    /// The names of the commands that lead to it, without the name of the program.
    path: Vec<String>,
    /// All arguments.
    words: Vec<String>,
}

impl ParsedCommand<'_> {
    /// The command as it is typed: `swarmctl node ls`.
    fn name(&self) -> String {
        self.path.iter().fold("swarmctl".to_owned(), |name, part| format!("{name} {part}"))
    }
}

fn typed<'c>(root: &'c mut clap::Command, words: &[String]) -> ParsedCommand<'c> {
    root.build();
    let (mut command, mut path) = (root, Vec::new());
    let mut rest = words.iter().filter(|word| *word != "help");
    while let Some(word) = rest.next() {
        let is_project_flag = path.is_empty() && PROJECT_FLAGS.contains(&word.as_str());
        if is_project_flag || ["-s", "-ns", "--socket"].contains(&word.as_str()) {
            // The value of the flag can be equal to the name of a command.
            rest.next();
        } else if command.find_subcommand(word).is_some() {
            command = command.find_subcommand_mut(word).expect("it was just found");
            path.push(command.get_name().to_owned());
        } else if !word.starts_with('-') {
            break;
        }
    }
    ParsedCommand { command, path, words: words.to_vec() }
}

/// A part of an error of the parser as text.
fn context(error: &clap::Error, kind: ContextKind) -> String {
    match error.get(kind) {
        Some(ContextValue::String(text)) => text.clone(),
        Some(ContextValue::Strings(texts)) => texts.join(", "),
        _ => String::new(),
    }
}

fn describe(error: &clap::Error, typed: &ParsedCommand<'_>) -> String {
    let context = |kind| context(error, kind);
    let argument = context(ContextKind::InvalidArg);
    let value = context(ContextKind::InvalidValue);
    let flag = argument_name(&argument);
    let name = typed.command.get_name();
    #[expect(clippy::wildcard_enum_match_arm, reason = "all other kinds are errors of a value")]
    match error.kind() {
        ErrorKind::UnknownArgument if argument.starts_with("--") => {
            format!("unknown flag: {argument}")
        }
        ErrorKind::UnknownArgument if argument.starts_with('-') => {
            let letter = argument.trim_start_matches('-');
            format!("unknown shorthand flag: '{letter}' in {argument}")
        }
        ErrorKind::UnknownArgument if typed.command.get_positionals().next().is_none() => {
            format!("{name} command takes no arguments")
        }
        ErrorKind::UnknownArgument if typed.command.get_positionals().nth(1).is_some() => {
            format!("{name} command takes at most 2 arguments")
        }
        ErrorKind::UnknownArgument => format!("{name} command takes exactly 1 argument"),
        ErrorKind::MissingRequiredArgument
            if argument.starts_with("--") && !argument.contains(", <") =>
        {
            format!("{name} command needs the flag {flag}")
        }
        ErrorKind::MissingRequiredArgument => missing(&typed.path),
        ErrorKind::ArgumentConflict => {
            let other = context(ContextKind::PriorArg);
            let other = argument_name(&other);
            format!("{flag} cannot be used with {other}")
        }
        ErrorKind::InvalidUtf8 => "an argument is not valid UTF-8".to_owned(),
        ErrorKind::InvalidSubcommand => {
            let word = context(ContextKind::InvalidSubcommand);
            format!("unknown command \"{word}\" for \"{}\"", typed.name())
        }
        _ if value.is_empty() => format!("flag needs an argument: {flag}"),
        _ => {
            let reason = std::error::Error::source(error).map(|reason| value_error(&value, reason));
            let reason = reason
                .unwrap_or_else(|| format!("must be one of {}", context(ContextKind::ValidValue)));
            match flag.starts_with('-') {
                true => format!("invalid argument \"{value}\" for \"{flag}\" flag: {reason}"),
                false => format!("invalid argument \"{value}\": {reason}"),
            }
        }
    }
}

/// The name in the usage of an argument: `--file` for `--file <FILE>`, `FILE` for `[FILE]`.
fn argument_name(usage: &str) -> &str {
    usage.trim_start_matches('[').split([' ', '=', '[', ']']).next().unwrap_or_default()
}

/// Returns why a value is invalid.
fn value_error(value: &str, reason: &(dyn std::error::Error + 'static)) -> String {
    match reason.downcast_ref::<ParseIntError>().map(ParseIntError::kind) {
        Some(IntErrorKind::PosOverflow | IntErrorKind::NegOverflow) => {
            "the number is too large".to_owned()
        }
        Some(_) if value.starts_with('-') => "the number must not be negative".to_owned(),
        Some(_) => "it is not a whole number".to_owned(),
        None => reason.to_string(),
    }
}

fn missing(path: &[String]) -> String {
    let [noun, verb] = path else {
        let name = path.last().map_or("swarmctl", String::as_str);
        return format!("{name} command takes exactly 1 argument");
    };
    if ["config", "secret"].contains(&noun.as_str()) {
        return match verb.as_str() {
            "create" => format!(
                "create command takes a unique {noun} name as an argument, and accepts {noun} data \
                 via stdin or via a file"
            ),
            _ => format!("{verb} command takes a single {noun} ID or name"),
        };
    }
    let entry = MISSING.iter().find(|(of, verbs, _)| of == noun && verbs.contains(&verb.as_str()));
    entry.map_or_else(
        || format!("{verb} command takes exactly 1 argument"),
        |entry| entry.2.to_owned(),
    )
}
