//! Reads the remedies that `swarmctl` prints, as an operator does.

/// The file with the passphrase of all backups, in the operator's folder.
pub(super) const PASSPHRASE_FILE: &str = "passphrase";

/// What a remedy tells the operator about the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    KeepsData,
    SelectsCopy,
    RestoresBackup,
    GivesDataUp,
}

/// The commands that can end a wait. Texts also name others, which only show something.
const COMMANDS: &[(&str, Effect)] = &[
    ("swarmctl up ", Effect::KeepsData),
    ("swarmctl service rm ", Effect::KeepsData),
    ("swarmctl task rm ", Effect::KeepsData),
    ("swarmctl node activate ", Effect::KeepsData),
    ("swarmctl volume move ", Effect::KeepsData),
    ("docker stop ", Effect::KeepsData),
    ("swarmctl volume use ", Effect::SelectsCopy),
    ("swarmctl volume restore ", Effect::RestoresBackup),
    ("swarmctl volume release ", Effect::GivesDataUp),
    ("docker volume create ", Effect::GivesDataUp),
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Remedy {
    pub(super) line: String,
    pub(super) effect: Effect,
}

/// What the operator puts in the place of words such as `NODE`.
#[derive(Default)]
pub(super) struct Placeholders {
    pub(super) free_node: Option<String>,
    pub(super) node_with_newest_copy: Option<String>,
    pub(super) backup_with_volumes: Option<String>,
}

impl Placeholders {
    /// Fills in a command line. Returns `None` if it needs something that the operator lacks.
    fn fill(&self, line: &str) -> Option<String> {
        let mut words: Vec<&str> = Vec::new();
        for word in line.split_whitespace() {
            let filled = match (words.last().copied(), word) {
                (Some("--passphrase-file"), _) => PASSPHRASE_FILE,
                (Some("--to"), "NODE") => self.free_node.as_deref()?,
                (_, "NODE") => self.node_with_newest_copy.as_deref()?,
                (_, "FILE" | "BACKUP") => self.backup_with_volumes.as_deref()?,
                _ => word,
            };
            words.push(filled);
        }
        Some(words.join(" "))
    }
}

/// Returns the first command between backticks that can end a wait, and that the operator can run.
pub(super) fn first(text: &str, placeholders: &Placeholders) -> Option<Remedy> {
    let pieces = Vec::from_iter(text.split('`'));

    pieces.as_chunks::<2>().0.iter().find_map(|&[introduction, line]| {
        let completes_skipped_command = introduction == " and ";
        let is_alternative_to_waiting = introduction.ends_with("wait, or run ");
        if completes_skipped_command || is_alternative_to_waiting {
            return None;
        }

        let (_, effect) = *COMMANDS.iter().find(|(start, _)| line.starts_with(*start))?;
        Some(Remedy { line: placeholders.fill(line)?, effect })
    })
}
