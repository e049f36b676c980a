//! A *harm* is a finding that stops a command before its first change, unless the user has accepted it. This module
//! decides that for all commands, and words the refusal (`docs/internals/design/harms.md`).

use std::{collections::BTreeSet, fmt};

use tonic::Request;

use crate::finding::{Finding, FindingCode};

/// The codes that `--accept` takes.
pub const CODES: &[FindingCode] = &[
    FindingCode::DataLeftBehind,
    FindingCode::DatabasePort,
    FindingCode::MiddlewareBypassed,
    FindingCode::MountElsewhere,
    FindingCode::ProjectNamesake,
    FindingCode::RestrictionRemoved,
    FindingCode::SecondWriter,
    FindingCode::VariableUnset,
    FindingCode::VolumeEmpty,
];

/// The harms that concern only the data of the project itself, and so do not stop a disposable one.
pub const DATA_CODES: [FindingCode; 2] = [FindingCode::DataLeftBehind, FindingCode::VolumeEmpty];

/// The metadata with the accepted codes, in the calls of SwarmKit's API, whose messages have no field for them.
const METADATA_KEY: &str = "swarm-accept";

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

/// Returns the names of some codes.
pub fn names(codes: &[FindingCode]) -> Vec<String> {
    codes.iter().map(|code| code.name().to_owned()).collect()
}

/// Returns a call that creates or updates a service, and accepts some harms.
pub fn accepting<T>(message: T, accepted: &[String]) -> Request<T> {
    let mut known = names(CODES);
    known.retain(|code| accepted.contains(code));

    let mut request = Request::new(message);
    let value = known.join(",").parse().expect("the names of codes are ASCII");
    request.metadata_mut().insert(METADATA_KEY, value);
    request
}

/// Returns the codes that a call accepts. `None` if its client cannot accept any, as those of Docker and SwarmKit.
pub fn accepted_by<T>(request: &Request<T>) -> Option<Vec<String>> {
    let value = request.metadata().get(METADATA_KEY)?.to_str().unwrap_or_default();
    Some(value.split_terminator(',').map(str::to_owned).collect())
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
    /// Describes each harm with its safe way, in whole sentences.
    pub fn reasons(&self) -> String {
        let mut sentences = vec!["nothing was changed".to_owned()];
        sentences.extend(self.harms.iter().take(DESCRIBED_MAX).map(ToString::to_string));
        if self.harms.len() > DESCRIBED_MAX {
            sentences.push(format!("Not shown: {} more", self.harms.len() - DESCRIBED_MAX));
        }

        sentences.join(". ") + "."
    }

    /// Returns the flags with which the command would go on.
    pub fn flags(&self) -> String {
        let flags = BTreeSet::from_iter(self.harms.iter().map(accepting_flag));
        Vec::from_iter(flags).join(" ")
    }
}

/// Returns the narrowest flag that accepts a harm.
fn accepting_flag(harm: &Finding) -> String {
    if harm.code == FindingCode::DataLeftBehind.name() {
        format!("--leave-data {}", harm.subject)
    } else {
        format!("--accept {}", harm.code)
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, line: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(line, "{} To go on all the same, add {}", self.reasons(), self.flags())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second_writer() -> Finding {
        FindingCode::SecondWriter.of_service("db", "gets two writers").with_remedy("keep one")
    }

    #[test]
    fn only_a_harm_that_is_not_accepted_stops() {
        let harms = [second_writer().as_harm()];

        assert_eq!(check(&[second_writer()], &[]), Ok(()));
        assert_eq!(check(&harms, &names(&[FindingCode::SecondWriter])), Ok(()));
        assert!(check(&harms, &names(&[FindingCode::VolumeEmpty])).is_err());
    }

    #[test]
    fn refusal_gives_the_safe_ways_before_the_flags() {
        let left = FindingCode::DataLeftBehind.of_service("db", "starts empty");

        let refusal = check(&[second_writer().as_harm(), left.as_harm()], &[]).unwrap_err();

        assert_eq!(
            refusal.to_string(),
            "nothing was changed. db: gets two writers: keep one. db: starts empty. To go on all \
             the same, add --accept second-writer --leave-data db"
        );
    }

    #[test]
    fn call_that_accepts_nothing_differs_from_one_that_cannot_accept() {
        let codes = names(&DATA_CODES);

        assert_eq!(accepted_by(&accepting((), &codes)), Some(codes));
        assert_eq!(accepted_by(&accepting((), &[])), Some(Vec::new()));
        assert_eq!(accepted_by(&Request::new(())), None);
    }
}
