//! A *harm* is a finding that stops a command before its first change, unless the user has accepted it. This module
//! decides that for all commands, and words the refusal (`docs/internals/design/harms.md`).

use std::fmt;

use crate::finding::{Finding, FindingCode};

/// The codes that `--accept` takes.
pub const CODES: &[FindingCode] = &[
    FindingCode::DataLeftBehind,
    FindingCode::DatabasePort,
    FindingCode::ProjectNamesake,
    FindingCode::SecondWriter,
    FindingCode::VariableUnset,
    FindingCode::VolumeEmpty,
];

/// How many harms a refusal describes.
const DESCRIBED_MAX: usize = 4;

impl Finding {
    /// Makes the finding stop its command. Its code must be among the [`CODES`], and its remedy must be the safe way.
    #[must_use]
    pub fn as_harm(self) -> Self {
        debug_assert!(CODES.iter().any(|code| code.name() == self.code), "{}", self.code);
        Self { is_harm: true, ..self }
    }
}

/// The harms that have stopped a command.
#[derive(Debug, PartialEq)]
pub struct Refusal {
    harms: Vec<Finding>,
}

/// Fails if any of the findings is a harm whose code is not `accepted`.
pub fn check(findings: &[Finding], accepted: &[String]) -> Result<(), Refusal> {
    let stops = |finding: &&Finding| finding.is_harm && !accepted.contains(&finding.code);
    let harms = Vec::from_iter(findings.iter().filter(stops).cloned());

    if harms.is_empty() { Ok(()) } else { Err(Refusal { harms }) }
}

impl Refusal {
    /// Returns the flags with which the command would go on.
    fn flags(&self) -> Vec<String> {
        let mut flags =
            Vec::from_iter(self.harms.iter().map(|harm| format!("--accept {}", harm.code)));
        flags.sort();
        flags.dedup();
        flags
    }
}

impl fmt::Display for Refusal {
    /// Writes each harm with its safe way, and then the flags.
    fn fmt(&self, line: &mut fmt::Formatter<'_>) -> fmt::Result {
        line.write_str("nothing was changed. ")?;
        for harm in self.harms.iter().take(DESCRIBED_MAX) {
            write!(line, "{harm}. ")?;
        }
        if self.harms.len() > DESCRIBED_MAX {
            write!(line, "There are {} more such cases. ", self.harms.len() - DESCRIBED_MAX)?;
        }

        write!(line, "To go on all the same, add {}", self.flags().join(" "))
    }
}
