//! The environment variables of flags: `SWARMD_STATE_DIR` for `--state-dir`, `SWARMD_DEV_WORKERS` for that of `dev`.

use std::env;

use clap::{Arg, ArgAction, Command, builder::BoolishValueParser};

const PREFIX: &str = "SWARMD";

/// What clap reads as false.
const FALSE: [&str; 6] = ["n", "no", "f", "false", "off", "0"];

/// Gives each flag of a command and of its subcommands a variable.
pub(crate) fn attach(command: Command) -> Command {
    command.mut_args(|flag| with_variable(flag, PREFIX)).mut_subcommands(|subcommand| {
        // It has the flags of a node.
        let prefix = match subcommand.get_name() {
            "check" => PREFIX.to_owned(),
            name => format!("{PREFIX}_{name}"),
        };
        subcommand.mut_args(|flag| with_variable(flag, &prefix))
    })
}

fn with_variable(flag: Arg, prefix: &str) -> Arg {
    // Install scripts have SWARMD_VERSION for another purpose.
    let Some(long) = flag.get_long().filter(|long| *long != "version" && flag.get_env().is_none())
    else {
        return flag;
    };
    let name = name(prefix, long);
    let value = env::var_os(&name).map(|value| value.to_string_lossy().to_lowercase());
    let flag = match (value.as_deref(), flag.get_action()) {
        // Clap would count these as given, and report conflicts with other flags.
        (Some(""), _) => return flag,
        (Some(value), ArgAction::SetTrue) if FALSE.contains(&value) => return flag,
        (Some(_), ArgAction::SetTrue) => flag.value_parser(BoolishValueParser::new()),
        (Some(_), ArgAction::Append) => flag.value_delimiter(','),
        _ => flag,
    };
    flag.env(name).hide_env_values(true)
}

/// The variables of this process that look like those of flags.
pub fn names() -> Vec<String> {
    let names = env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    names.filter(|name| name.starts_with(&format!("{PREFIX}_"))).collect()
}

/// Those that belong to no flag.
pub fn unknown(command: &Command) -> Vec<String> {
    let own = command.get_arguments().filter_map(Arg::get_long).map(str::to_owned);
    let others = command.get_subcommands().filter(|it| it.get_name() != "check").flat_map(|it| {
        it.get_arguments().filter_map(Arg::get_long).map(|long| format!("{}_{long}", it.get_name()))
    });
    let known = Vec::from_iter(own.chain(others).map(|flag| name(PREFIX, &flag)));
    names().into_iter().filter(|name| !known.contains(name)).collect()
}

fn name(prefix: &str, flag: &str) -> String {
    format!("{prefix}_{flag}").to_uppercase().replace('-', "_")
}
