//! Repeats the command line of this process in a remedy.

/// Returns the command with these arguments and `--remove-orphans`, for a shell. The arguments are
/// repeated because with other files or profiles, that flag would remove other services.
pub(super) fn command_with_pruning(arguments: impl Iterator<Item = String>) -> String {
    let is_pruning_flag =
        |word: &String| word.starts_with("--prune=") || word.starts_with("--remove-orphans=");

    let kept = arguments.filter(|word| !is_pruning_flag(word));
    format!("{} --remove-orphans", shell_command(kept))
}

/// Returns the call of `swarmctl` with these arguments, for a shell.
pub(super) fn shell_command(arguments: impl IntoIterator<Item = String>) -> String {
    let words = Vec::from_iter(arguments.into_iter().map(shell_word));
    format!("swarmctl {}", words.join(" "))
}

/// Quotes an argument, unless a shell reads it literally.
fn shell_word(word: String) -> String {
    let is_literal = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./=:,@".contains(&byte);
    if !word.is_empty() && word.bytes().all(is_literal) {
        return word;
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn way_out_repeats_the_arguments() {
        let arguments = ["up", "--prune=false", "-f", "my shop.yml"].map(str::to_owned);

        let command = command_with_pruning(arguments.into_iter());

        assert_eq!(command, "swarmctl up -f 'my shop.yml' --remove-orphans");
    }
}
