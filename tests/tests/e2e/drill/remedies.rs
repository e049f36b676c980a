//! Reads the remedies that `swarmctl` prints, as an operator does.

/// The file with the passphrase of all backups, in the operator's folder.
pub(super) const PASSPHRASE_FILE: &str = "passphrase";

/// What a remedy tells the operator about the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    KeepsData,
    /// The data is not where it was, and the operator selects another copy or none.
    SwitchesData,
    RestoresBackup,
}

/// The commands that can end a wait. Texts also name others, which only show something.
const COMMANDS: [(&str, Effect); 9] = [
    ("up ", Effect::KeepsData),
    ("service rm ", Effect::KeepsData),
    ("task rm ", Effect::KeepsData),
    ("node activate ", Effect::KeepsData),
    ("volume move ", Effect::KeepsData),
    ("volume rm ", Effect::SwitchesData),
    ("volume use ", Effect::SwitchesData),
    ("volume release ", Effect::SwitchesData),
    ("volume restore ", Effect::RestoresBackup),
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Remedy {
    /// The arguments of `swarmctl`.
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
    text.split('`').skip(1).step_by(2).find_map(|quoted| {
        let line = quoted.strip_prefix("swarmctl ")?;
        let (_, effect) = COMMANDS.into_iter().find(|(start, _)| line.starts_with(*start))?;
        Some(Remedy { line: placeholders.fill(line)?, effect })
    })
}
