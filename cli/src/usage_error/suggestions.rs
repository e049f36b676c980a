//! What a wrong command line may have meant: the nearest command or flag, or our form of one of Docker's.

use clap::error::{ContextKind, ErrorKind};

use super::{ParsedCommand, context};

/// Commands of Docker and Compose: their group here, their name, and what does the same.
const DOCKER_COMMANDS: &[(&str, &str, &str)] = &[
    ("", "attach", "swarmctl logs --follow SERVICE"),
    ("", "compose", "swarmctl up"),
    ("", "info", "swarmctl cluster inspect default"),
    ("", "inspect", "swarmctl service inspect SERVICE"),
    ("", "pause", "swarmctl stop SERVICE"),
    ("", "unpause", "swarmctl start SERVICE"),
    ("", "watch", "swarmctl up"),
    ("network", "connect", "swarmctl service update SERVICE --network-add NETWORK"),
    ("network", "disconnect", "swarmctl service update SERVICE --network-rm NETWORK"),
    ("service", "exec", "swarmctl task exec TASK -- COMMAND"),
];

/// Returns the suggestions for a command line, the best first. `error` is that of the parser, if it has
/// failed.
pub(super) fn suggestions(error: Option<&clap::Error>, typed: &ParsedCommand<'_>) -> Vec<String> {
    let kind = error.map(clap::Error::kind);
    let context = |part| error.map(|error| context(error, part)).unwrap_or_default();
    if kind == Some(ErrorKind::InvalidSubcommand) {
        return commands(&context(ContextKind::InvalidSubcommand), typed);
    }
    let lacks_cluster = kind == Some(ErrorKind::MissingRequiredArgument)
        && matches!(&*typed.path, [noun, verb] if noun == "cluster" && !verb.starts_with("join"));
    if lacks_cluster {
        return vec![format!("{} default", typed.name())];
    }
    let habit = typed.words.windows(2).find_map(|pair| our_flag(&pair[0], &pair[1], typed));
    let nearest = Some(context(ContextKind::SuggestedArg)).filter(|flag| !flag.is_empty());
    nearest.or(habit).into_iter().collect()
}

/// Returns our form of a flag and its value that mean something else in Docker.
fn our_flag(flag: &str, value: &str, typed: &ParsedCommand<'_>) -> Option<String> {
    let is_logs = typed.path.last().is_some_and(|verb| verb == "logs");
    match flag {
        "-f" if value.contains("{{") => Some(format!("--format '{value}'")),
        "-n" if is_logs && (value == "all" || value.parse::<u64>().is_ok()) => {
            Some(format!("--tail {value}"))
        }
        "-H" | "--host" if typed.path.is_empty() => Some("--socket PATH".to_owned()),
        "-l" | "--label" | "--label-add" | "--container-label" | "--container-label-add"
            if !value.is_empty() && !value.contains('=') =>
        {
            Some(format!("{flag} {value}="))
        }
        _ => None,
    }
}

/// Returns what replaces a command of Docker, else the commands of the group that are nearest to a word.
fn commands(word: &str, typed: &ParsedCommand<'_>) -> Vec<String> {
    let (group, word) = (typed.path.join(" "), word.to_lowercase());
    if let Some((.., ours)) = DOCKER_COMMANDS.iter().find(|row| row.0 == group && row.1 == word) {
        return vec![(*ours).to_owned()];
    }
    let distance = |name: &str| match name.starts_with(&word) {
        true => 1,
        false => strsim::damerau_levenshtein(&word, name),
    };
    let nearest_name = |command: &clap::Command| {
        let names = [command.get_name()].into_iter().chain(command.get_all_aliases());
        names.map(|name| (distance(name), name.to_owned())).min_by_key(|(distance, _)| *distance)
    };
    let names: Vec<_> = typed.command.get_subcommands().filter_map(nearest_name).collect();
    // A word that differs in more than half of its letters is no typing error.
    let least = names.iter().map(|(distance, _)| *distance).min().unwrap_or_default();
    let is_nearest = |distance: usize| distance == least && distance <= word.len().div_ceil(2);
    names.into_iter().filter(|(distance, _)| is_nearest(*distance)).map(|(_, name)| name).collect()
}
