//! Every call of `swarmctl` in an example has valid commands, flags and values.

use clap::error::ErrorKind;

use super::{Example, check_examples};
use crate::arguments;

/// Returns the lines of an example that a reader types, and that contain a call.
fn command_lines(example: &Example) -> Vec<String> {
    let prompt = match example.language.as_str() {
        "console" => "$ ",
        "sh" | "bash" => "",
        _ => return Vec::new(),
    };

    let joined = example.text.replace("\\\n", " ");
    let typed = joined.lines().filter_map(|line| line.strip_prefix(prompt));
    typed.filter(|line| line.contains("swarmctl ")).map(str::to_owned).collect()
}

/// Whether a word is a redirection or an operator of the shell, which ends the arguments of a command.
pub(super) fn is_operator(word: &str) -> bool {
    word.starts_with(['|', '&', ';', '<', '>']) || word.starts_with("2>")
}

/// Whether a reader would get this error too. Some flags read a file that only the reader has.
pub(super) fn is_mistake(error: &clap::Error) -> bool {
    let is_information = matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion);
    !is_information && !error.to_string().contains("No such file or directory")
}

/// Parses each call in a line, except those inside `$(…)`.
fn check_line(line: &str) -> Result<(), String> {
    let words = shlex::split(&line.replace(';', " ; "))
        .ok_or_else(|| format!("{line}: a quote is not closed"))?;

    for command in words.split(|word| is_operator(word)) {
        // Variables, or programs such as `timeout`, can come first.
        let Some(start) = command.iter().position(|word| word == "swarmctl") else { continue };

        if let Err(error) = arguments::command().try_get_matches_from(&command[start..])
            && is_mistake(&error)
        {
            return Err(format!("{line}: {error}"));
        }
    }
    Ok(())
}

#[test]
fn commands_of_the_manual_are_valid() {
    check_examples(command_lines, |line| check_line(&line));
}

#[test]
fn unknown_flag_is_found_in_a_pipeline() {
    check_line("true | A=1 swarmctl ps --all >file").unwrap();
    check_line("true | A=1 swarmctl ps --al >file").unwrap_err();
}
