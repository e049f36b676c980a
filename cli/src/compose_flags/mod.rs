//! The flags of Compose that do nothing here. Each is either accepted, because the result is the same without it, or
//! refused with the nearest way. The help hides both kinds.

mod table;
#[cfg(test)]
mod tests;

use clap::{Arg, ArgAction, ArgMatches, Command};
use swarm_client::Error;

use self::table::{ComposeFlag, FLAGS, TOP_LEVEL};

/// Adds the flags to the command line.
pub(crate) fn declare(root: Command) -> Command {
    let arguments = |command: &str| Vec::from_iter(flags_of(command).map(argument));

    root.args(arguments(TOP_LEVEL)).mut_subcommands(|command| {
        let own = arguments(command.get_name());
        command.args(own)
    })
}

/// Fails if the command line has a refused flag.
pub(crate) fn check(root: &ArgMatches) -> Result<(), Error> {
    for (command, matches) in [(TOP_LEVEL, root)].into_iter().chain(root.subcommand()) {
        for flag in flags_of(command) {
            let mut values = matches.get_many::<String>(flag.name).into_iter().flatten();
            if let Some(remedy) = flag.remedy
                && values.any(|value| value != "false")
            {
                return Err(Error::Failed(format!(
                    "--{} is not supported here: {remedy}",
                    flag.name
                )));
            }
        }
    }
    Ok(())
}

fn flags_of(command: &str) -> impl Iterator<Item = &'static ComposeFlag> {
    FLAGS.iter().filter(move |flag| flag.commands.contains(&command))
}

fn argument(flag: &ComposeFlag) -> Arg {
    let hidden =
        Arg::new(flag.name).long(flag.name).short(flag.letter).action(ArgAction::Append).hide(true);
    if flag.has_value {
        return hidden.allow_negative_numbers(true);
    }
    hidden.num_args(0..=1).require_equals(true).default_missing_value("true")
}
