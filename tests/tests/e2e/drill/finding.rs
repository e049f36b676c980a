//! The ways in which a drill fails.

use std::{fmt, path::PathBuf};

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Finding {
    MissingRows { missing: usize, acknowledged: usize },
    TwoWriters { folder: PathBuf },
    DamagedDump { reason: String },
    NoService { reason: String },
    UnreportedOutage { reason: String },
    StalledTask { host: usize },
    UselessRemedy { line: String },
    FailedCommand { line: String, output: String },
    Panic,
}

impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::MissingRows { missing, acknowledged } => {
                format!("an answer lacks {missing} of {acknowledged} acknowledged rows")
            }
            Self::TwoWriters { folder } => {
                format!("two servers had the files in {} open", folder.display())
            }
            Self::DamagedDump { reason } => {
                format!("`service run` succeeded, but its dump is damaged: {reason}")
            }
            Self::NoService { reason } => format!("the service does not return: {reason}"),
            Self::UnreportedOutage { reason } => format!("requests keep failing, but {reason}"),
            Self::StalledTask { host } => {
                format!("the new task of the web service does not leave the engine of h{host}")
            }
            Self::UselessRemedy { line } => format!("the remedy `{line}` does not help"),
            Self::FailedCommand { line, output } => format!("`swarmctl {line}` fails: {output}"),
            Self::Panic => "a step has panicked, with the message above".to_owned(),
        };
        formatter.write_str(&text)
    }
}
