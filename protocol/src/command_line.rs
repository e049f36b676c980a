//! What viewers may read of a command: its program, because the arguments often contain passwords.

/// The first words of a health check that a command follows.
const CHECK_KINDS: [&str; 2] = ["CMD", "CMD-SHELL"];

/// Returns the program with which a word or a line for a shell begins. Returns `None` if it begins with anything else,
/// such as a variable, a URL, or an option for the entrypoint of the image.
pub fn program(text: &str) -> Option<&str> {
    let first = text.split_whitespace().next()?;
    let is_path = first.chars().all(|one| one.is_alphanumeric() || "/._-".contains(one));

    (is_path && !first.starts_with('-')).then_some(first)
}

/// Returns the first words of a command or of a health check, up to its program.
pub fn without_arguments<'w>(words: impl IntoIterator<Item = &'w str>) -> Vec<&'w str> {
    let mut words = words.into_iter().peekable();
    let check_kind = words.next_if(|word| CHECK_KINDS.contains(word));

    check_kind.into_iter().chain(words.next().and_then(program)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_program_remains() {
        let cases: [(&[&str], &[&str]); 9] = [
            (&["/bin/redis-server", "hunter2"], &["/bin/redis-server"]),
            (&["mysql -phunter2"], &["mysql"]),
            (&["-phunter2", "hunter2"], &[]),
            (&["postgres://ann:hunter2@db"], &[]),
            (&["CMD", "redis-cli", "-a", "hunter2"], &["CMD", "redis-cli"]),
            (&["CMD-SHELL", " redis-cli -a hunter2"], &["CMD-SHELL", "redis-cli"]),
            (&["CMD-SHELL", "PGPASSWORD=hunter2 psql"], &["CMD-SHELL"]),
            (&["NONE"], &["NONE"]),
            (&[], &[]),
        ];

        for (words, visible) in cases {
            assert_eq!(without_arguments(words.iter().copied()), visible, "{words:?}");
        }
    }
}
