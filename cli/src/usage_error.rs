//! Errors of command lines that cannot be parsed.

use std::num::{IntErrorKind, ParseIntError};

use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::{error::Error, text};

/// The messages for a missing argument: the top-level command, its subcommands, and the text.
const MISSING: &[(&str, &[&str], &str)] = &[
    ("node", &["inspect", "update"], "node ID missing"),
    ("node", &["activate", "demote", "drain", "pause", "promote", "remove"], "missing node ID"),
    ("service", &["explain", "inspect", "remove", "update"], "service ID missing"),
    ("service", &["history", "pause-update", "resume-update", "rollback"], "service ID missing"),
    ("service", &["logs", "ps"], "missing service IDs"),
    ("service", &["scale"], "missing services (SERVICE=REPLICAS)"),
    ("task", &["exec", "explain", "inspect", "logs", "remove"], "task ID missing"),
    ("cluster", &["inspect", "unlock-key", "update"], "cluster name missing"),
    ("network", &["inspect", "remove"], "network ID missing"),
];

/// Handles a command line that cannot be parsed. Help is no error, and a group of commands without a
/// subcommand or with an unknown one prints its help. Everything else is an error of one line.
pub(crate) fn print_usage_error(
    error: &clap::Error,
    command: &mut clap::Command,
) -> Result<(), Error> {
    let typed = typed(command, &words());
    let is_verb_wrong = error.kind() == ErrorKind::InvalidSubcommand && !typed.path.is_empty();
    if is_verb_wrong || error.kind() == ErrorKind::MissingSubcommand {
        return text::print(&typed.command.render_long_help().to_string());
    }
    let help = [ErrorKind::DisplayHelp, ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand];
    if help.contains(&error.kind()) {
        return text::print(&error.render().to_string());
    }
    Err(Error::usage(describe(error, &typed)))
}

/// Returns the help command for the command line.
pub(crate) fn help(command: &mut clap::Command) -> String {
    help_of(&typed(command, &words()))
}

fn help_of(typed: &ParsedCommand<'_>) -> String {
    let path: String = typed.path.iter().map(|name| format!(" {name}")).collect();
    format!("swarmctl{path} --help")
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
}

fn typed<'c>(root: &'c mut clap::Command, words: &[String]) -> ParsedCommand<'c> {
    root.build();
    let (mut command, mut path) = (root, Vec::new());
    let mut words = words.iter();
    while let Some(word) = words.next() {
        if ["-s", "--socket"].contains(&word.as_str()) {
            // The value of the flag can be equal to the name of a command.
            words.next();
        } else if command.find_subcommand(word).is_some() {
            command = command.find_subcommand_mut(word).expect("it was just found");
            path.push(command.get_name().to_owned());
        }
    }
    ParsedCommand { command, path }
}

fn describe(error: &clap::Error, typed: &ParsedCommand<'_>) -> String {
    let context = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.clone(),
        Some(ContextValue::Strings(texts)) => texts.join(", "),
        _ => String::new(),
    };
    let argument = context(ContextKind::InvalidArg);
    let value = context(ContextKind::InvalidValue);
    let flag = argument.split([' ', '=', '[']).next().unwrap_or_default();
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
        ErrorKind::UnknownArgument => format!("{name} command takes exactly 1 argument"),
        ErrorKind::MissingRequiredArgument => missing(&typed.path),
        ErrorKind::ArgumentConflict => {
            let other = context(ContextKind::PriorArg);
            let other = other.split([' ', '=', '[']).next().unwrap_or_default();
            format!("{flag} cannot be used with {other}")
        }
        ErrorKind::InvalidUtf8 => "an argument is not valid UTF-8".to_owned(),
        ErrorKind::InvalidSubcommand => unknown_command(
            &context(ContextKind::InvalidSubcommand),
            &context(ContextKind::SuggestedSubcommand),
        ),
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

/// The error for an unknown command, with similar names.
fn unknown_command(word: &str, suggested: &str) -> String {
    let text = format!("unknown command \"{word}\" for \"swarmctl\"");
    if suggested.is_empty() {
        return text;
    }
    let suggested: String = suggested.split(", ").map(|one| format!("\t{one}\n")).collect();
    format!("{text}\n\nDid you mean this?\n{suggested}")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::arguments::Arguments;

    /// Checks the error for a command line that cannot be parsed.
    #[track_caller]
    fn check(line: &str, expected: &str) {
        let words: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        let mut command = Arguments::command();
        let all = std::iter::once("swarmctl".to_owned()).chain(words.clone());
        let error = command.try_get_matches_from_mut(all).expect_err("it cannot be read");
        assert_eq!(describe(&error, &typed(&mut command, &words)), expected, "{line}");
    }

    #[test]
    fn each_mistake_has_its_message() {
        check("service ls --x", "unknown flag: --x");
        check("service ls -z", "unknown shorthand flag: 'z' in -z");
        check("service create --name", "flag needs an argument: --name");
        check("service ls more", "ls command takes no arguments");
        check("version more", "version command takes no arguments");
        check("service inspect", "service ID missing");
        check("svc rm", "service ID missing");
        check("task inspect", "task ID missing");
        check("node inspect", "node ID missing");
        check("node drain", "missing node ID");
        check("cluster update", "cluster name missing");
        check("network rm", "network ID missing");
        check("config inspect", "inspect command takes a single config ID or name");
        check(
            "secret create",
            "create command takes a unique secret name as an argument, and accepts secret data via \
             stdin or via a file",
        );
        check("node drain a b", "drain command takes exactly 1 argument");
        check(
            "service update a --replicas x",
            "invalid argument \"x\" for \"--replicas\" flag: it is not a whole number",
        );
        check(
            "service update a --replicas=-1",
            "invalid argument \"-1\" for \"--replicas\" flag: the number must not be negative",
        );
        check("completion tcsh", "invalid argument \"tcsh\": must be one of bash, fish, zsh");
        check(
            "service create --mode job",
            "invalid argument \"job\" for \"--mode\" flag: must be one of replicated, global, \
             replicated-job, global-job",
        );
        check(
            "serv",
            "unknown command \"serv\" for \"swarmctl\"\n\n\
             Did you mean this?\n\tsecret\n\tservice\n",
        );
    }

    #[test]
    fn socket_can_have_the_name_of_a_command() {
        let words = ["-s", "node", "service", "ls"].map(str::to_owned);
        let mut command = Arguments::command();
        let typed = typed(&mut command, &words);
        assert_eq!(typed.path, ["service", "ls"]);
        assert_eq!(help_of(&typed), "swarmctl service ls --help");
    }

    #[test]
    fn last_of_repeated_flags_wins_and_lists_append() {
        let line = "swarmctl service ls -q -q";
        assert!(Arguments::command().try_get_matches_from(line.split(' ')).is_ok());
        let line = "swarmctl service update a --replicas 2 --replicas 3 --env A=1 --env B=2";
        let matches = Arguments::command().try_get_matches_from(line.split(' ')).unwrap();
        let update = matches.subcommand().unwrap().1.subcommand().unwrap().1;
        assert_eq!(update.get_one::<u64>("replicas"), Some(&3));
        assert_eq!(update.get_many::<crate::value::List>("env").unwrap().count(), 2);
    }
}
